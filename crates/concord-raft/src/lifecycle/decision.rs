//! The life cycle of a node: whether it forms a cluster, joins one, returns to it, serves, waits or stops (ADR 61).
//!
//! ```text
//!   data directory ─┐
//!   settings ───────┼──▶ Inputs ──▶ decide ──▶ Decision
//!   other nodes ────┘
//! ```
//!
//! This module is pure. `driver` collects the inputs, and acts on the decision. The rules that users meet are in
//! `docs/reference/life-cycle.md`. [`admission`] judges a peer, [`voters`] chooses the voters, and [`survivor`] chooses the
//! log from which a cluster is recovered. [`comparison`] has the facts for the choice of an operator.

pub(crate) mod admission;
mod chosen;
pub(crate) mod comparison;
pub(crate) mod epoch;
mod founder;
mod hold;
mod inputs;
mod joiner;
mod member;
mod old_peer;
mod rank;
pub(crate) mod reasons;
pub(crate) mod survivor;
#[cfg(test)]
mod tests;
pub(crate) mod voters;

pub(crate) use self::inputs::{Answer, Founding, Inputs, NoProfile, Source};
pub(crate) use self::joiner::only_cluster;
pub(crate) use self::member::after_refusal;
use crate::consensus::message::admin::Seat;
use crate::consensus::message::inventory::RecordedHold;
pub(crate) use crate::phase::next_start::{NextStart, Place, Restart};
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
    /// A node without a cluster waits, for this reason.
    Wait(String),
    /// The same, until an operator changes settings or data.
    Refuse(String),
    /// A member keeps its data, but serves no client because of another cluster.
    Hold(Hold),
    /// A member serves no client until the cluster record names its log. `is_fenced`: not even after a restart.
    AwaitRecord { reason: String, is_fenced: bool },
    /// The node takes this step towards the next epoch.
    Epoch(epoch::EpochStep),
    /// A member stays frozen for a recovery or a choice.
    AwaitRecovery,
    /// A forgotten or removed member asks these members to add its directory again.
    Rejoin {
        through: Vec<PeerAddress>,
        was_removed: bool,
    },
    /// The node stops, and starts again with another identity.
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
    /// Records that a cluster exists under the name in its seeds. From then on it founds none.
    RecordCluster(String),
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

/// Why a member serves no client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) reason: String,
    /// The cluster that it yields to, while the rank of the two may still change. `None`: only an operator ends the hold.
    pub(crate) other: Option<u128>,
    /// The addresses at which the other cluster has answered.
    pub(crate) addresses: Vec<String>,
    /// The cluster that has replaced this one for good, if a recovery on running nodes has.
    pub(crate) replaced_by: Option<u128>,
    /// What the node must record, so that the hold lasts.
    pub(crate) recorded: Option<RecordedHold>,
}

/// Why a member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Removed,
    /// Another process has the same directory.
    Copied(String),
    /// A later directory has taken the place of this one.
    Outdated(String),
    /// The cluster does not accept its new address, for another reason.
    Refused(String),
    /// The server with the cluster record cannot keep two clusters apart.
    Unfenced(String),
    /// Another member runs a release before 0.8.0.
    OldPeer(String),
}

/// Decides what a node does next.
pub(crate) fn decide(inputs: &Inputs) -> Decision {
    old_peer::restrict(inputs, decide_by_profiles(inputs))
}

/// Decides as if the peers of releases before 0.8.0 were silent.
fn decide_by_profiles(inputs: &Inputs) -> Decision {
    // A founder keeps its promise, also if it has got the setting since.
    if let Some(epoch) = inputs.epoch.as_ref().filter(|_| inputs.promise.is_none()) {
        return epoch::decide(inputs, epoch);
    }
    if inputs.own.description.cluster_id.is_some() {
        return member::decide(inputs);
    }
    if let Some(promise) = inputs.promise.as_ref().filter(|_| inputs.has_log) {
        // The node stopped after it formed the cluster, and before it recorded that.
        return Decision::Start(Step::Belong(promise.cluster_id));
    }
    if let Some(address) = founder::unrecorded_cluster(inputs) {
        return Decision::Start(Step::RecordCluster(address.to_owned()));
    }
    // I14: a node forms a cluster only if it finds none.
    joiner::decide(inputs).unwrap_or_else(|| founder::decide(inputs))
}
