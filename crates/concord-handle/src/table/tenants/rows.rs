//! Lists and lookups across tenants. Each row is a result of its own.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::pin;

use concord_core::ids::Revision;
use concord_core::record::Record;
use concord_core::tenant_rows::TenantRows;
use concord_core::view::LookupKeys;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;

use super::{TenantId, TenantRow, TenantTable, of_tenant_row, owner, tenant_id};
use crate::concord::text_times::IndexTimes;
use crate::concord::{IndexValue, Lookup, Operation, Page, Scan};
use crate::error::Error;
use crate::limits::SCAN_PAGE_DEFAULT;
use crate::shape::RowType;
use crate::table::rows::options;
use crate::table::{Listed, Row, RowCursor, RowPage};

impl<T: DeserializeOwned> TenantTable<T> {
    /// Reads the rows of all tenants, in the order of their keys. The node seeks from one tenant to the next, so their other
    /// keys cost no time.
    ///
    /// Errors and consistency are those of [`Concord::scan`](crate::Concord::scan), with `timeout` if the node finds no row
    /// among other keys in time.
    pub fn list(&self) -> RowsOfTenants<'_, T, Scan<'_>> {
        self.rows_of(self.concord.scan().of_tenants(&self.rows).plan(self.plan))
    }

    /// Reads the rows of all tenants through an index, in the order of their values.
    ///
    /// Errors and consistency are those of [`Table::lookup`](crate::Table::lookup), with `not_found` unless the index covers
    /// the rows of all tenants. A row that has text where the lookup has a [`Time`](crate::table::Time) gets `invalid_request` as its
    /// result, at the latest after the last match.
    pub fn lookup(&self, index: impl AsRef<str>) -> RowsOfTenants<'_, T, Lookup<'_>> {
        let keys = LookupKeys::Tenants(self.rows.clone());
        let lookup = self.concord.lookup(index).plan(self.plan);
        self.rows_of(lookup.of_rows(keys, RowType::read_by::<T>()))
    }

    fn rows_of<R>(&self, read: R) -> RowsOfTenants<'_, T, R> {
        RowsOfTenants {
            rows: &self.rows,
            read,
            limit: None,
            row: PhantomData,
        }
    }
}

/// A read of the rows of all tenants, at one revision. `R` is the read of the handle that finds them.
///
/// When awaited, it returns a result for each row: a record that does not fit `T` gives `invalid_value`, with the details
/// `tenant`, `id` and `row`. All rows are in memory at once, so use `page` or `stream` for a large table.
#[must_use = "nothing happens until it is awaited"]
pub struct RowsOfTenants<'a, T, R> {
    rows: &'a TenantRows,
    read: R,
    limit: Option<usize>,
    row: PhantomData<fn() -> T>,
}

impl<T, R> RowsOfTenants<'_, T, R> {
    /// Returns at most this many rows in total, including those that do not fit.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = Some(limit);
        self
    }

    fn with(mut self, options: impl FnOnce(R) -> R) -> Self {
        self.read = options(self.read);
        self
    }
}

/// Converts the records of one read to rows.
struct Converter<'a> {
    rows: &'a TenantRows,
    /// The rows of a tenant share its id, because most of the time of a list goes to allocations.
    last_tenant: Option<TenantId>,
}

impl<'a> Converter<'a> {
    const fn new(rows: &'a TenantRows) -> Self {
        Self {
            rows,
            last_tenant: None,
        }
    }

    fn row<T: DeserializeOwned>(
        &mut self,
        times: Option<&IndexTimes>,
        record: &Record,
    ) -> Result<TenantRow<T>, Error> {
        self.row_at(record.key.as_bytes(), |prefix| {
            times.map_or(Ok(()), |times| times.check(record))?;
            Row::read(prefix, record)
        })
    }

    /// `read` gets the prefix of the tenant's table.
    #[inline]
    fn row_at<T>(
        &mut self,
        key: &[u8],
        read: impl FnOnce(&str) -> Result<Row<T>, Error>,
    ) -> Result<TenantRow<T>, Error> {
        let (tenant, prefix) = owner(self.rows, key)?;
        let row = read(prefix).map_err(|error| of_tenant_row(error, self.rows, key))?;
        let tenant = match &self.last_tenant {
            Some(last) if last == tenant => last.clone(),
            Some(_) | None => self.last_tenant.insert(tenant_id(tenant)?).clone(),
        };
        Ok(TenantRow::new(tenant, row))
    }
}

/// Returns the pages of a list in the form of those of a lookup. A list compares no times.
fn list_pages(list: Scan<'_>) -> impl Stream<Item = Result<(Page, Option<IndexTimes>), Error>> + Send {
    list.pages().map_ok(|page| (page, None))
}

/// Returns each record of a page with the fields that its read compares with a time.
fn with_times(
    records: Vec<Record>,
    times: Option<IndexTimes>,
) -> impl Stream<Item = Result<(Record, Option<IndexTimes>), Error>> + Send {
    stream::iter(records).map(move |record| Ok((record, times.clone())))
}

macro_rules! reads {
    ($($read:ident: $pages:path),+) => {$(
        impl<'a, T: DeserializeOwned> RowsOfTenants<'a, T, $read<'a>> {
            /// Continues after an earlier page of the same read, at its revision. `None` starts at the first row.
            pub fn cursor(self, cursor: impl Into<Option<RowCursor>>) -> Self {
                let Some(cursor) = cursor.into() else { return self };
                self.with(|read| read.cursor(cursor.for_read()))
            }

            /// Returns one page of up to [`RowsOfTenants::limit`] rows: 1,000 by default, 10,000 at most.
            ///
            /// # Errors
            ///
            /// Those of the whole read; `compacted` if the revision of the cursor was compacted; `invalid_request` if the
            /// cursor belongs to another table or read.
            pub async fn page(self) -> Result<RowPage<Result<TenantRow<T>, Error>>, Error> {
                let mut pages = pin!($pages(self.limit.into_iter().fold(self.read, $read::limit)));
                let first = pages.next().await.expect("a read has a first page");
                let (page, times) = first.map_err(|error| RowCursor::explained(error, &self.rows.to_string()))?;
                let mut converter = Converter::new(self.rows);
                Ok(RowPage {
                    rows: page.records.iter().map(|record| converter.row(times.as_ref(), record)).collect(),
                    cursor: page.cursor.map(RowCursor::of_read),
                    revision: page.revision,
                })
            }

            /// Returns all rows with the revision that they show, so that a watch can continue from there.
            ///
            /// # Errors
            ///
            /// Those of the read without a revision.
            pub async fn with_revision(self) -> Result<Listed<Result<TenantRow<T>, Error>>, Error> {
                let limit = self.limit.unwrap_or(usize::MAX);
                let mut pages = pin!($pages(self.read.limit(limit.clamp(1, SCAN_PAGE_DEFAULT))));
                let mut listed = Listed { rows: Vec::new(), revision: Revision::EMPTY };
                let mut converter = Converter::new(self.rows);
                while let Some((page, times)) = pages.try_next().await? {
                    listed.revision = page.revision;
                    let records = page.records.iter().take(limit - listed.rows.len());
                    listed.rows.extend(records.map(|record| converter.row(times.as_ref(), record)));
                    if listed.rows.len() == limit {
                        break;
                    }
                }
                Ok(listed)
            }

            /// Returns a stream of the rows, which holds one page in memory. It continues after the error of a row, and ends
            /// after that of a page.
            pub fn stream(self) -> impl Stream<Item = Result<TenantRow<T>, Error>> + Send + use<'a, T> {
                let mut converter = Converter::new(self.rows);
                let limit = self.limit.unwrap_or(usize::MAX);
                let pages = $pages(self.read.limit(limit.clamp(1, SCAN_PAGE_DEFAULT))).boxed();
                let records = pages.map_ok(|(page, times)| with_times(page.records, times)).try_flatten();
                records.take(limit).map(move |found| {
                    let (record, times) = found?;
                    converter.row(times.as_ref(), &record)
                })
            }
        }
    )+};
}
reads!(Scan: list_pages, Lookup: Lookup::timed_pages);

options!(RowsOfTenants, Lookup: within(leading: impl serde::Serialize),
    equal(value: impl Into<IndexValue>), from(value: impl Into<IndexValue>),
    after(value: impl Into<IndexValue>), upto(value: impl Into<IndexValue>),
    before(value: impl Into<IndexValue>), descending());

impl<'a, T: DeserializeOwned + Send + 'a> IntoFuture for RowsOfTenants<'a, T, Scan<'a>> {
    type Output = Result<Vec<Result<TenantRow<T>, Error>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(async move {
            #[cfg(feature = "embedded")]
            {
                let mut converter = Converter::new(self.rows);
                let reading = self
                    .read
                    .convert_tenant_rows(self.limit.unwrap_or(usize::MAX), move |record| {
                        converter.row_at(record.key(), |prefix| Row::of_view(prefix, record))
                    });
                if let Some(converted) = reading.await {
                    return converted;
                }
            }
            Ok(self.with_revision().await?.rows)
        })
    }
}

impl<'a, T: DeserializeOwned + Send + 'a> IntoFuture for RowsOfTenants<'a, T, Lookup<'a>> {
    type Output = Result<Vec<Result<TenantRow<T>, Error>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(async move { Ok(self.with_revision().await?.rows) })
    }
}

impl<T, R: fmt::Debug> fmt::Debug for RowsOfTenants<'_, T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RowsOfTenants").field(&self.read).finish()
    }
}
