//! Lists in a transaction: the stored rows of a range, merged with the transaction's own writes.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use concord_core::key::{Key, KeyRange};
use concord_core::value::Value;
use concord_query::Cursor;
use serde::de::DeserializeOwned;

use super::state::{Change, successor, within};
use super::{Tx, parse};
use crate::concord::Operation;
use crate::error::Error;
use crate::limits::SCAN_PAGE_DEFAULT;
use crate::table::any::{id_range, id_text, parse_id};
use crate::table::{AnyTable, Id, IdPrefix};

impl Tx {
    /// Reads the ids and values of a table, in the order of their keys. The commit requires that no other client has
    /// changed, deleted or added a row in the part that was read. For that it needs `read` for this whole part.
    ///
    /// Errors are those of [`Table::list`](crate::Table::list), and `batch_too_large`.
    pub fn list<K, T>(&self, table: &impl AnyTable<Id = K, Row = T>) -> TxList<'_, K, T> {
        TxList {
            tx: self,
            prefix: table.prefix().to_owned(),
            selection: Selection {
                range: KeyRange::prefix(table.prefix().to_owned()),
                limit: usize::MAX,
                is_descending: false,
            },
            row: PhantomData,
        }
    }

    async fn select(&self, selection: &Selection) -> Result<Vec<(Key, Value)>, Error> {
        if selection.limit == 0 || selection.range.is_empty() {
            return Ok(Vec::new());
        }
        let range = self.read_range(selection).await?;
        let mut state = self.state.lock();
        let stored = within(&state.reads, &range).map(|(key, _)| key);
        let keys: BTreeSet<_> = stored
            .chain(within(&state.writes, &range).map(|(key, _)| key))
            .collect();
        let mut rows: Vec<_> = keys
            .into_iter()
            .filter_map(|key| Some((key.clone(), state.visible(key)??)))
            .collect();
        if selection.is_descending {
            rows.reverse();
        }
        rows.truncate(selection.limit);
        if !state.ranges.contains(&range) {
            state.ranges.push(range);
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
    prefix: String,
    selection: Selection,
    row: PhantomData<fn() -> (K, T)>,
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

    fn starting_with(mut self, text: impl Display) -> Self {
        let keys = KeyRange::prefix(format!("{}{text}", self.prefix));
        self.selection.range = self.selection.range.intersection(&keys);
        self
    }
}

impl<T> TxList<'_, String, T> {
    /// Returns only the ids that start with this text.
    pub fn prefix(self, start: impl Display) -> Self {
        self.starting_with(start)
    }
}

impl<K: Id, T> TxList<'_, K, T> {
    /// Returns only the ids with these leading parts: see [`KeyedTable::under`](crate::KeyedTable::under).
    pub fn under<M>(self, leading: impl IdPrefix<K, M>) -> Self {
        self.starting_with(leading.leading_text())
    }
}

impl<'a, K: Id + 'a, T: DeserializeOwned + 'a> IntoFuture for TxList<'a, K, T> {
    type Output = Result<Vec<(K, T)>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        // This part is not generic, so that it is compiled once.
        fn select(tx: &Tx, selection: Selection) -> Operation<'_, Result<Vec<(Key, Value)>, Error>> {
            Operation::waiting(async move { tx.select(&selection).await })
        }
        let (rows, prefix) = (select(self.tx, self.selection), self.prefix);
        Operation::waiting(async move {
            let rows = rows.await?;
            let id = |key| parse_id(&prefix, id_text(&prefix, key)?);
            rows.iter()
                .map(|(key, value)| Ok((id(key)?, parse(key, value)?)))
                .collect()
        })
    }
}
