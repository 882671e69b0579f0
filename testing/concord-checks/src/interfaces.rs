//! The rules for the clients of an interface: a definite refusal leaves nothing behind, a late copy of a request does no harm,
//! and a client whose node is cut off learns it.
//! [`locks`](crate::locks) checks that these clients hold a lock one at a time.

use std::ops::Range;

use concord_core::view::ChangeKind;

use crate::history::Acquired;
use crate::ledger::Ledger;

/// How long a node that is cut off may keep a client waiting.
pub const CUT_OFF_BOUND_MS: u64 = 6_000;

/// A request that has failed with `may_have_written: false`.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The value that it would have written. No other request has the same one.
    pub value: String,
    /// The revision from which no key may have the value. A request that waits has a key until it gives up.
    pub since: u64,
    /// The error, for the message.
    pub error: String,
}

/// A lock or a leadership that a client has got, and that no other client deletes.
#[derive(Clone, Debug)]
pub struct Tenure {
    /// The key and its token.
    pub holder: Acquired,
    /// A revision that the store had before the client began to release the key, or to revoke its lease.
    pub held_upto: u64,
    /// The value of the request, if the store can recognize its copies. No other request has the same one.
    pub value: Option<String>,
}

/// The time from a request, or from an event of a stream, to the next thing that the client has received.
#[derive(Clone, Debug)]
pub struct Wait {
    /// The path of the request.
    pub path: String,
    /// The node that has received it.
    pub node: usize,
    /// The time, by the clock of the run.
    pub ms: Range<u64>,
    /// How it has ended.
    pub end: End,
}

/// The end of a [`Wait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The node has answered as if its state were current.
    Answer,
    /// The node has reported that it cannot answer.
    Outage,
    /// The client has stopped waiting.
    Silence,
}

/// What the clients have received, and when their nodes were cut off.
#[derive(Clone, Debug, Default)]
pub struct Experience {
    /// The definite refusals.
    pub refusals: Vec<Refusal>,
    /// What the holders have got.
    pub tenures: Vec<Tenure>,
    /// The waits of requests that have not asked for `eventual`.
    pub waits: Vec<Wait>,
    /// Each node that could reach no other one, and when.
    pub cuts: Vec<(usize, Range<u64>)>,
}

impl Experience {
    /// Checks that no key has the value of a refused request. Returns the number of refusals.
    pub fn check_refusals(&self, ledger: &Ledger) -> Result<u64, String> {
        for refusal in &self.refusals {
            let states = (refusal.since..=ledger.last()).filter_map(|revision| ledger.state(revision));
            let mut records = states.flat_map(|state| state.values());
            if let Some(record) = records.find(|record| record.text() == Some(&refusal.value)) {
                return Err(format!("I38: {refusal:?} has left {record:?}"));
            }
        }
        Ok(self.refusals.len() as u64)
    }

    /// Checks that only its own later release or the end of its lease ends the key of a holder, and that no copy of its request
    /// creates another one. Returns the number of holders.
    pub fn check_tenures(&self, ledger: &Ledger) -> Result<u64, String> {
        for tenure in &self.tenures {
            let Acquired { key, token, .. } = &tenure.holder;
            for revision in token + 1..=ledger.last() {
                for event in ledger.changes(revision) {
                    let ended = event.previous.as_ref().map(|record| record.create_revision.get());
                    let is_deleted =
                        event.kind == ChangeKind::Delete && event.key == *key && ended == Some(*token);
                    if is_deleted && revision <= tenure.held_upto {
                        return Err(format!(
                            "I38: revision {revision} has deleted the key of {tenure:?}"
                        ));
                    }
                    let created = event.record.as_ref().filter(|record| record.version == 1);
                    if tenure.value.is_some()
                        && created.and_then(|record| record.text()) == tenure.value.as_deref()
                    {
                        return Err(format!(
                            "I38: revision {revision} has repeated the request of {tenure:?}"
                        ));
                    }
                }
            }
        }
        Ok(self.tenures.len() as u64)
    }

    /// Checks that a node that is cut off soon answers only with errors. Returns how many waits it has ended so.
    pub fn check_cuts(&self) -> Result<u64, String> {
        let mut ended = 0;
        for (node, cut) in &self.cuts {
            for wait in self.waits.iter().filter(|wait| wait.node == *node) {
                let (from, until) = (wait.ms.start.max(cut.start), wait.ms.end.min(cut.end));
                let is_late = (cut.start + CUT_OFF_BOUND_MS..cut.end).contains(&wait.ms.end);
                if until > from + CUT_OFF_BOUND_MS || (is_late && wait.end == End::Answer) {
                    return Err(format!(
                        "I38: the node was cut off during {cut:?} ms, but: {wait:?}"
                    ));
                }
                ended += u64::from(wait.end == End::Outage && cut.contains(&wait.ms.end));
            }
        }
        Ok(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_cut_off_must_say_so_in_time() {
        let check = |node, ms, end| {
            let path = String::new();
            let experience = Experience {
                waits: vec![Wait { path, node, ms, end }],
                cuts: vec![(1, 10_000..30_000)],
                ..Experience::default()
            };
            experience.check_cuts().ok()
        };
        assert_eq!(check(1, 0..14_000, End::Outage), Some(1));
        assert_eq!(check(1, 0..14_000, End::Answer), Some(0));
        assert_eq!(check(1, 28_000..40_000, End::Answer), Some(0));
        assert_eq!(check(2, 0..29_000, End::Silence), Some(0));
        assert_eq!(check(1, 20_000..20_100, End::Answer), None);
        assert_eq!(check(1, 0..17_000, End::Outage), None);
        assert_eq!(check(1, 20_000..40_000, End::Silence), None);
    }
}
