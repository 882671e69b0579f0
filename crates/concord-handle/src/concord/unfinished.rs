//! Remembers the revision of each subscription that a consumer of this handle has received only in part.
//!
//! An acknowledgement names a whole revision, but a large one arrives in several batches. Only the handle knows which of them
//! the program has seen: a server sends them all ahead.

use std::collections::BTreeMap;
use std::sync::Arc;

use concord_core::ids::Revision;
use concord_core::subscription::SubscriptionName;
use concord_query::watch::Position;
use parking_lot::Mutex;

/// An entry outlasts its watcher, because a program may leave its loop before it acknowledges.
#[derive(Clone, Default)]
pub(super) struct Unfinished(Arc<Mutex<BTreeMap<SubscriptionName, Revision>>>);

impl Unfinished {
    pub(super) fn deliveries(&self, name: SubscriptionName) -> Deliveries {
        Deliveries {
            unfinished: self.clone(),
            name,
        }
    }

    /// Returns the revision to acknowledge for `revision`: the one before it, if some of its changes are still to come.
    pub(super) fn acknowledgeable(&self, name: &SubscriptionName, revision: Revision) -> Revision {
        if self.0.lock().get(name) == Some(&revision) {
            return Position::before(revision).revision();
        }
        revision
    }
}

/// Notes what one consumer receives.
#[derive(Clone)]
pub(super) struct Deliveries {
    unfinished: Unfinished,
    name: SubscriptionName,
}

impl Deliveries {
    /// Notes that the program receives changes of `revision`, and whether these are its last ones.
    pub(super) fn note(&self, revision: Revision, is_complete: bool) {
        let mut unfinished = self.unfinished.0.lock();
        if !is_complete {
            unfinished.insert(self.name.clone(), revision);
        } else if unfinished.get(&self.name).is_some_and(|known| *known <= revision) {
            unfinished.remove(&self.name);
        }
    }
}
