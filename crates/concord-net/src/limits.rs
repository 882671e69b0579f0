//! All maxima and default timeouts of the transport.

use std::time::Duration;

pub use concord_connect::tls::limits::*;

/// Default size of the largest message: a request of 64 MiB, and room for what the engine adds to it.
pub(crate) const PAYLOAD_BYTES_MAX: usize = (64 << 20) + (64 << 10);
/// The upper limit for a configured message size.
pub(crate) const PAYLOAD_BYTES_CEILING: usize = 1 << 30;
/// Largest body of a hello, with room for later versions. Small, because it is read before any proof.
pub(crate) const HELLO_BODY_BYTES_MAX: usize = 512;
/// Longest reason of a refusal, in bytes.
pub const REASON_BYTES_MAX: usize = 512;
/// Largest body of a verdict: an identity and a reason, with room for later versions.
pub(crate) const VERDICT_BODY_BYTES_MAX: usize = 1024;
/// Shortest cluster secret. A dialer sends its listener a proof against which guesses can be tested, so a secret must
/// not be guessable.
pub(crate) const SECRET_BYTES_MIN: usize = 16;
/// Longest cluster secret.
pub(crate) const SECRET_BYTES_MAX: usize = 1024;

/// Bytes requested from the socket in one read, and kept by an idle connection.
pub const READ_BYTES: usize = 64 << 10;
/// The step in which memory for a large payload grows. Memory follows the bytes that have arrived, not the announced
/// length.
pub(crate) const PAYLOAD_STEP_BYTES: usize = 1 << 20;
/// Frames are combined into one write up to this size.
pub(crate) const WRITE_BYTES: usize = 64 << 10;
/// Payloads of at least this size are written without a copy.
pub(crate) const WRITE_THROUGH_BYTES: usize = 16 << 10;

/// Calls on one lane to one peer that wait for an answer.
pub(crate) const CALLS_IN_FLIGHT_MAX: usize = 1024;
/// Calls of one connection that a listener processes at the same time.
pub(crate) const CALLS_SERVED_MAX: usize = 256;
/// Messages queued for the owner of a stream, in each direction.
pub(crate) const STREAM_MESSAGES_MAX: usize = 16;
/// A message longer than this waits until the owner of the stream has read all earlier ones.
pub(crate) const STREAM_SMALL_MESSAGE_BYTES: usize = 1 << 20;

/// Peers (address and lane) that a transport remembers.
pub(crate) const LINKS_MAX: usize = 1024;
/// Connections that a listener keeps, proven and unproven.
pub(crate) const CONNECTIONS_MAX: usize = 1024;
/// Connections that have not proven the secret yet. If one more arrives, the oldest is closed. So a flood cannot lock
/// honest peers out until the handshake times out.
pub(crate) const UNPROVEN_MAX: usize = 128;
/// Connections of one peer.
pub(crate) const CONNECTIONS_PER_PEER_MAX: usize = 64;

/// Timeout for a TCP connection, including name resolution.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the whole handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A side that has sent nothing for this long sends an `alive` frame.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1000);
/// A peer that has sent nothing for this long is considered dead.
pub(crate) const DEAD_AFTER: Duration = Duration::from_millis(4000);
/// A call connection is dropped if its peer accepts no data for this long.
pub(crate) const CALL_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A stream is dropped if its peer accepts no data for this long. Longer than for calls, because the owner of the
/// stream may be busy.
pub(crate) const STREAM_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an end may continue to send after its peer has ended its half of a stream, and a dialer after its owner
/// has dropped the stream.
pub(crate) const STREAM_LINGER: Duration = Duration::from_secs(5);
/// A dialer closes a call connection that was unused for this long.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Wait after the first failed dial. It doubles after each failure, with jitter.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Longest wait between dials.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// How long a node waits to learn whether a peer's machine refuses connections.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);
/// Wait after the system has refused to accept a connection, for example because too many files are open. Prevents a
/// tight loop.
pub(crate) const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The length of every gossip packet, so that no answer is larger than its question. It fits the smallest path that
/// IPv6 allows.
pub const GOSSIP_PACKET_BYTES: usize = 1_200;
/// Contacts that a node remembers for gossip.
pub(crate) const GOSSIP_CONTACTS_MAX: usize = 256;
/// Contacts that one packet can report.
pub(crate) const GOSSIP_CONTACTS_TOLD_MAX: usize = 32;
/// Longest peer address in a gossip packet, in bytes: the engine accepts no longer ones.
pub(crate) const GOSSIP_ADDRESS_BYTES_MAX: usize = 300;
/// Time between two rounds of questions.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);
/// Contacts asked in one round. With many contacts there are more, so that each is asked once in ten rounds.
pub(crate) const GOSSIP_ASKED_MIN: usize = 3;
/// How often the names of the seeds are resolved again.
pub(crate) const GOSSIP_RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// For this long after its last answer, a contact is reported to others and suggested to the engine.
pub(crate) const GOSSIP_HEARD_FOR: Duration = Duration::from_secs(30);
/// A contact is forgotten after this many unanswered questions.
pub(crate) const GOSSIP_UNANSWERED_MAX: u32 = 5;
/// How long a node issues cookies with one key. It accepts them for as long again.
pub(crate) const GOSSIP_COOKIE_LIFE: Duration = Duration::from_secs(60);
/// Packets whose proof is verified in one round. Further packets are dropped unread.
pub const GOSSIP_PACKETS_PER_ROUND_MAX: u32 = 1_000;
/// In this time, each reason to drop packets causes at most one warning.
pub(crate) const GOSSIP_WARNING_WINDOW: Duration = Duration::from_secs(60);
/// How long new nodes must hear of no further node before they form a cluster. A running cluster, and nodes that start
/// at the same moment, answer within this time.
pub(crate) const MULTICAST_SETTLE: Duration = Duration::from_secs(3);
/// The time between two calls to the multicast group from a member. A new node calls in every round.
pub(crate) const MULTICAST_MEMBER_INTERVAL: Duration = Duration::from_secs(5);

/// The number of host names that are resolved to find the address of a peer: of those in its certificate, and of the hosts
/// that its wildcards cover.
pub(crate) const RESOLVED_NAMES_MAX: usize = 64;
