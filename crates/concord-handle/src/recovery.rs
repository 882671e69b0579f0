//! Calls that concern the loss of nodes: the recovery of a cluster, the choice between two, and the wait for the archive.

pub use crate::concord::{Archived, ChooseCluster, RecoverCluster};
