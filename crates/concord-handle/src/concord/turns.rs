//! A queue for each key, in which the conflicting transactions of one handle take turns.
//!
//! Without it, the winner of a conflict starts its next transaction first, and wins again. The queue gives only
//! fairness: the compares of the commit give correctness. A transaction joins the queues of all its keys at once, and
//! waits only for earlier ones, so there is no deadlock.

pub(super) mod chains;
pub(super) mod reservations;

use std::collections::BTreeMap;
use std::fmt;

use concord_core::key::Key;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The last turn of each key. Its channel closes when it ends.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<Key, watch::Receiver<()>>>);

/// A place in the queues of some keys, until it is dropped.
pub(crate) struct Turn<'a> {
    turns: &'a Turns,
    keys: Vec<Key>,
    earlier: Vec<watch::Receiver<()>>,
    end: watch::Sender<()>,
}

impl Turns {
    pub(crate) fn is_any_taken<'a>(&self, mut keys: impl Iterator<Item = &'a Key>) -> bool {
        let last = self.0.lock();
        !last.is_empty() && keys.any(|key| last.contains_key(key))
    }

    /// Joins the queues of these keys, which are sorted and distinct.
    pub(crate) fn join(&self, keys: Vec<Key>) -> Turn<'_> {
        let (end, mut last) = (watch::Sender::new(()), self.0.lock());
        let earlier = keys
            .iter()
            .filter_map(|key| last.insert(key.clone(), end.subscribe()))
            .collect();
        Turn {
            turns: self,
            keys,
            earlier,
            end,
        }
    }
}

impl Turn<'_> {
    pub(crate) fn covers(&self, keys: &[Key]) -> bool {
        keys.iter().all(|key| self.keys.binary_search(key).is_ok())
    }

    /// Returns whether a later turn has joined one of the queues.
    pub(crate) fn is_awaited(&self) -> bool {
        let (own, last) = (self.end.subscribe(), self.turns.0.lock());
        self.keys
            .iter()
            .filter_map(|key| last.get(key))
            .any(|last| !last.same_channel(&own))
    }

    pub(crate) fn is_first(&self) -> bool {
        self.earlier.is_empty()
    }

    /// Waits until the turns before this one have ended.
    pub(crate) async fn reached(&mut self) {
        while let Some(mut earlier) = self.earlier.pop() {
            while earlier.changed().await.is_ok() {}
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let (own, mut last) = (self.end.subscribe(), self.turns.0.lock());
        for key in &self.keys {
            if last.get(key).is_some_and(|last| last.same_channel(&own)) {
                last.remove(key);
            }
        }
    }
}

impl fmt::Debug for Turns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turns").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_turn_waits_for_earlier_ones_with_its_keys_and_leaves_nothing() {
        let turns = Turns::default();
        let join =
            |keys: &[&'static str]| turns.join(keys.iter().map(|key| Key::new(*key).unwrap()).collect());
        let (first, mut other, mut last) = (join(&["a"]), join(&["b"]), join(&["a", "b"]));
        assert!(other.reached().now_or_never().is_some());
        assert!(first.is_awaited() && !last.is_awaited());
        let mut waiting = last.reached().boxed();
        drop(other);
        assert!((&mut waiting).now_or_never().is_none());
        drop(first);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(turns.0.lock().len(), 2);
        drop(last);
        assert!(turns.0.lock().is_empty());
    }
}
