//! The state of the node, of its cluster, and of the stored data.

pub use crate::certificates::CertificateStatus;
pub use crate::concord::Readiness;
pub use concord_core::ids::{LogIndex, NodeId, Term, Timestamp};
pub use concord_core::settings::{Compaction, Settings};
pub use concord_core::view::{PackedUsage, Statistics, StoreSize, Usage};
pub use concord_raft::{MemberStatus, NodeStatus, Role};
