//! The settings of one node: data directory, address, timing, log and snapshots. Settings that the whole cluster must
//! agree on are part of the replicated state instead.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;

use crate::error::StartError;
use crate::host::Host;
use crate::limits;
use crate::observe::Observer;
use crate::ports::Discovery;

/// The settings of one node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's id in a new data directory, or `None` for a random id. For an existing directory it must be its id
    /// or `None`.
    pub node_id: Option<NodeId>,
    /// The directory that holds the node's log, snapshots and identity.
    pub data_dir: PathBuf,
    /// `host:port` at which peers reach this node. With `None` the node can only form a cluster of one.
    pub peer_address: Option<String>,
    /// Heartbeat interval and election timeouts. Should be the same on all members.
    pub timing: Timing,
    /// The write-ahead log.
    pub log: LogConfig,
    /// When snapshots are taken, and how much log is kept after them.
    pub snapshot: SnapshotConfig,
    /// Where blocking work runs: on threads, unless all steps must happen in one fixed order.
    pub host: Host,
    /// Receives events about the work of the node. None by default, which costs nothing.
    pub observer: Option<Arc<dyn Observer>>,
    /// Limits the machine version that the node claims to support, to simulate the rules of an older release. The node
    /// still sends the messages of this release.
    #[cfg(any(test, feature = "test-util"))]
    pub machine_upto: Option<MachineVersion>,
}

impl NodeConfig {
    /// Returns the default settings for a data directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            node_id: None,
            data_dir: data_dir.into(),
            peer_address: None,
            timing: Timing::default(),
            log: LogConfig::default(),
            snapshot: SnapshotConfig::default(),
            host: Host::Thread,
            observer: None,
            #[cfg(any(test, feature = "test-util"))]
            machine_upto: None,
        }
    }

    /// Returns the newest machine version that this node supports.
    pub(crate) fn machine_known<M: Machine>(&self) -> MachineVersion {
        #[cfg(any(test, feature = "test-util"))]
        if let Some(upto) = self.machine_upto {
            return upto.min(M::NEWEST);
        }
        M::NEWEST
    }

    /// Checks the settings.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::InvalidConfig`] with the name of the invalid setting. Nothing was written.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        if self.node_id.is_some_and(|id| id.get() == 0) {
            return Err(invalid("node_id must not be 0"));
        }
        if let Some(address) = &self.peer_address {
            check_address(address).map_err(|reason| invalid(&format!("peer_address {reason}")))?;
        }
        if self.snapshot.log_entries_kept > limits::LOG_ENTRIES_KEPT_MAX {
            return Err(invalid(&format!(
                "snapshot.log_entries_kept must be at most {}",
                limits::LOG_ENTRIES_KEPT_MAX
            )));
        }
        let SnapshotConfig {
            after_entries,
            after_bytes,
            ..
        } = self.snapshot;
        if after_entries == 0 || after_bytes == 0 || self.log.segment_bytes == 0 {
            return Err(invalid(
                "snapshot.after_entries, snapshot.after_bytes and log.segment_bytes must not be 0",
            ));
        }
        self.timing.check()
    }
}

/// Returns the error for a setting, and the rule that it breaks.
pub(crate) fn broken_rule((name, rule): (&str, String)) -> StartError {
    invalid(&format!("{name} {rule}"))
}

fn invalid(reason: &str) -> StartError {
    StartError::InvalidConfig {
        reason: reason.to_owned(),
    }
}

/// Rejects a text that is not a `host:port` to which peers can connect.
pub(crate) fn check_address(address: &str) -> Result<(), String> {
    if address.len() > limits::ADDRESS_BYTES_MAX {
        return Err(format!(
            "is {} bytes, limit is {}",
            address.len(),
            limits::ADDRESS_BYTES_MAX
        ));
    }
    let port = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .and_then(|(_, port)| port.parse::<u16>().ok());
    match port {
        Some(0) | None => Err(format!("{address:?} is not host:port")),
        Some(_) => Ok(()),
    }
}

/// Heartbeat interval and election timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats of a leader. Default 100 ms.
    pub heartbeat: Duration,
    /// The shortest random pause between two attempts to elect a leader. Default 500 ms.
    pub election_min: Duration,
    /// The longest such pause, and the length of the leader lease. If the machine or the network of a leader fails, it is
    /// replaced slightly later than this. Default 1,000 ms.
    pub election_max: Duration,
}

impl Timing {
    /// Returns how long a leader without a quorum sends nothing, so that the other voters can elect a new leader.
    pub(crate) fn pause_without_quorum(&self) -> Duration {
        self.election_max * 5 / 2
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1_000),
        }
    }
}

impl Timing {
    fn check(&self) -> Result<(), StartError> {
        if self.heartbeat < Duration::from_millis(10) {
            return Err(invalid("timing.heartbeat must be at least 10 ms"));
        }
        // Two lost heartbeats must not cause an election.
        if self.election_min < self.heartbeat * 3 {
            return Err(invalid("timing.election_min must be at least three heartbeats"));
        }
        if self.election_max <= self.election_min {
            return Err(invalid(
                "timing.election_max must be greater than timing.election_min",
            ));
        }
        if self.election_max > Duration::from_secs(60) {
            return Err(invalid("timing.election_max must be at most 60 s"));
        }
        Ok(())
    }
}

/// Settings of the write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The size at which a segment is closed and the next one started. With the default of 64 MiB, a segment has an
    /// eighth of the state, from 1 MiB up to that size.
    pub segment_bytes: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
        }
    }
}

/// When snapshots are taken, and how much log is kept after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// A snapshot is taken after this many entries since the last one. If the last snapshot is larger than
    /// `after_bytes`, the number grows by the same factor. Default 100,000.
    pub after_entries: u64,
    /// A snapshot is also taken after this many bytes of entries, or after as many as the last snapshot has if that
    /// is more. This limits how much log a start must replay. A state that has halved, and has lost more than a quarter
    /// of this size, also gets a snapshot. With the default of 64 MiB, a smaller state gets its snapshot after as many
    /// bytes as it has, from 8 MiB on.
    pub after_bytes: u64,
    /// The number of entries kept in the log although a snapshot covers them. A follower that was away briefly then
    /// needs no snapshot. Default 20,000.
    pub log_entries_kept: u64,
    /// The largest size of these entries in the log; one segment more is possible. For a follower that is
    /// catching up, the leader keeps up to twice the size of the snapshot more. Default 128 MiB. While both limits have
    /// their defaults, a member keeps at most the size of its snapshot for absent followers, and the only member nothing.
    pub log_bytes_kept: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            after_entries: 100_000,
            after_bytes: 64 << 20,
            log_entries_kept: 20_000,
            log_bytes_kept: 128 << 20,
        }
    }
}

/// The sizes that the user has stated. The others are upper limits, below which the files follow the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub struct StatedSizes {
    /// [`LogConfig::segment_bytes`].
    pub segment_bytes: bool,
    /// [`SnapshotConfig::after_bytes`].
    pub after_bytes: bool,
    /// [`SnapshotConfig::log_entries_kept`] or [`SnapshotConfig::log_bytes_kept`].
    pub log_kept: bool,
}

impl StatedSizes {
    /// Returns the sizes that differ from their defaults.
    pub fn of(log: LogConfig, snapshot: SnapshotConfig) -> Self {
        let usual = SnapshotConfig::default();
        Self {
            segment_bytes: log != LogConfig::default(),
            after_bytes: snapshot.after_bytes != usual.after_bytes,
            log_kept: snapshot.log_entries_kept != usual.log_entries_kept
                || snapshot.log_bytes_kept != usual.log_bytes_kept,
        }
    }
}

/// The settings by which a leader chooses the voters. They should be the same on all members, except the zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VoterSettings {
    /// The number of voters that the cluster keeps: 3, 5 or 7. With `None`, this node asks for no number.
    pub voters: Option<u8>,
    /// The name of the nodes that can fail together with this one.
    pub zone: Option<String>,
    /// The silence after which the leader removes a voter, or forgets another member.
    pub remove_dead_after: Option<Duration>,
}

impl VoterSettings {
    /// Checks the settings.
    ///
    /// # Errors
    ///
    /// Returns the name of the invalid setting, and the rule that it breaks.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        check_voters(self.voters).map_err(|rule| ("cluster.voters", rule))?;
        check_name(self.zone.as_deref(), limits::ZONE_BYTES_MAX).map_err(|rule| ("cluster.zone", rule))
    }
}

fn check_name(name: Option<&str>, most: usize) -> Result<(), String> {
    let is_name =
        |name: &str| (1..=most).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    if name.is_none_or(is_name) {
        return Ok(());
    }
    Err(format!("must have 1 to {most} ASCII characters, without spaces"))
}

pub(crate) fn check_voters(count: Option<u8>) -> Result<(), String> {
    match count {
        None | Some(3 | 5 | 7) => Ok(()),
        Some(other) => Err(format!("must be 3, 5 or 7, not {other}")),
    }
}

/// How a node without a cluster gets one.
#[derive(Clone, Debug)]
pub enum StartMode {
    /// Forms a cluster of one immediately.
    Alone,
    /// Forms a cluster with the nodes at these addresses, which include the node's own. All nodes must be given the
    /// same list. They form exactly one cluster (I14).
    Seeds(Vec<String>),
    /// Joins the cluster of the node at this address: first as a learner, then as a voter once it has caught up.
    Join(String),
    /// Joins the cluster whose members this discovery suggests, in the same way. The node waits while the
    /// suggestions name several clusters. It forms a cluster only with the [`Discovery::first_members`].
    Discover(Arc<dyn Discovery>),
}

/// The settings of the life cycle beside the [`StartMode`]. The default switches all of them off.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StartRules {
    /// Whether each seed stands for all addresses of its name, unless the seeds list the address of this node.
    pub resolves_seeds: bool,
    /// How many new nodes at these addresses form a cluster. `None`: the node only joins.
    pub founders: Option<usize>,
    /// Whether a removed node joins again at its next start. A read replica always does.
    pub rejoins: bool,
    /// Whether the node has the same address at each start. A cluster with a member at that address then means this node.
    pub has_fixed_address: bool,
    /// Whether a new directory waits two election timeouts for a call of such a cluster before it serves alone.
    pub listens: bool,
    /// Whether the node lets only members in, and nodes that an operator has announced: see [`crate::Node::admit_by`].
    pub members_only: bool,
    /// Whether a new directory takes the node id of the member at its address.
    pub takes_member_id: bool,
    /// The ids that this node may have as a first member. If there are any, it enters a cluster only as such a member.
    pub founder_ids: Vec<NodeId>,
    /// Nodes with different tokens form no cluster together.
    pub token: Option<u64>,
    /// Whether a node without data only joins, whatever its start mode says.
    pub forms_no_cluster: bool,
    /// Whether the node never raises the machine version of its cluster.
    pub keeps_machine_version: bool,
    /// The name of the cluster. A node with a name lets only nodes with the same name in.
    pub cluster_name: Option<String>,
    /// Whether a record in the archive location decides who forms or continues the cluster: see
    /// [`Node::start_from_archive`](crate::Node::start_from_archive).
    pub from_archive: bool,
    /// For how long that record must be unchanged before this node takes the cluster over. The node serves only while its
    /// cluster renews the record.
    pub takeover_after: Option<Duration>,
    /// For how long the last voter tries to upload its log and to close that record. `None`: five minutes.
    pub close_timeout: Option<Duration>,
    /// Whether the time before this start counts against leases, because none of their holders can be alive.
    #[doc(hidden)]
    pub counts_downtime: bool,
    /// How far the replicated clock was ahead of the wall clock when the only member last ran.
    #[doc(hidden)]
    pub clock_ahead: concord_core::ids::Millis,
    /// Whether the disk of the node keeps no write. The node then accepts none, takes no snapshot, and does not advance
    /// the replicated clock by itself.
    #[doc(hidden)]
    pub only_reads: bool,
    /// The sizes that the user has stated. `None`: those that differ from their defaults.
    #[doc(hidden)]
    pub stated_sizes: Option<StatedSizes>,
}

impl StartRules {
    /// Checks the rules.
    ///
    /// # Errors
    ///
    /// Returns the name of the invalid setting, and the rule that it breaks.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        check_name(self.cluster_name.as_deref(), limits::CLUSTER_NAME_BYTES_MAX)
            .map_err(|rule| ("cluster.name", rule))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_pass_the_check() {
        let mut config = NodeConfig::new("data");
        config.peer_address = Some("127.0.0.1:4100".to_owned());
        assert!(config.check().is_ok());
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        let broken: [fn(&mut NodeConfig); 8] = [
            |config| config.node_id = Some(NodeId::new(0)),
            |config| config.peer_address = Some("nowhere".to_owned()),
            |config| config.peer_address = Some("host:0".to_owned()),
            |config| config.peer_address = Some(format!("{}:1", "a".repeat(1_000))),
            |config| config.timing.election_max = config.timing.election_min,
            |config| config.timing.election_min = config.timing.heartbeat,
            |config| config.snapshot.after_entries = 0,
            |config| config.snapshot.after_bytes = 0,
        ];
        for breakage in broken {
            let mut config = NodeConfig::new("data");
            breakage(&mut config);
            assert!(config.check().is_err(), "{config:?}");
        }
    }
}
