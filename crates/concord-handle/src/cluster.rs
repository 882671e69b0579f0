//! The state of the node, of its cluster, and of the stored data.

pub use concord_core::ids::{LogIndex, NodeId, Term, Timestamp};
pub use concord_core::settings::{Compaction, Settings};
pub use concord_core::view::{PackedUsage, Statistics, StoreSize, Usage};
#[cfg(feature = "embedded")]
pub use concord_node::Readiness;
#[cfg(feature = "embedded")]
pub use concord_node::certificates::CertificateStatus;
#[cfg(feature = "embedded")]
pub use concord_node::inquiry::health::{Health, HealthFinding, HealthLevel};
#[cfg(feature = "embedded")]
pub use concord_raft::{MemberStatus, NodeStatus, Role};
