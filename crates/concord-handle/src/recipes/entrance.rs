//! The one write by which a client enters a queue, through any interface.
//!
//! The reply shows whether the client is the first. A later change cannot undo that: a key is only ever added at the end.

use concord_core::ids::{LeaseId, Revision};
use concord_core::mutant;
use concord_core::record::Record;
use concord_core::value::Value;

use super::name::Place;
use crate::txn::{StepResult, Transacted, Transaction, When, key, prefix};

/// The result of entering a queue.
#[derive(Clone, Debug)]
pub(super) struct Entered {
    /// The revision at which the key was created.
    pub(super) token: Revision,
    /// Whether the write shows that no other client is in front. Otherwise only a read can tell.
    pub(super) is_first: bool,
    /// The key, if an earlier request with the same lease has created it.
    #[cfg_attr(
        not(feature = "embedded"),
        expect(dead_code, reason = "only clients repeat requests")
    )]
    pub(super) earlier: Option<Record>,
}

/// Returns the transaction that creates the key of a lease, if all conditions hold. It succeeds exactly if it does.
pub(super) fn transaction(
    place: &Place,
    role: &str,
    lease: LeaseId,
    value: &Value,
    conditions: &[When],
) -> Transaction {
    let own = place.key(role, lease);
    let is_new = Transaction::new().when(key(&own).is_absent());
    let allowed = conditions.iter().cloned().fold(is_new, Transaction::when);
    allowed
        .then(Transaction::new().when(is_empty(place)))
        .then(key(&own).put(value.clone()).lease(lease))
        .otherwise(key(&own).get())
}

/// Returns the condition that no client holds a name or waits for it.
pub(super) fn is_empty(place: &Place) -> When {
    prefix(place.prefix()).is_absent()
}

impl Entered {
    /// Reads the reply to [`transaction`]. Returns `None` if the lease has no key in the queue.
    pub(super) fn of(done: &Transacted, lease: LeaseId) -> Option<Self> {
        if done.succeeded {
            return Some(Self {
                token: done.revision,
                is_first: matches!(done.results.first(), Some(StepResult::Transacted(empty)) if empty.succeeded),
                earlier: None,
            });
        }
        // Either an earlier attempt has written the key and its answer was lost, or the owner of the lease has.
        let found = done.records(0).first()?;
        (found.lease == Some(lease)).then(|| Self {
            token: found.create_revision,
            is_first: mutant!("own-key-counts-as-the-holder"),
            earlier: Some(found.clone()),
        })
    }
}
