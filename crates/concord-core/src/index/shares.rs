//! Adds and removes the entries of an index, and counts them for each namespace.
//!
//! An index whose prefix contains a `:` lies in one namespace, so it needs no counts.

use alloc::vec::Vec;

use super::Index;
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::key::namespace_of;
use crate::store::size::counted;

/// The entries of one namespace.
#[derive(Clone, Copy, Default)]
struct Share {
    len: usize,
    entries: usize,
}

impl Index {
    /// I20: removes and adds entries of one key, which are given by their values.
    pub(crate) fn edit(
        &mut self,
        key: &[u8],
        removed: impl IntoIterator<Item = Vec<u8>>,
        added: impl IntoIterator<Item = Vec<u8>>,
    ) {
        let before = self.whole();
        for mut entry in removed {
            entry.extend_from_slice(key);
            self.entries.remove(&entry);
        }
        for mut entry in added {
            entry.extend_from_slice(key);
            self.entries.set(&entry, &[]);
        }
        let after = self.whole();
        if (after.len, after.entries) != (before.len, before.entries) && self.spans_namespaces() {
            self.count(namespace_of(key), before, after);
        }
    }

    /// Returns the counted size of the entries of a namespace.
    pub(crate) fn bytes_of(&self, namespace: &[u8]) -> u64 {
        let share = if self.spans_namespaces() {
            self.share(namespace)
        } else if namespace_of(self.definition.prefix()) == namespace {
            self.whole()
        } else {
            Share::default()
        };
        counted(share.len, share.entries)
    }

    fn spans_namespaces(&self) -> bool {
        !self.definition.prefix().contains(&b':')
    }

    fn whole(&self) -> Share {
        Share {
            len: self.entries.bytes(),
            entries: self.entries.len(),
        }
    }

    fn share(&self, namespace: &[u8]) -> Share {
        let Some(cell) = self.shares.get(namespace) else {
            return Share::default();
        };
        let mut reader = Reader::new(&cell);
        let mut number = || {
            let number = reader
                .number()
                .ok()
                .and_then(|number| usize::try_from(number).ok());
            number.expect("only this module writes the shares")
        };
        Share {
            len: number(),
            entries: number(),
        }
    }

    /// Gives a namespace the difference between two sizes of the whole index.
    fn count(&mut self, namespace: &[u8], before: Share, after: Share) {
        if namespace.is_empty() {
            return;
        }
        let share = self.share(namespace);
        let entries = (share.entries + after.entries).saturating_sub(before.entries);
        if entries == 0 {
            self.shares.remove(namespace);
            return;
        }
        let mut cell = Vec::with_capacity(16);
        for number in [(share.len + after.len).saturating_sub(before.len), entries] {
            writer::number(u64::try_from(number).unwrap_or(u64::MAX), &mut cell);
        }
        self.shares.set(namespace, &cell);
    }
}
