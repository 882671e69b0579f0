//! Scans: reads of key ranges, page by page, all pages at one revision.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::KeyRange;
use concord_core::options::ReadConsistency;
use concord_core::record::Record;
use concord_core::tenant_rows::TenantRows;
use concord_core::view::{Direction, ScanOutput, ScanRequest};
use concord_query::Cursor;
use futures::Stream;
use futures::stream::{self, TryStreamExt as _};

use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::{Concord, call};
use crate::error::Error;
use crate::limits;
use concord_core::options::ReadPlan;

/// A scan, which returns its first page when awaited, or becomes a stream: see [`Concord::scan`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Scan<'a> {
    concord: &'a Concord,
    request: ScanRequest,
    cursor: Option<Cursor>,
    plan: ReadPlan,
    kind: ScanKind,
    /// If set, the scan reads only these rows.
    tenant_rows: Option<&'a TenantRows>,
}

/// Decides the answer to a caller that may read no key of the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanKind {
    /// The caller gets `forbidden`.
    Plain,
    /// It lists locks, elections, services, queues or jobs. The caller gets an empty page.
    Listing,
}

/// One page of a scan.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Page {
    /// The records of this page, in order. If there are more, [`Page::cursor`] leads to them. With
    /// [`Scan::keys_only`] their values are empty.
    pub records: Vec<Record>,
    /// The number of records on this page, or with [`Scan::count`] in the whole range.
    pub count: u64,
    /// The position after this page, or `None` after the last page. A page can be short or even empty without being
    /// the last one.
    pub cursor: Option<Cursor>,
    /// The revision of the scan, which is the same on all pages.
    pub revision: Revision,
    /// The time of the cluster's clock when the page was read.
    pub now: Timestamp,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(concord: &'a Concord) -> Self {
        let mut request = ScanRequest::new(KeyRange::all());
        request.limit = limits::SCAN_PAGE_DEFAULT;
        Self {
            concord,
            request,
            cursor: None,
            plan: concord.read_plan(),
            kind: ScanKind::Plain,
            tenant_rows: None,
        }
    }

    read_options!(plan);
    takes_plan!();

    /// Reads only keys with this prefix.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.request.range = KeyRange::prefix(Bytes::copy_from_slice(prefix.as_ref()));
        self
    }

    /// Reads only keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(mut self, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        let (start, end) = (
            Bytes::copy_from_slice(start.as_ref()),
            Bytes::copy_from_slice(end.as_ref()),
        );
        self.request.range = KeyRange::between(start, end);
        self
    }

    /// Reads only keys from `start` (inclusive) on.
    pub fn from(mut self, start: impl AsRef<[u8]>) -> Self {
        self.request.range = KeyRange::from(Bytes::copy_from_slice(start.as_ref()));
        self
    }

    pub(crate) fn within(mut self, range: KeyRange) -> Self {
        self.request.range = range;
        self
    }

    /// Reads only the rows of a table of all tenants. The scan must be ascending, and return values.
    pub(crate) fn of_tenants(mut self, rows: &'a TenantRows) -> Self {
        self.tenant_rows = Some(rows);
        self
    }

    /// Returns an empty page instead of `forbidden` if the caller may read no key of the range: for listings.
    #[doc(hidden)]
    pub fn listing(mut self) -> Self {
        self.kind = ScanKind::Listing;
        self
    }

    /// Returns the greatest key first.
    pub fn descending(mut self) -> Self {
        self.request.direction = Direction::Descending;
        self
    }

    /// Sets the maximum number of records on a page: 1,000 by default, 10,000 at most.
    pub fn limit(mut self, limit: usize) -> Self {
        self.request.limit = limit;
        self
    }

    /// Returns keys without their values.
    pub fn keys_only(mut self) -> Self {
        self.request.output = ScanOutput::Keys;
        self
    }

    /// Returns no records, only their number: [`Page::count`] then applies to the whole range.
    pub fn count(mut self) -> Self {
        self.request.output = ScanOutput::Count;
        self
    }

    /// Reads the state at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.request.revision = Some(revision);
        self
    }

    /// Continues after an earlier page of the same scan, at its revision.
    pub fn cursor(mut self, cursor: Cursor) -> Self {
        self.cursor = Some(cursor);
        self
    }

    /// Returns a stream of all pages. It reads each page on demand.
    pub fn pages(self) -> impl Stream<Item = Result<Page, Error>> + Send + 'a {
        stream::try_unfold(Some(self), |scan| async move {
            let Some(scan) = scan else { return Ok(None) };
            let page = scan.clone().await?;
            let next = page.cursor.clone().map(|cursor| scan.behind(cursor));
            Ok(Some((page, next)))
        })
    }

    /// Returns all records of the range on one page without a cursor. They are all in memory at once. If the range
    /// may be too large for that, use [`Scan::records`].
    ///
    /// # Errors
    ///
    /// Those of a single page; `compacted` if the revision was compacted before the last page was read.
    pub async fn all(self) -> Result<Page, Error> {
        let mut all = self.clone().await?;
        while let Some(cursor) = all.cursor.take() {
            let page = self.clone().behind(cursor).await?;
            all.count += page.count;
            all.records.extend(page.records);
            all.cursor = page.cursor;
        }
        Ok(all)
    }

    /// Returns a stream of all records. It reads each page when its first record is needed.
    pub fn records(self) -> impl Stream<Item = Result<Record, Error>> + Send + 'a {
        self.pages()
            .map_ok(|page| stream::iter(page.records.into_iter().map(Ok)))
            .try_flatten()
    }

    /// Converts up to `limit` records without copying them. Returns `None`, and reads nothing, unless this is a plain scan
    /// of the current state of an embedded node, and all its keys have this prefix.
    #[cfg(feature = "embedded")]
    pub(crate) async fn convert_in_place<T>(
        self,
        prefix: &str,
        limit: usize,
        convert: impl Fn(concord_core::record::RecordRef<'_>) -> Result<T, Error>,
    ) -> Option<Result<Vec<T>, Error>> {
        let ScanRequest { range, direction, .. } = &self.request;
        let is_plain = self.request.output == ScanOutput::Records
            && (1..=concord_core::limits::SCAN_PAGE_RECORDS_MAX).contains(&self.request.limit)
            && self.request.revision.is_none()
            && self.cursor.is_none()
            && range.intersection(&KeyRange::prefix(prefix.to_owned())) == *range;
        let local = self.concord.local().ok().filter(|_| is_plain)?;
        let reading = std::pin::pin!(local.convert_records(self.plan, (range, *direction), limit, convert));
        Some(super::spans::within("scan", reading).await)
    }

    /// Like [`Scan::convert_in_place`], for the rows of a table of all tenants.
    #[cfg(feature = "embedded")]
    pub(crate) async fn convert_tenant_rows<T>(
        &self,
        limit: usize,
        convert: impl FnMut(concord_core::record::RecordRef<'_>) -> T,
    ) -> Option<Result<Vec<T>, Error>> {
        if self.cursor.is_some() {
            return None;
        }
        let rows = self.tenant_rows?;
        let local = self.concord.local().ok()?;
        let reading = std::pin::pin!(local.convert_tenant_rows(self.plan, rows, limit, convert));
        Some(super::spans::within("scan_tenant_rows", reading).await)
    }

    /// Returns the same scan, continued after `cursor`, which contains the revision.
    pub(crate) fn behind(mut self, cursor: Cursor) -> Self {
        self.request.revision = None;
        self.cursor(cursor)
    }
}

impl<'a> IntoFuture for Scan<'a> {
    type Output = Result<Page, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        if let Some(rows) = self.tenant_rows {
            return call::scan_tenant_rows(self.concord, self.plan, self.request, rows.clone(), self.cursor);
        }
        call::scan(self.concord, self.plan, self.request, self.cursor, self.kind)
    }
}

concord_core::wire_enums! {
    ScanKind { 0 Plain, 1 Listing }
}

concord_core::wire_structs! {
    Page { records, count, cursor, revision, now }
}
