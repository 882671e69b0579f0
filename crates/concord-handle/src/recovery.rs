//! Calls that concern the loss of nodes: the recovery of a cluster, and the wait for the archive.

pub use crate::concord::{Archived, RecoverCluster};
