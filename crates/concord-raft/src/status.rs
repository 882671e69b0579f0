//! The status of a node, for interfaces, health checks and metrics.

use concord_core::clusters::ClusterSummary;
use concord_core::ids::{LogIndex, NodeId, Revision, Term, Timestamp};
use concord_core::plural::counted;
use concord_core::version::{ClusterVersion, MachineVersion};

use crate::cluster_id::{Lineage, Origin};
use crate::error::StopReason;

/// What a node knows of the record of its cluster, in the archive location.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EpochStatus {
    /// Grows by one when an instance forms the cluster, continues it or takes it over. 0: the node has seen no record.
    pub epoch: u64,
    /// For how long the record must be unchanged before a takeover. `None`: not all members have that setting.
    pub takeover_after: Option<std::time::Duration>,
    /// Whether an instance has claimed this epoch, and does not serve yet.
    pub is_beginning: bool,
    /// The last takeover.
    pub takeover: Option<TakeoverStatus>,
    /// Why the last request of this node for the record has failed.
    pub error: Option<String>,
}

/// An epoch that has begun without the last writes of the former one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakeoverStatus {
    /// Its number.
    pub epoch: u64,
    /// When it has begun.
    pub at: Timestamp,
    /// The revision from which it has continued. A log may have had a few later ones.
    pub revision: Revision,
    /// The time of that state.
    pub state_at: Timestamp,
    /// Whether the state is from the log of an instance. Otherwise it is from the archive.
    pub from_log: bool,
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The node belongs to no cluster yet.
    Outside,
    /// The node receives the log and has no vote.
    Learner,
    /// The node has a vote and receives entries from a leader.
    Follower,
    /// The node asks for votes.
    Candidate,
    /// The node leads: it proposes entries.
    Leader,
    /// The node has stopped; see [`NodeStatus::stopped`].
    Stopped,
}

impl Role {
    /// Returns the name that interfaces show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outside => "outside",
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Stopped => "stopped",
        }
    }
}

/// A member of the cluster, as a node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Its node id.
    pub node_id: NodeId,
    /// `host:port` of its peer listener.
    pub address: String,
    /// The store id of its data directory.
    pub store_id: u128,
    /// Whether it has a vote.
    pub voter: bool,
    /// Whether it is a read replica, which never gets a vote.
    pub replica: bool,
    /// Whether it is a learner that could take a vote now, by its latest answer to this node.
    pub standby: bool,
    /// The zone that it names. `None`: it names none, or did not answer the last request for it.
    pub zone: Option<String>,
    /// The last log index that the member is known to hold. Only the leader knows this, and only for other members.
    pub matched: Option<LogIndex>,
    /// How many entries the member is behind the leader's log. Only the leader knows this, and only for members that
    /// have answered it.
    pub lag_entries: Option<u64>,
    /// Milliseconds since the member last answered the leader. If it has not answered yet, milliseconds since the
    /// leader began to lead. Only the leader knows this.
    pub silent_ms: Option<u64>,
    /// Whether the member answers this node. Between two followers, the last answer to a request for the version counts.
    /// `None`: this node has not asked it yet.
    pub answers: Option<bool>,
    /// The newest machine version that the member supports. `None`: it did not answer the last request for it.
    pub machine: Option<MachineVersion>,
    /// The release that the member runs. `None`: unknown.
    pub product: Option<String>,
    /// Where clients reach the member: see [`crate::Node::announce`]. `None`: unknown, or the member did not answer
    /// the last request for it.
    pub client_url: Option<String>,
}

impl MemberStatus {
    /// Returns the network of its peer address, such as `10.0.1.0/24`. `None` for a name, and for a loopback address.
    pub fn network(&self) -> Option<String> {
        crate::networks::network_of(&self.address)
    }

    /// Returns a member with only these facts, for code that evaluates members and for its tests.
    pub const fn seat(node_id: NodeId, voter: bool, silent_ms: Option<u64>) -> Self {
        Self {
            node_id,
            address: String::new(),
            store_id: 0,
            voter,
            replica: false,
            standby: false,
            zone: None,
            matched: None,
            lag_entries: None,
            silent_ms,
            answers: None,
            machine: None,
            product: None,
            client_url: None,
        }
    }
}

/// Another cluster that a member has found under its seeds, or at the address of one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OtherCluster {
    /// Its id.
    pub cluster_id: u128,
    /// The peer address of one of its nodes.
    pub address: String,
    /// Whether it has a leader with a quorum, and has not yielded to another cluster.
    pub serves: bool,
    /// The number of its members. 0: unknown.
    pub members: usize,
    /// The highest revision among its nodes that have answered.
    pub revision: Revision,
    /// Its keys and their bytes, if its release states them.
    pub(crate) size: Option<(u64, u64)>,
}

/// Shows the cluster with its date, size, members and revision.
impl std::fmt::Display for OtherCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cluster = describe_cluster(self.cluster_id, self.size, self.members, self.revision);
        write!(f, "{cluster} at {}", self.address)
    }
}

/// Returns the facts by which an operator tells two clusters apart.
pub(crate) fn describe_cluster(
    id: u128,
    size: Option<(u64, u64)>,
    members: usize,
    revision: Revision,
) -> String {
    let lineage = Lineage::of(id);
    let date = lineage.formed_by().map_or_else(
        || "date unknown".to_owned(),
        |at| format!("formed {:.19}Z", concord_core::calendar::text_ms(at)),
    );
    let origin = match lineage.origin {
        Origin::Formed => "",
        Origin::Restored => " from a backup",
        Origin::RecoveredOffline | Origin::RecoveredOnline => ", recovered since",
    };
    let size = size.map(|(keys, bytes)| format!("{}, {}, ", counted(keys, "key"), counted(bytes, "byte")));
    let (size, members) = (size.unwrap_or_default(), counted(members as u64, "member"));
    format!("{id:032x} ({date}{origin}, {size}{members}, revision {revision})")
}

/// The progress of a snapshot that a node receives from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// Bytes received.
    pub received_bytes: u64,
    /// Total size in bytes.
    pub total_bytes: u64,
}

/// The status of a node and its view of the cluster, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The id of this node.
    pub node_id: NodeId,
    /// The store id of its data directory.
    pub store_id: u128,
    /// The id of its cluster. `None`: the node belongs to no cluster yet.
    pub cluster_id: Option<u128>,
    /// Its role in the cluster.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The current leader, if this node has heard of it within two election timeouts. A leader that has had no quorum
    /// for that long reports `None`.
    pub leader: Option<NodeId>,
    /// The log index of the last entry in its log; 0 if the log is empty.
    pub last_index: LogIndex,
    /// The commit index as far as this node knows it, whether or not the node has that entry; 0 if there is none.
    pub commit_index: LogIndex,
    /// The log index of the last entry that the node has applied; 0 if there is none.
    pub applied_index: LogIndex,
    /// The log index of the last entry in its newest snapshot; 0 if there is none.
    pub snapshot_index: LogIndex,
    /// The log index of the last entry that was purged from its log; 0 if there is none.
    pub purged_index: LogIndex,
    /// The revision of the state that this node shows to readers.
    pub revision: Revision,
    /// All members, sorted by node id.
    pub members: Vec<MemberStatus>,
    /// The number of voters that the leader keeps. `None`: every member votes.
    pub voters_wanted: Option<u8>,
    /// Whether a change of the voters is in progress (joint consensus).
    pub changing_members: bool,
    /// Milliseconds since a quorum last confirmed this node as the leader. `None` if it does not lead.
    pub quorum_silent_ms: Option<u64>,
    /// Whether the node still withholds its votes after a restart.
    pub withholds_votes: bool,
    /// The progress of the snapshot that the node is receiving, if any.
    pub receiving_snapshot: Option<SnapshotProgress>,
    /// Whether its disk has no room for more log entries: see [`crate::Node::is_disk_full`].
    pub disk_full: bool,
    /// For how many milliseconds its disk has not completed a write to the log. `None` if the disk works.
    pub disk_stalled_ms: Option<u64>,
    /// Why the node is not ready to serve. `None`: it is ready. See [`NodeStatus::is_ready`].
    pub unready: Option<String>,
    /// Whether its cluster has had no quorum for over a minute, and may need a [recovery](crate::Node::recover).
    pub quorum_lost: bool,
    /// Whether it serves no client because of another cluster.
    pub yields_to_other_cluster: bool,
    /// The other clusters that it has found in the last seconds.
    pub other_clusters: Vec<OtherCluster>,
    /// The clusters among which an operator must choose, with its own. Empty if there is only one.
    pub clusters: Vec<ClusterSummary>,
    /// Whether it serves no client until a choice between clusters has finished.
    #[doc(hidden)]
    pub awaits_choice: bool,
    /// The folders in which it keeps the files of clusters that an operator has given up.
    #[doc(hidden)]
    pub given_up_files: Vec<std::path::PathBuf>,
    /// What it knows of the cluster record. `None`: its settings name none.
    pub epoch: Option<EpochStatus>,
    /// Conditions that need an operator's attention.
    pub warnings: Vec<String>,
    /// The machine version by which the cluster applies entries, as of the last entry that this node has applied.
    pub machine: ClusterVersion,
    /// The newest machine version that this node supports.
    pub machine_known: MachineVersion,
    /// The members that block the upgrade to that version: they support only an older one, or do not answer.
    pub held_back_by: Vec<NodeId>,
    /// Why the node has stopped. `None`: it is running.
    pub stopped: Option<StopReason>,
}

impl NodeStatus {
    /// Returns a time by which the cluster of this node was formed, if its id states one.
    #[doc(hidden)]
    pub fn formed_by(&self) -> Option<concord_core::ids::Timestamp> {
        Lineage::of(self.cluster_id?).formed_by()
    }

    /// Shows the cluster of this node as [`OtherCluster`] shows another one.
    #[doc(hidden)]
    pub fn describe_cluster(&self) -> String {
        let id = self.cluster_id.unwrap_or_default();
        let own = self
            .clusters
            .iter()
            .find(|cluster| cluster.cluster_id == format!("{id:032x}"));
        describe_cluster(
            id,
            own.and_then(|own| own.keys.zip(own.bytes)),
            self.members.len(),
            self.revision,
        )
    }

    /// Returns the members that have a vote.
    pub fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.members.iter().filter(|member| member.voter)
    }

    /// Returns how many more voters may fail at once before the cluster has no quorum. It counts the voters that answer
    /// this node, and no standby. 0 also without a quorum.
    pub fn failures_tolerated(&self) -> usize {
        let answering = self.voters().filter(|voter| voter.answers == Some(true));
        answering.count().saturating_sub(self.voters().count() / 2 + 1)
    }

    /// Returns the members that only receive the log, and can be promoted.
    pub fn learners(&self) -> impl Iterator<Item = &MemberStatus> {
        self.members
            .iter()
            .filter(|member| !member.voter && !member.replica)
    }

    /// Returns the read replicas.
    pub fn replicas(&self) -> impl Iterator<Item = &MemberStatus> {
        self.members.iter().filter(|member| member.replica)
    }

    /// Whether this node is a read replica. Its Raft role is then [`Role::Learner`].
    pub const fn is_replica(&self) -> bool {
        crate::generation::is_replica(self.store_id)
    }

    /// Returns the name of the role, or `replica` for a learner that is one.
    pub const fn role_name(&self) -> &'static str {
        if matches!(self.role, Role::Learner) && self.is_replica() {
            "replica"
        } else {
            self.role.name()
        }
    }

    /// Whether this node is in its own list of members. A joining node knows its leader shortly before it has
    /// received any data of the cluster.
    pub fn is_member(&self) -> bool {
        self.members.iter().any(|member| member.node_id == self.node_id)
    }

    /// Whether the node is ready to serve. After a start, it becomes ready once it has applied what the leader had
    /// committed. It stays ready while it hears from a leader and can send requests to it, is at most
    /// [`READY_LAG_MAX`](crate::limits::READY_LAG_MAX) behind, the cluster commits entries, and its disk has room and
    /// completes writes.
    pub const fn is_ready(&self) -> bool {
        self.unready.is_none()
    }
}
