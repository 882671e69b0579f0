//! Counts how much of a limited resource each party holds, so that no party can take all of it.
//!
//! The usual rule is [`is_fair`]. It needs no fixed share: one party alone gets half, and many parties leave each
//! other the same amount. Not here: the limit itself, and the error.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// Returns whether a party may take one more: only while it holds less than is free.
pub(crate) const fn is_fair(held: usize, free: usize) -> bool {
    held < free
}

/// The holdings of all parties. A party that holds nothing costs no memory.
#[derive(Debug)]
pub(crate) struct Shares<K>(Arc<Mutex<Held<K>>>);

#[derive(Debug)]
struct Held<K> {
    by: HashMap<K, usize>,
    total: usize,
}

/// One unit of the resource. Dropping it gives it back.
#[derive(Debug)]
pub(crate) struct Share<K: Eq + Hash> {
    held: Arc<Mutex<Held<K>>>,
    party: K,
}

impl<K: Clone + Eq + Hash> Shares<K> {
    pub(crate) fn new() -> Self {
        let by = HashMap::new();
        Self(Arc::new(Mutex::new(Held { by, total: 0 })))
    }

    /// Takes one unit, if `may` allows it. `may` receives what this party holds, and what all parties hold.
    pub(crate) fn take(&self, party: K, may: impl FnOnce(usize, usize) -> bool) -> Option<Share<K>> {
        let mut held = self.0.lock();
        let own = held.by.get(&party).copied().unwrap_or(0);
        if !may(own, held.total) {
            return None;
        }
        held.by.insert(party.clone(), own + 1);
        held.total += 1;
        let held = Arc::clone(&self.0);
        Some(Share { held, party })
    }

    /// Returns what a party holds.
    pub(crate) fn of(&self, party: &K) -> usize {
        self.0.lock().by.get(party).copied().unwrap_or(0)
    }
}

impl<K: Eq + Hash> Drop for Share<K> {
    fn drop(&mut self) {
        let mut held = self.held.lock();
        held.total -= 1;
        match held.by.get_mut(&self.party) {
            Some(own) if *own > 1 => *own -= 1,
            Some(_) | None => drop(held.by.remove(&self.party)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_party_leaves_half_for_the_others() {
        let shares = Shares::new();
        let fill = |party: u8| {
            let take = || shares.take(party, |held, total| is_fair(held, 64 - total));
            std::iter::from_fn(take).collect::<Vec<_>>()
        };
        let taken = [fill(1), fill(2), fill(3)];
        assert_eq!([1, 2, 3].map(|party| shares.of(&party)), [32, 16, 8]);
        drop(taken);
        assert!(shares.0.lock().by.is_empty());
        assert_eq!(fill(3).len(), 32);
    }
}
