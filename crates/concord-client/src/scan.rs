//! Scans: keys in order and in pages, all read at one revision.

use std::future::IntoFuture;

use concord_core::ids::Revision;
use concord_core::record::Record;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};

use crate::concord::Concord;
use crate::error::Error;

impl Concord {
    /// Lists keys.
    pub fn scan(&self) -> Scan<'_> {
        Scan {
            scan: self.handle().scan(),
            prefix: None,
            start: None,
            end: None,
            revision: None,
            cursor: None,
        }
    }
}

/// A scan of keys. Await it for one page, or use [`Scan::all`] for all pages.
#[derive(Clone, Debug)]
#[must_use = "nothing is read until it is awaited"]
pub struct Scan<'a> {
    scan: concord_handle::read::Scan<'a>,
    prefix: Option<String>,
    start: Option<String>,
    end: Option<String>,
    revision: Option<Revision>,
    cursor: Option<String>,
}

/// A page of records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The records, in the order of the scan.
    pub records: Vec<Record>,
    /// The cursor of the next page. `None`: this is the last page.
    pub cursor: Option<String>,
    /// The revision at which all pages are read.
    pub revision: Revision,
}

impl<'a> Scan<'a> {
    /// Selects keys with this prefix.
    pub fn prefix(mut self, prefix: impl AsRef<str>) -> Self {
        self.prefix = Some(prefix.as_ref().to_owned());
        self
    }

    /// Selects keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(mut self, start: impl AsRef<str>, end: impl AsRef<str>) -> Self {
        self.end = Some(end.as_ref().to_owned());
        self.from(start)
    }

    /// Selects keys from `start` on.
    pub fn from(mut self, start: impl AsRef<str>) -> Self {
        self.start = Some(start.as_ref().to_owned());
        self
    }

    /// Returns keys in descending order.
    pub fn descending(mut self) -> Self {
        self.scan = self.scan.descending();
        self
    }

    /// Sets the number of records on a page, from 1 to 10,000. The default is 1,000.
    pub fn limit(mut self, limit: usize) -> Self {
        self.scan = self.scan.limit(limit);
        self
    }

    /// Reads the keys as they were at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Reads the state that the node has applied, which may be stale. By default, the scan is linearizable.
    pub fn eventual(mut self) -> Self {
        self.scan = self.scan.eventual();
        self
    }

    /// Continues after the page with this cursor.
    pub fn cursor(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = Some(cursor.into());
        self
    }

    /// Returns the pages as a stream.
    pub fn pages(self) -> impl Stream<Item = Result<Page, Error>> + Send + 'a {
        stream::try_unfold(Some(self), |scan| async {
            let Some(scan) = scan else { return Ok(None) };
            let page = scan.clone().await?;
            let next = page.cursor.clone().map(|cursor| scan.cursor(cursor));
            Ok(Some((page, next)))
        })
    }

    /// Returns all records at once, in memory.
    ///
    /// # Errors
    ///
    /// Those of a read. The result is never incomplete without an error.
    pub async fn all(self) -> Result<Page, Error> {
        let mut pages = std::pin::pin!(self.pages());
        let mut all = Page {
            records: Vec::new(),
            cursor: None,
            revision: Revision::EMPTY,
        };
        while let Some(page) = pages.try_next().await? {
            all.revision = page.revision;
            all.records.extend(page.records);
        }
        Ok(all)
    }

    /// Returns all records as a stream that holds one page in memory.
    pub fn records(self) -> impl Stream<Item = Result<Record, Error>> + Send + 'a {
        let pages = self.pages();
        pages
            .map_ok(|page| stream::iter(page.records).map(Ok))
            .try_flatten()
    }
}

impl<'a> IntoFuture for Scan<'a> {
    type Output = Result<Page, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let scan = match (self.prefix, self.start, self.end) {
                (Some(prefix), None, _) => self.scan.prefix(prefix),
                (Some(_), Some(_), _) => {
                    let message = "prefix cannot be combined with start or end";
                    return Err(concord_handle::Error::invalid_request(message).into());
                }
                (None, Some(start), Some(end)) => self.scan.between(start, end),
                (None, Some(start), None) => self.scan.from(start),
                (None, None, _) => self.scan,
            };
            let scan = match (self.cursor, self.revision) {
                // A cursor contains its own revision.
                (Some(cursor), _) => scan.cursor(cursor.parse().map_err(concord_handle::Error::from)?),
                (None, Some(revision)) => scan.revision(revision),
                (None, None) => scan,
            };
            let page = scan.await?;
            Ok(Page {
                records: page.records,
                cursor: page.cursor.map(|cursor| cursor.to_string()),
                revision: page.revision,
            })
        }
        .boxed()
    }
}
