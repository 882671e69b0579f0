//! Checks the lookups and the counts of a transaction.
//!
//! Compares prove that the records which a lookup has found are unchanged. So it remains to show that no other record
//! has entered its part of the index:
//!
//! | the index has | check |
//! | --- | --- |
//! | only keys of the lookup | The part has as many entries as were found. |
//! | other keys too | No key of the lookup that has changed since has an entry in the part. |
//!
//! Neither visits an entry of another key, so the names and values of hidden keys decide nothing. If the second check
//! would need too much work, it counts as false, and the closure runs again at a later revision.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::index::{Index, IndexName};
use crate::limits::INDEX_PAST_CHANGES_MAX;
use crate::mutants::mutant;
use crate::record::cell::Place;
use crate::state::change;
use crate::store::Store;
use crate::store::mutate::bytes;
use crate::txn::extension::{Extension, LookupCheck};

/// The most changed records that the checks of one transaction examine, and the most bytes of their values.
const RECORDS_MAX: usize = 10_000;
const VALUE_BYTES_MAX: usize = 16 << 20;

/// The keys that have changed since the lookups, in order, and what may still be examined of them.
struct Changed<'a> {
    keys: Vec<&'a [u8]>,
    records_left: usize,
    bytes_left: usize,
}

impl Store {
    /// I5: returns whether each lookup and count would have the same result now.
    pub(super) fn is_unchanged(&self, extension: &Extension) -> bool {
        let mut counts = extension.counts.iter();
        counts.all(|(range, count)| bytes(self.state.live.count(range.bounds())) == *count)
            && (mutant!("transaction-ignores-index-phantoms") || self.check_lookups(extension).is_some())
    }

    /// Returns `None` if a lookup may have a new match.
    fn check_lookups(&self, extension: &Extension) -> Option<()> {
        let (mut known, mut changed) = (BTreeMap::<&IndexName, _>::new(), None);
        for lookup in &extension.lookups {
            let (index, fingerprint) = (*known.entry(&lookup.index).or_insert_with(|| {
                let mut indexes = self.state.indexes.iter();
                let index = indexes.find(|index| *index.definition.name() == lookup.index)?;
                Some((index, index.fingerprint()))
            }))?;
            if fingerprint != lookup.fingerprint || !index.reaches(&lookup.keys) {
                return None;
            }
            if index.range().intersection(&lookup.keys) == index.range() {
                (bytes(index.entries.count(lookup.entries.bounds())) == lookup.found).then_some(())?;
            } else {
                let changed = changed.get_or_insert_with(|| self.changed_since(extension));
                self.check_changed(index, lookup, changed.as_mut()?)?;
            }
        }
        Some(())
    }

    /// Returns `None` if the changes are too many, or no longer known.
    fn changed_since(&self, extension: &Extension) -> Option<Changed<'_>> {
        let revision = extension.revision;
        if revision < self.state.compact_revision || revision > self.state.revision {
            return None;
        }
        let mut changes = self.state.changes.after(Place {
            revision,
            order: u32::MAX,
        });
        let first = changes.by_ref().take(INDEX_PAST_CHANGES_MAX);
        let mut keys: Vec<&[u8]> = first.map(|(_, cell)| change::stored(cell).key).collect();
        if changes.next().is_some() {
            return None;
        }
        keys.sort_unstable();
        keys.dedup();
        Some(Changed {
            keys,
            records_left: RECORDS_MAX,
            bytes_left: VALUE_BYTES_MAX,
        })
    }

    fn check_changed(&self, index: &Index, lookup: &LookupCheck, changed: &mut Changed<'_>) -> Option<()> {
        let first = changed.keys.partition_point(|key| *key < lookup.keys.start());
        for key in changed
            .keys
            .get(first..)?
            .iter()
            .take_while(|key| lookup.keys.contains(key))
        {
            changed.records_left = changed.records_left.checked_sub(1)?;
            let Some(current) = self.current(key) else {
                continue;
            };
            changed.bytes_left = changed.bytes_left.checked_sub(current.record.value_len())?;
            if !index.entries_in(&current.record, &lookup.entries).is_empty() {
                return None;
            }
        }
        Some(())
    }
}
