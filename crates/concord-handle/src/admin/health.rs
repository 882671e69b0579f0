//! The health of a cluster.

use concord_core::clusters::ClusterSummary;
use concord_core::ids::{NodeId, Revision, Timestamp};
use serde::{Deserialize, Serialize};

/// Makes a node check the health of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct CheckHealth;

/// The health of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = ClusterHealth))]
#[non_exhaustive]
pub struct Health {
    /// The highest level of the findings: `healthy`, `warning`, `degraded` or `unavailable`.
    #[serde(rename = "state", serialize_with = "state")]
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    pub level: HealthLevel,
    /// The id of the node that has asked the others.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub node_id: NodeId,
    /// The id of its cluster, in JSON as 32 hexadecimal digits. Null: the node has not joined a cluster.
    #[serde(with = "super::forms::optional_cluster_id")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub cluster_id: Option<u128>,
    /// The problems of each check, or one finding that says that it has none.
    pub findings: Vec<HealthFinding>,
    /// The figures of the members that have answered.
    pub members: Vec<MemberFigures>,
    /// The clusters among which an operator must choose. Empty if the node has found only its own.
    #[serde(with = "clusters")]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<ComparedCluster>))]
    pub clusters: Vec<ClusterSummary>,
}

/// How serious a finding is, in rising order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum HealthLevel {
    /// Nothing needs attention.
    #[serde(alias = "healthy")]
    Ok,
    /// Something needs attention, but the cluster works and is as safe as it is set up to be.
    Warning,
    /// The cluster works, but has lost a part of its safety or of its service.
    Degraded,
    /// The cluster accepts no writes through this node.
    Unavailable,
}

impl HealthLevel {
    /// Returns the name that interfaces show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// Writes the level of a whole cluster, which is `healthy` instead of `ok`.
fn state<S: serde::Serializer>(level: &HealthLevel, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(if *level == HealthLevel::Ok {
        "healthy"
    } else {
        level.name()
    })
}

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct HealthFinding {
    /// The name of the check, such as `quorum` or `disk`.
    pub check: String,
    /// `ok`, `warning`, `degraded` or `unavailable`.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    pub level: HealthLevel,
    /// The member that it concerns. Null: the whole cluster.
    #[cfg_attr(feature = "schema", schema(value_type = Option<u64>))]
    pub node_id: Option<NodeId>,
    /// What was found.
    pub message: String,
    /// What to do. Null if the level is `ok`.
    pub advice: Option<String>,
    /// Whether it only follows from a member that gives no result, or from a lost quorum.
    #[serde(rename = "secondary")]
    pub is_secondary: bool,
    /// Whether it reports that its member does not answer.
    #[serde(rename = "silent_member")]
    pub is_silent_member: bool,
}

impl HealthFinding {
    /// Returns the names of all checks of this release, in the order of their findings.
    #[cfg(feature = "embedded")]
    pub fn checks() -> impl Iterator<Item = &'static str> {
        concord_node::inquiry::health::HealthFinding::checks()
    }

    /// Returns a finding about the whole cluster, for a client that adds its own checks.
    #[doc(hidden)]
    pub fn new(check: &str, level: HealthLevel, message: String, advice: Option<&str>) -> Self {
        Self {
            check: check.to_owned(),
            level,
            node_id: None,
            message,
            advice: advice.map(str::to_owned),
            is_secondary: false,
            is_silent_member: false,
        }
    }
}

/// The figures of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberFigures {
    /// The id of the member.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub node_id: NodeId,
    /// How many log entries it is behind. Null if the leader has not said that.
    pub lag_entries: Option<u64>,
    /// The memory that it uses. Null if it cannot measure that.
    pub memory_bytes: Option<u64>,
}

/// One of several clusters of a deployment.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub(crate) struct ComparedCluster {
    /// Its id, 32 hexadecimal digits.
    cluster_id: String,
    /// The peer address of one of its nodes. Empty if none answers.
    address: String,
    /// Whether it has a leader with a quorum, and accepts clients.
    serves: bool,
    /// The number of its members.
    members: u64,
    /// The number of its nodes that have answered.
    answering: u64,
    /// The number of its keys. Null if no node of release 0.7.0 or later has answered.
    keys: Option<u64>,
    /// The bytes of its keys and their values.
    bytes: Option<u64>,
    /// Its highest known revision.
    revision: Option<u64>,
    /// Whether clients may have written to it. The data of a restore or a recovery does not count.
    has_own_writes: bool,
    /// When a client last wrote a key, in milliseconds since 1970. Null: never, or the history no longer has that write.
    last_write_ms: Option<u64>,
    /// Identifies the facts on which a choice of this cluster rests.
    plan: String,
}

impl From<ClusterSummary> for ComparedCluster {
    fn from(summary: ClusterSummary) -> Self {
        Self {
            cluster_id: summary.cluster_id,
            address: summary.address,
            serves: summary.serves,
            members: summary.members,
            answering: summary.answering,
            keys: summary.keys,
            bytes: summary.bytes,
            revision: summary.revision.map(Revision::get),
            has_own_writes: summary.has_own_writes,
            last_write_ms: summary.last_write.map(Timestamp::get),
            plan: summary.plan,
        }
    }
}

impl From<ComparedCluster> for ClusterSummary {
    fn from(compared: ComparedCluster) -> Self {
        let mut summary = Self::default();
        summary.cluster_id = compared.cluster_id;
        summary.address = compared.address;
        summary.serves = compared.serves;
        summary.members = compared.members;
        summary.answering = compared.answering;
        summary.keys = compared.keys;
        summary.bytes = compared.bytes;
        summary.revision = compared.revision.map(Revision::new);
        summary.has_own_writes = compared.has_own_writes;
        summary.last_write = compared.last_write_ms.map(Timestamp::new);
        summary.plan = compared.plan;
        summary
    }
}

/// The JSON of a list of clusters.
pub(super) mod clusters {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{ClusterSummary, ComparedCluster};

    pub(crate) fn serialize<S: Serializer>(all: &[ClusterSummary], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(all.iter().cloned().map(ComparedCluster::from))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<ClusterSummary>, D::Error> {
        let all = Vec::<ComparedCluster>::deserialize(deserializer)?;
        Ok(all.into_iter().map(ClusterSummary::from).collect())
    }
}
