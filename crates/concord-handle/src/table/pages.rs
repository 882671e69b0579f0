//! Rows together with their revision: one page or all of them. Also the count of a lookup.

use std::pin::pin;

use concord_core::ids::Revision;
use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_core::record::Record;
use futures::TryStreamExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Id, KeyedRow, KeyedRows, Row, RowCursor, Rows};
use crate::concord::{Lookup, Query, Scan};
use crate::error::Error;

/// All rows of a read, and the revision that they show.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed<R> {
    /// The rows, in order.
    pub rows: Vec<R>,
    /// The revision of the read. A watch from the next one reports every later change.
    pub revision: Revision,
}

/// One page of rows.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RowPage<R> {
    /// The rows, in order.
    pub rows: Vec<R>,
    /// The position after this page, or `None` after the last page. A page can be short without being the last one.
    pub cursor: Option<RowCursor>,
    /// The revision of the read, which is the same on all pages.
    pub revision: Revision,
}

/// Returns the records of a table. [`Rows::with`] can give a read other keys.
fn own<'a>(prefix: &'a str, records: &'a [Record]) -> impl Iterator<Item = &'a Record> {
    records
        .iter()
        .filter(|record| record.key.as_bytes().starts_with(prefix.as_bytes()))
}

fn keyed<K: Id, T>(prefix: &str, rows: Vec<Row<T>>) -> Result<Vec<KeyedRow<K, T>>, Error> {
    rows.into_iter().map(|row| KeyedRow::new(prefix, row)).collect()
}

macro_rules! pages {
    ($($read:ident),+) => {$(
        impl<T: DeserializeOwned> Rows<'_, T, $read<'_>> {
            /// Continues after an earlier page of the same read, at its revision. `None` starts at the first row.
            pub fn cursor(self, cursor: impl Into<Option<RowCursor>>) -> Self {
                let Some(cursor) = cursor.into() else { return self };
                self.with(|read| read.cursor(cursor.for_read()))
            }

            /// Returns one page of up to [`Rows::limit`] rows: 1,000 by default, 10,000 at most.
            /// Without a limit, the later pages of a sorted query can be larger: see [`Query::limit`].
            ///
            /// # Errors
            ///
            /// Those of the whole read; `compacted` if the revision of the cursor was compacted; `invalid_request` if the
            /// cursor belongs to another table or read.
            pub async fn page(self) -> Result<RowPage<Row<T>>, Error> {
                let page = self.limit.into_iter().fold(self.read, $read::limit).await;
                let page = page.map_err(|error| RowCursor::explained(error, self.prefix))?;
                let rows = own(self.prefix, &page.records).map(|record| Row::read(self.prefix, record));
                Ok(RowPage {
                    rows: rows.collect::<Result<_, _>>()?,
                    cursor: page.cursor.map(RowCursor::of_read),
                    revision: page.revision,
                })
            }

            /// Returns all rows with the revision that they show, so that a watch can continue from there.
            ///
            /// # Errors
            ///
            /// Those of the read without a revision.
            pub async fn with_revision(self) -> Result<Listed<Row<T>>, Error> {
                let (prefix, limit) = (self.prefix, self.limit.unwrap_or(usize::MAX));
                let mut pages = pin!(self.into_paged_read().pages());
                let (mut rows, mut revision) = (Vec::new(), Revision::EMPTY);
                while let Some(page) = pages.try_next().await? {
                    revision = page.revision;
                    for record in own(prefix, &page.records).take(limit - rows.len()) {
                        rows.push(Row::read(prefix, record)?);
                    }
                    if rows.len() == limit {
                        break;
                    }
                }
                Ok(Listed { rows, revision })
            }
        }

        impl<K: Id, T: DeserializeOwned> KeyedRows<'_, K, T, $read<'_>> {
            /// Continues after an earlier page of the same read, at its revision. `None` starts at the first row.
            pub fn cursor(self, cursor: impl Into<Option<RowCursor>>) -> Self {
                let Some(cursor) = cursor.into() else { return self };
                self.with(|read| read.cursor(cursor.for_read()))
            }

            /// Returns one page of up to [`KeyedRows::limit`] rows: 1,000 by default, 10,000 at most.
            /// Without a limit, the later pages of a sorted query can be larger: see [`Query::limit`].
            ///
            /// # Errors
            ///
            /// Those of the whole read; `compacted` if the revision of the cursor was compacted; `invalid_request` if the
            /// cursor belongs to another table or read.
            pub async fn page(self) -> Result<RowPage<KeyedRow<K, T>>, Error> {
                let prefix = self.0.prefix;
                let RowPage { rows, cursor, revision } = self.0.page().await?;
                Ok(RowPage { rows: keyed(prefix, rows)?, cursor, revision })
            }

            /// Returns all rows with the revision that they show, so that a watch can continue from there.
            ///
            /// # Errors
            ///
            /// Those of the read without a revision.
            pub async fn with_revision(self) -> Result<Listed<KeyedRow<K, T>>, Error> {
                let prefix = self.0.prefix;
                let Listed { rows, revision } = self.0.with_revision().await?;
                Ok(Listed { rows: keyed(prefix, rows)?, revision })
            }
        }
    )+};
}
pages!(Scan, Query, Lookup);

impl<T: DeserializeOwned> Rows<'_, T, Lookup<'_>> {
    /// Returns the number of rows instead of the rows, including records that do not fit `T`. It reads all their keys.
    ///
    /// # Errors
    ///
    /// Those of [`Table::lookup`](super::Table::lookup).
    pub async fn count(self) -> Result<u64, Error> {
        let (prefix, limit) = (self.prefix, self.limit.unwrap_or(usize::MAX));
        let keys = self.read.keys_only().limit(limit.clamp(1, SCAN_PAGE_RECORDS_MAX));
        let (mut pages, mut count) = (pin!(keys.pages()), 0);
        while count < limit
            && let Some(page) = pages.try_next().await?
        {
            count += own(prefix, &page.records).count();
        }
        Ok(count.min(limit) as u64)
    }
}

impl<K: Id, T: DeserializeOwned> KeyedRows<'_, K, T, Lookup<'_>> {
    /// Returns the number of rows instead of the rows, including records that do not fit the table.
    ///
    /// # Errors
    ///
    /// Those of [`Table::lookup`](super::Table::lookup).
    pub async fn count(self) -> Result<u64, Error> {
        self.0.count().await
    }
}
