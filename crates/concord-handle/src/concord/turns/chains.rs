//! What the concurrent updates of one row know of each other: the chain of their writes that is in flight.
//!
//! Nothing here decides whether a write applies: its condition does. So wrong knowledge costs only an attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::Value;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The most writes in the first chain of a row. The limit doubles after a full chain, and halves after a failed one.
const LENGTH_FIRST: usize = 32;
const LENGTH_MAX: usize = 256;
/// The largest value that another write follows. That write carries the value as its condition, and gets it back.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// The rows that a handle and its clones are updating.
#[derive(Default)]
pub(crate) struct Chains(Mutex<BTreeMap<Key, Row>>);

/// The number of members, and what they share.
type Row = (usize, Arc<Mutex<Shared>>);

struct Shared {
    chain: Option<Chain>,
    /// A read from after the last chain.
    read: Option<RowRead>,
    length_max: usize,
}

struct Chain {
    first: Outcome,
    last: Outcome,
    /// The value of the last write.
    value: Value,
    length: usize,
}

/// A linearizable read of a row.
#[derive(Clone)]
pub(crate) struct RowRead {
    pub(crate) revision: Revision,
    pub(crate) record: Option<Record>,
}

/// The outcome of a write. Its channel closes when the write is answered or cancelled.
#[derive(Clone)]
pub(crate) struct Outcome(watch::Receiver<Option<Record>>);

impl Outcome {
    fn is_pending(&self) -> bool {
        self.0.has_changed().is_ok()
    }

    /// Waits for the write. Returns the stored record if it is known to have committed.
    pub(crate) async fn committed(mut self) -> Option<Record> {
        self.0.wait_for(Option::is_some).await.ok()?.clone()
    }
}

/// One update's share in the knowledge about its row, until it is dropped.
pub(crate) struct Member<'a> {
    chains: &'a Chains,
    key: Key,
    shared: Arc<Mutex<Shared>>,
    /// The first write of a chain that this member may not follow.
    missed: Option<Outcome>,
}

impl Chains {
    pub(crate) fn join(&self, key: Key) -> Member<'_> {
        let mut rows = self.0.lock();
        let (members, shared) = rows.entry(key.clone()).or_insert_with(|| {
            let shared = Shared {
                chain: None,
                read: None,
                length_max: LENGTH_FIRST,
            };
            (0, Arc::new(Mutex::new(shared)))
        });
        *members += 1;
        Member {
            chains: self,
            key,
            shared: Arc::clone(shared),
            missed: None,
        }
    }
}

impl Member<'_> {
    /// Begins an attempt. It will not follow a chain whose first write is already answered. Otherwise a few callers
    /// could continue one chain for a long time, and no other process could read the row and write it.
    pub(crate) fn arrive(&mut self) {
        let first = self.shared.lock().chain.as_ref().map(|chain| chain.first.clone());
        self.missed = first.filter(|first| !first.is_pending());
    }

    /// Returns the last write of the chain, if this member may follow it.
    pub(crate) fn predecessor(&self) -> Option<(Value, Outcome)> {
        let shared = self.shared.lock();
        let chain = shared.chain.as_ref()?;
        let is_missed = |first: &Outcome| first.0.same_channel(&chain.first.0);
        let is_open = chain.last.is_pending()
            && chain.length < shared.length_max
            && chain.value.bytes().len() <= VALUE_BYTES_MAX
            && !self.missed.as_ref().is_some_and(is_missed);
        is_open.then(|| (chain.value.clone(), chain.last.clone()))
    }

    /// Returns the last write of the chain, which a new chain has to wait for.
    pub(crate) fn last_write(&self) -> Option<Outcome> {
        Some(self.shared.lock().chain.as_ref()?.last.clone())
    }

    pub(crate) fn last_read(&self) -> Option<RowRead> {
        self.shared.lock().read.clone()
    }

    /// Ends the chain with a read from after it.
    pub(crate) fn end_chain(&self, read: RowRead) {
        let mut shared = self.shared.lock();
        shared.read = Some(read);
        let Some(chain) = shared.chain.take() else { return };
        if chain.last.0.borrow().is_none() {
            shared.length_max = (shared.length_max / 2).max(1);
        } else if chain.length >= shared.length_max {
            shared.length_max = (shared.length_max * 2).min(LENGTH_MAX);
        }
    }

    /// Adds a write to the chain, or begins one. The result takes the stored record when the write has committed.
    pub(crate) fn extend(&self, value: Value) -> watch::Sender<Option<Record>> {
        let (sender, receiver) = watch::channel(None);
        let (last, mut shared) = (Outcome(receiver), self.shared.lock());
        let (first, length) = match shared.chain.take() {
            Some(chain) => (chain.first, chain.length + 1),
            None => (last.clone(), 1),
        };
        shared.read = None;
        shared.chain = Some(Chain {
            first,
            last,
            value,
            length,
        });
        sender
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        let mut rows = self.chains.0.lock();
        match rows.get_mut(&self.key) {
            Some((members @ 2.., _)) => *members -= 1,
            Some(_) | None => drop(rows.remove(&self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_takes_no_late_member_and_no_large_value_and_leaves_nothing() {
        let chains = Chains::default();
        let [mut early, mut late] = [(); 2].map(|()| chains.join(Key::new("k").unwrap()));
        let first = early.extend(Value::text("1"));
        let _second = early.extend(Value::text("2"));
        early.arrive();
        drop(first);
        late.arrive();
        assert_eq!(early.predecessor().unwrap().0, Value::text("2"));
        assert!(late.predecessor().is_none());
        let _large = early.extend(Value::text("x".repeat(VALUE_BYTES_MAX + 1)));
        assert!(early.predecessor().is_none());
        drop((early, late));
        assert!(chains.0.lock().is_empty());
    }
}
