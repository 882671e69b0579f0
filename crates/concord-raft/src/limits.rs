//! All limits of consensus. They are checked where data enters, and asserted inside.

use std::time::Duration;

/// The largest number of entries kept behind a snapshot. With more than openraft's snapshot threshold, a follower
/// that needs them would wait for a snapshot that it never gets.
pub(crate) const LOG_ENTRIES_KEPT_MAX: u64 = 10_000_000;

/// The largest size of a peer's address, `host:port`.
pub(crate) const ADDRESS_BYTES_MAX: usize = 300;

/// The largest number of members, voters and learners, in a stored membership.
pub(crate) const MEMBERS_MAX: usize = 1024;

/// The smallest log segment, for tests and tiny disks.
pub const LOG_SEGMENT_BYTES_MIN: u64 = 8 << 10;

/// The largest log segment. The length of a frame has 32 bits.
pub(crate) const LOG_SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The number of requests that may wait for the log writer. Further requests wait for a free place.
pub(crate) const LOG_QUEUE_REQUESTS: usize = 1024;

/// The largest entry that a caller syncs and applies in its own thread.
pub(crate) const LONE_WRITE_BYTES_MAX: usize = 32 << 10;

/// How many writes in a row must have met no other write, before they count as lone. Several threads that write would
/// otherwise often sync alone.
pub(crate) const ALONE_IN_A_ROW: u32 = 4;

/// The log writer closes a frame at this size. A larger entry gets a frame of its own.
pub(crate) const LOG_FRAME_BYTES: usize = 4 << 20;

/// The size of one read when the log is replayed or read back.
pub(crate) const LOG_READ_BYTES: usize = 1 << 20;

/// The sparse index of the log stores one position for about this many bytes.
pub const LOG_POSITION_EVERY_BYTES: u64 = 32 << 10;

/// The largest size of the entries returned by one read for replication. The first entry may be larger.
pub const LOG_READ_ENTRIES_BYTES: usize = 2 << 20;

/// The size of the newest entries that stay in memory unless configured otherwise. This is what may be in flight
/// to a follower. Followers further behind are served from the page cache.
pub(crate) const LOG_TAIL_BYTES: usize = APPEND_IN_FLIGHT_BYTES;

/// The largest size of a small file such as the identity, and of a snapshot's header.
pub(crate) const SMALL_FILE_BYTES: usize = 1 << 20;

/// The largest size of the list of removed members, with 8 bytes for each. A cluster that removes one a minute reaches it after
/// 16 years.
pub(crate) const REMOVED_FILE_BYTES: usize = 64 << 20;

/// The largest chunk in a snapshot file: a full chunk plus one record of the largest size, which may itself be a
/// chunk of a state being restored.
pub const SNAPSHOT_CHUNK_BYTES: usize =
    2 * concord_core::limits::SNAPSHOT_CHUNK_BYTES + REQUEST_BYTES_MAX + (64 << 10);

/// The largest size of one request.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 << 20;

/// The number of requests that may wait or be in flight on one node. Further requests are rejected as overload.
pub(crate) const PROPOSALS_MAX: u64 = 16_384;

/// The total size of these requests.
pub(crate) const PROPOSAL_BYTES_MAX: u64 = 256 << 20;

/// The number of requests that may be sent and not answered. Together with answered requests between them, their
/// numbers must fit into the session window of the state machine, with some reserve.
pub(crate) const PROPOSALS_SENT_MAX: usize = 8_192;

/// The total size of the requests in one group or entry. A single larger request is allowed.
pub(crate) const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The number of requests in one group or entry.
pub(crate) const ENTRY_REQUESTS_MAX: usize = 4_096;

/// The number of entries that a leader has in flight, and of groups that a proposer has in flight to a leader.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 4;

/// The number of groups from other nodes that may wait for the leader's next entry.
pub(crate) const FORWARDED_GROUPS_MAX: usize = 256;

/// The number of groups from one peer that may wait or be in flight. Further groups are not read from its stream.
pub(crate) const FORWARDED_GROUPS_PER_PEER_MAX: usize = 2 * ENTRIES_IN_FLIGHT_MAX;

/// The total size of the replies in one message to another proposer. A single larger reply is allowed.
pub(crate) const REPLY_MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The number of reads that may wait on one node. Further reads are rejected as overload. Reads that are answered at once do
/// not count.
pub(crate) const READS_WAITING_MAX: usize = 65_536;

/// The longest time for one read round. After it the round is repeated.
pub(crate) const READ_ROUND_MAX: Duration = Duration::from_secs(1);

/// How long a read round may take before the next one begins beside it. On a near network, rounds end earlier.
pub const READ_ROUND_GAP: Duration = Duration::from_millis(4);

/// The number of read rounds in flight on one node, and of their unanswered heartbeats to one voter. They cover the
/// longest round trip that the default timing allows.
pub const READ_ROUNDS_MAX: usize = 64;

/// The largest size of a reason that a peer sends as text.
pub const REASON_BYTES_MAX: usize = 1_000;

/// The longest release name that a node sends to others.
pub(crate) const PRODUCT_BYTES_MAX: usize = 64;

/// The longest URL for clients that a node sends to others: `https://` and an address.
pub(crate) const CLIENT_URL_BYTES_MAX: usize = ADDRESS_BYTES_MAX + 8;

/// The largest number of voters. More than seven make every write slower and improve safety little.
pub const VOTERS_MAX: usize = 15;

/// The largest number of seeds in one list. If there are more than [`VOTERS_MAX`], the last by address forms no cluster,
/// but joins the one that the others form.
pub const SEEDS_MAX: usize = 16;

/// The longest name of a zone.
pub(crate) const ZONE_BYTES_MAX: usize = 64;

/// The longest name of a cluster.
pub(crate) const CLUSTER_NAME_BYTES_MAX: usize = 128;

/// The most addresses of other clusters that a node remembers.
pub(crate) const CALLERS_MAX: usize = 16;

/// The number of voter sets in a membership: one, or two during a change. An adopted cluster begins with a further one
/// for each voter.
pub(crate) const VOTER_SETS_MAX: usize = VOTERS_MAX + 1;

/// The largest term or log index accepted from peers. No cluster reaches it, and arithmetic on accepted values cannot
/// overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// The number of entries in one append request.
pub(crate) const APPEND_ENTRIES_MAX: usize = 1_024;

/// The largest size of an entry: one request of the largest size, and the batch around it.
pub(crate) const LARGEST_ENTRY_BYTES: usize = REQUEST_BYTES_MAX + (4 << 10);

/// The number of unanswered append requests to one follower. A few cover the round trip; deep pipelines reduce
/// batching on a LAN (hashicorp/raft#541).
pub(crate) const APPEND_IN_FLIGHT: usize = 8;

/// The total size of entries in unanswered append requests to one follower.
pub(crate) const APPEND_IN_FLIGHT_BYTES: usize = 8 << 20;

/// The size of the part of a snapshot file in one message.
pub(crate) const SNAPSHOT_MESSAGE_BYTES: usize = 1 << 20;

/// The number of entries applied before their view is published and their callers are answered.
pub(crate) const APPLY_BURST_ENTRIES: usize = 64;

/// The size of entries applied before their view is published.
pub(crate) const APPLY_BURST_BYTES: usize = 1 << 20;

/// The same if callers wait for these entries. They continue while the next entries are applied.
pub(crate) const APPLY_BURST_AWAITED_BYTES: usize = 32 << 10;

/// The number of snapshots kept on disk. An older one is useless, because the log that follows it was purged.
pub(crate) const SNAPSHOTS_KEPT: usize = 1;

/// The number of removed node ids that a joining node receives.
pub(crate) const REMOVED_MAX: usize = 16_384;

/// How many entries a learner may be behind when it becomes a voter.
pub(crate) const PROMOTE_LAG_MAX: u64 = 1_000;

/// The number of suggested members that a node asks in one round while it looks for a cluster.
pub(crate) const SUGGESTIONS_ASKED_MAX: usize = 8;

/// How far a ready node may fall behind the leader, in time, before it is no longer ready.
pub const READY_LAG_MAX: Duration = Duration::from_secs(10);

/// A log that begins in an epoch has this many times its number as its first term. So every entry names its epoch.
pub(crate) const TERMS_PER_EPOCH: u64 = 1_000_000_000;
