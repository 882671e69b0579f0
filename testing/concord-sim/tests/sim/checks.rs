//! The checks that look at running replicas. `concord-checks` has those of histories.

pub(crate) mod applied;
pub(crate) mod replicas;
pub(crate) mod restores;
