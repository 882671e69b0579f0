//! Lists in a transaction: the stored rows of a range, merged with the transaction's own writes.

use std::fmt::Display;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use concord_core::key::{Key, KeyRange};
use concord_core::value::Value;
use concord_query::Cursor;
use serde::de::DeserializeOwned;

use super::state::{Change, State, successor, within};
use super::{Tx, typed_rows};
use crate::concord::Operation;
use crate::error::Error;
use crate::limits::SCAN_PAGE_DEFAULT;
use crate::range_set::RangeSet;
use crate::table::any::id_range;
use crate::table::{AnyTable, Id, IdPrefix};

impl Tx {
    /// Reads the ids and values of a table, in the order of their keys. The commit requires that no other client has
    /// changed, deleted or added a row in the part that was read. For that it needs `read` for this whole part.
    ///
    /// Errors are those of [`Table::list`](crate::Table::list), and `batch_too_large`.
    pub fn list<K, T>(&self, table: &impl AnyTable<Id = K, Row = T>) -> TxList<'_, K, T> {
        TxList {
            tx: self,
            checked: self.check_store(table.handle()),
            prefix: table.prefix().to_owned(),
            selection: Selection {
                range: KeyRange::prefix(table.prefix().to_owned()),
                limit: usize::MAX,
                is_descending: false,
            },
            row: PhantomData,
        }
    }

    async fn select(&self, mut selection: Selection) -> Result<Vec<(Key, Value)>, Error> {
        self.read_written(&selection.range, Change::is_add).await?;
        let mut rows = Vec::new();
        // A closure that takes rows from the head of a queue would otherwise read all taken ones again.
        let known = selection.take_known(&self.state.lock().ranges);
        if let Some(known) = known {
            selection.add_rows(&self.state.lock(), &known, &mut rows);
        }
        if selection.limit > 0 && !selection.range.is_empty() {
            let range = self.read_range(&selection).await?;
            let mut state = self.state.lock();
            selection.add_rows(&state, &range, &mut rows);
            state.ranges.insert(range);
        }
        Ok(rows)
    }

    /// Reads stored rows until the limit is reached. Returns the part of the range that is then known completely.
    async fn read_range(&self, selection: &Selection) -> Result<KeyRange, Error> {
        let is_deleted = |change: &Change| matches!(change, Change::Delete);
        let deleted = within(&self.state.lock().writes, &selection.range)
            .filter(|(_, write)| is_deleted(&write.change))
            .count();
        let (mut missing, mut cursor) = (selection.limit, None::<Cursor>);
        loop {
            let read = |plan, revision| {
                let scan = self.concord.scan().within(selection.range.clone()).plan(plan);
                let scan = scan.limit(missing.saturating_add(deleted).min(SCAN_PAGE_DEFAULT));
                let scan = if selection.is_descending {
                    scan.descending()
                } else {
                    scan
                };
                match (cursor.clone(), revision) {
                    (Some(cursor), _) => scan.cursor(cursor).into_future(),
                    (None, Some(revision)) => scan.revision(revision).into_future(),
                    (None, None) => scan.into_future(),
                }
            };
            let page = self.at_revision(read, |page| page.revision).await?;
            let mut state = self.state.lock();
            for record in page.records {
                let key = record.key.clone();
                state.observe(key.clone(), Some(record))?;
                missing -= usize::from(
                    !state
                        .writes
                        .get(&key)
                        .is_some_and(|write| is_deleted(&write.change)),
                );
                if missing == 0 {
                    return Ok(selection.upto(key));
                }
            }
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(selection.range.clone());
            }
        }
    }
}

#[derive(Debug)]
struct Selection {
    range: KeyRange,
    limit: usize,
    is_descending: bool,
}

impl Selection {
    /// Removes the first part of the range, in the direction of the list, if it is known. Returns that part.
    fn take_known(&mut self, known: &RangeSet) -> Option<KeyRange> {
        let (part, rest) = if self.is_descending {
            let part = known
                .last_in(&self.range)
                .filter(|part| part.end() == self.range.end())?;
            let rest = KeyRange::between("", part.start().to_vec());
            (part, rest)
        } else {
            let part = known.around(self.range.start())?.intersection(&self.range);
            let rest = part
                .end()
                .map_or(KeyRange::between("", ""), |end| KeyRange::from(end.to_vec()));
            (part, rest)
        };
        self.range = self.range.intersection(&rest);
        Some(part)
    }

    /// Appends the rows of a range that is known completely, and counts them against the limit.
    fn add_rows(&mut self, state: &State, range: &KeyRange, rows: &mut Vec<(Key, Value)>) {
        let stored = within(&state.reads, range).map(|(key, _)| key);
        let written = within(&state.writes, range).map(|(key, _)| key);
        let mut keys: Vec<&Key> = stored.chain(written).collect();
        // This sort merges the two sorted parts in linear time.
        keys.sort();
        keys.dedup();
        if self.is_descending {
            keys.reverse();
        }
        let found = keys
            .into_iter()
            .filter_map(|key| Some((key.clone(), state.visible(key)??)));
        let before = rows.len();
        rows.extend(found.take(self.limit));
        self.limit -= rows.len() - before;
    }

    /// Returns the part of the range that ends with this key, in the direction of the list.
    fn upto(&self, last: Key) -> KeyRange {
        self.range.intersection(&if self.is_descending {
            KeyRange::from(last.into_bytes())
        } else {
            KeyRange::between("", successor(&last))
        })
    }
}

/// A list in a transaction, which returns ids and values when awaited: see [`Tx::list`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct TxList<'a, K, T> {
    tx: &'a Tx,
    /// Whether the table belongs to the store.
    checked: Result<(), Error>,
    prefix: String,
    selection: Selection,
    row: PhantomData<fn() -> (K, T)>,
}

impl<'a, K: Id, T> TxList<'a, K, T> {
    /// Returns only the number of the rows: see [`Tx::count`]. The commit checks the whole range, also with a limit.
    pub fn count(self) -> Operation<'a, Result<u64, Error>> {
        self.tx.count_in(
            self.checked.map(|()| self.selection.range),
            self.selection.limit as u64,
        )
    }
}

impl<K: Id, T> TxList<'_, K, T> {
    /// Returns at most this many rows. Changes beyond them are no conflict.
    pub fn limit(mut self, limit: usize) -> Self {
        self.selection.limit = limit;
        self
    }

    /// Returns the greatest id first.
    pub fn descending(mut self) -> Self {
        self.selection.is_descending = true;
        self
    }

    /// Returns only the ids in this range.
    pub fn range(mut self, ids: impl RangeBounds<K>) -> Self {
        self.selection.range = self.selection.range.intersection(&id_range(&self.prefix, &ids));
        self
    }

    fn with_text(mut self, text: impl Display) -> Self {
        let keys = KeyRange::prefix(format!("{}{text}", self.prefix));
        self.selection.range = self.selection.range.intersection(&keys);
        self
    }
}

impl<T> TxList<'_, String, T> {
    /// Returns only the ids that start with this text.
    pub fn prefix(self, start: impl Display) -> Self {
        self.with_text(start)
    }
}

impl<K: Id, T> TxList<'_, K, T> {
    /// Returns only the ids with these leading parts: see [`KeyedTable::starting_with`](crate::KeyedTable::starting_with).
    pub fn starting_with<M>(self, leading: impl IdPrefix<K, M>) -> Self {
        self.with_text(leading.leading_text())
    }
}

impl<'a, K: Id + 'a, T: DeserializeOwned + 'a> IntoFuture for TxList<'a, K, T> {
    type Output = Result<Vec<(K, T)>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        // This part is not generic, so that it is compiled once.
        fn select(
            tx: &Tx,
            selection: Result<Selection, Error>,
        ) -> Operation<'_, Result<Vec<(Key, Value)>, Error>> {
            Operation::waiting(async move { tx.select(selection?).await })
        }
        typed_rows(
            self.prefix,
            select(self.tx, self.checked.map(|()| self.selection)),
        )
    }
}
