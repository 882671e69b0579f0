//! The life cycle of a node: whether it forms a cluster, joins one, returns to it, serves, waits or stops (ADR 61).
//!
//! ```text
//!   data directory ─┐
//!   settings ───────┼──▶ Inputs ──▶ decide ──▶ Decision
//!   other nodes ────┘
//! ```
//!
//! This module is pure. `bootstrap` collects the inputs, and acts for a node without a cluster. `node/member_lifecycle.rs` acts
//! for a member. The table of decisions is in `docs/operations/life-cycle.md`.
//! [`voters`] is the leader's part: which members vote.

mod founder;
mod inputs;
mod joiner;
mod member;
pub(crate) mod reasons;
#[cfg(test)]
mod tests;
pub(crate) mod voters;

use concord_core::ids::NodeId;

pub(crate) use self::inputs::{Answer, Founding, Inputs, Source};
use crate::consensus::message::admin::Seat;
use crate::ports::PeerAddress;

/// What a node does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// A node without a cluster takes this step towards one.
    Start(Step),
    /// A member continues as it is.
    Serve,
    /// The node would serve alone, but a cluster that misses it may still call.
    Listen,
    /// The node serves no client, for this reason.
    Wait(String),
    /// The same, until an operator changes settings or data.
    Refuse(String),
    /// A forgotten or removed member asks these members to add its directory again.
    Rejoin {
        through: Vec<PeerAddress>,
        was_removed: bool,
    },
    /// The node starts again without data, in order to enter another cluster.
    Restart(Restart),
    /// A member must not continue with its directory.
    Stop(Cause),
}

/// A step of a node without a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Collects the promises of these founders.
    Propose(Vec<Seat>),
    /// Does the same, and then forms the cluster.
    Form(Vec<Seat>),
    /// Gives up its promise.
    Release,
    /// Records the cluster of which it is a founder.
    Belong(u128),
    /// Asks these members to add it.
    Join(Vec<PeerAddress>),
    /// Asks for the place of the member with its id.
    Return {
        place: Place,
        /// Whether the cluster has removed that member.
        was_removed: bool,
    },
}

/// The place in a cluster that a new directory asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) cluster_id: u128,
    /// The least generation that the directory needs.
    pub(crate) generation: u32,
    pub(crate) was_voter: bool,
    /// The members to ask.
    pub(crate) through: Vec<PeerAddress>,
}

/// The identity with which a node starts again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) node_id: NodeId,
    pub(crate) place: Place,
    pub(crate) reason: String,
}

/// Why a member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Removed,
    /// Another process has the same directory.
    Copied(String),
    /// A later directory has taken the place of this one.
    Outdated(String),
}

/// Decides what a node does next.
pub(crate) fn decide(inputs: &Inputs) -> Decision {
    if inputs.own.description.cluster_id.is_some() {
        return member::decide(inputs);
    }
    if let Some(promise) = inputs.promise.as_ref().filter(|_| inputs.has_log) {
        // The node stopped after it formed the cluster, and before it recorded that.
        return Decision::Start(Step::Belong(promise.cluster_id));
    }
    // I14: a node forms a cluster only if it finds none.
    joiner::decide(inputs).unwrap_or_else(|| founder::decide(inputs))
}
