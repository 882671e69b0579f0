//! Nodes that hold, or whose cluster a choice has made, for the tests of holds and of choices.

use concord_core::ids::Revision;

use crate::consensus::message::inventory::{Beginning, RecordedHold};
use crate::consensus::message::profile::Profile;
use crate::lifecycle::assertions::check_decision;
use crate::lifecycle::decision::{Decision, Inputs, decide};
use crate::phase::next_start::Choice;

pub(in crate::lifecycle::decision) fn with(mut node: Profile, change: impl FnOnce(&mut Profile)) -> Profile {
    change(&mut node);
    node
}

pub(in crate::lifecycle::decision) fn held(node: Profile, other: u128) -> Profile {
    with(node, |node| {
        node.is_held = true;
        node.yields_to = Some(other);
    })
}

pub(in crate::lifecycle::decision) fn recorded(node: Profile, other: u128) -> Profile {
    let revision = Revision::new(1);
    with(node, |node| {
        node.is_held = true;
        node.hold = Some(RecordedHold { other, revision });
    })
}

pub(in crate::lifecycle::decision) fn begun(node: Profile, revision: u64, choice: Option<Choice>) -> Profile {
    let beginning = Beginning {
        cluster_id: node.description.cluster_id.unwrap(),
        revision: Revision::new(revision),
        choice,
    };
    with(node, |node| node.recorded_beginning = Some(beginning))
}

pub(in crate::lifecycle::decision) fn checked(mut inputs: Inputs) -> Decision {
    inputs.is_held = inputs.own.is_held;
    let decision = decide(&inputs);
    assert_eq!(check_decision(&inputs, &decision), Ok(()), "{decision:?}");
    decision
}
