//! Typed results of scans, queries and lookups.

use std::fmt::{self, Write as _};
use std::future::{IntoFuture, ready};
use std::marker::PhantomData;

use concord_core::key::Key;
use concord_core::record::{Record, RecordRef};
use futures::stream::{BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;

use super::Row;
use crate::answer::Entry;
use crate::concord::{IndexValue, Lookup, Operation, Query, Scan};
use crate::error::Error;
use crate::limits::SCAN_PAGE_DEFAULT;

/// Enough for a UUID.
const USUAL_ID_BYTES: usize = 36;

/// A read of many rows, all at one revision. `R` is the read of the handle that finds them.
///
/// When awaited, it returns all rows, or the error of the first record that does not fit `T`. They are all in memory at
/// once, so use [`Rows::limit`] or [`Rows::stream`] for a large table.
#[must_use = "nothing happens until it is awaited"]
pub struct Rows<'a, T, R> {
    pub(super) prefix: &'a str,
    pub(super) read: R,
    pub(super) limit: Option<usize>,
    set_page: fn(R, usize) -> R,
    records: fn(R) -> BoxStream<'a, Result<Record, Error>>,
    /// Returns the read if it is a scan, whose rows an embedded node can read in place.
    pub(super) as_scan: for<'r> fn(&'r R) -> Option<&'r Scan<'a>>,
    row: PhantomData<fn() -> T>,
}

impl<'a, T: DeserializeOwned, R> Rows<'a, T, R> {
    pub(super) fn new(
        prefix: &'a str,
        read: R,
        set_page: fn(R, usize) -> R,
        records: fn(R) -> BoxStream<'a, Result<Record, Error>>,
    ) -> Self {
        Self {
            prefix,
            read,
            limit: None,
            set_page,
            records,
            as_scan: |_| None,
            row: PhantomData,
        }
    }

    /// Returns at most this many rows in total.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Sets other options of the read: `.with(|scan| scan.revision(earlier))`.
    pub fn with(mut self, options: impl FnOnce(R) -> R) -> Self {
        self.read = options(self.read);
        self
    }

    pub(super) fn into_read(self) -> (R, Option<usize>) {
        (self.read, self.limit)
    }

    /// Returns the read for all pages. Only a small total shortens them, because a limit keeps sorted pages from growing.
    pub(super) fn into_paged_read(self) -> R {
        match self.limit {
            Some(limit @ ..SCAN_PAGE_DEFAULT) => (self.set_page)(self.read, limit.max(1)),
            Some(_) | None => self.read,
        }
    }

    /// Returns a stream of the rows, which holds one page in memory. It continues after the error of a record that does
    /// not fit `T`.
    pub fn stream(self) -> impl Stream<Item = Result<Row<T>, Error>> + Send + use<'a, T, R> {
        let (prefix, limit) = (self.prefix, self.limit.unwrap_or(usize::MAX));
        let records = self.records;
        records(self.into_paged_read())
            .try_filter(move |record| ready(record.key.as_bytes().starts_with(prefix.as_bytes())))
            .take(limit)
            .map(move |record| Row::read(prefix, &record?))
    }
}

impl<'a, T: DeserializeOwned + Send + 'a, R: 'a> Rows<'a, T, R> {
    /// Returns all rows, each converted by `convert`.
    pub(super) fn all<U: Send + 'a>(
        self,
        convert: impl Fn(Row<T>) -> Result<U, Error> + Copy + Send + 'a,
    ) -> Operation<'a, Result<Vec<U>, Error>> {
        #[cfg(feature = "embedded")]
        let (prefix, limit) = (self.prefix, self.limit.unwrap_or(usize::MAX));
        #[cfg(feature = "embedded")]
        let scan = (self.as_scan)(&self.read).filter(|_| limit > 0).cloned();
        let pages = self.stream().map(move |row| convert(row?));
        Operation::waiting(async move {
            #[cfg(feature = "embedded")]
            if let Some(scan) = scan
                && let reading = scan.convert_in_place(prefix, limit, move |record| {
                    convert(Row::of_view(prefix, record)?)
                })
                && let Some(rows) = reading.await
            {
                return rows;
            }
            pages.try_collect().await
        })
    }
}

/// Returns the error for a record that does not fit its table.
#[cold]
pub(super) fn unreadable(record: &Record, error: concord_value::UnfitValue) -> Error {
    // No stored document is empty.
    if record.value.bytes().is_empty() && record.value.format() == concord_core::value::ValueFormat::Document
    {
        return Error::invalid_request("a read with `keys_only` gives no rows: use it on `Concord::scan`");
    }
    error.into()
}

/// Returns the key of a row. For most ids it allocates once.
pub(super) fn key(prefix: &str, id: impl fmt::Display) -> String {
    let mut key = String::with_capacity(prefix.len() + USUAL_ID_BYTES);
    key.push_str(prefix);
    write!(key, "{id}").expect("only its output can make `Display` fail");
    key
}

impl<T: DeserializeOwned> Row<T> {
    /// Reads a record whose key starts with `prefix`. Only text, a compressed value and an error need a copy of it.
    #[cfg(feature = "embedded")]
    #[inline]
    pub(super) fn of_view(prefix: &str, record: RecordRef<'_>) -> Result<Self, Error> {
        if let Some(Ok(id)) = record.key().get(prefix.len()..).map(str::from_utf8)
            && let Some(row) = Self::of_document(id.to_owned(), record)
        {
            return Ok(row);
        }
        Self::read(prefix, &record.to_record()?)
    }

    /// Reads a record in place, if it is an uncompressed document that fits `T`.
    #[inline]
    pub(super) fn of_document(id: String, record: RecordRef<'_>) -> Option<Self> {
        let stored = record.stored();
        if stored.format() != concord_core::value::ValueFormat::Document || stored.is_packed() {
            return None;
        }
        Some(Self {
            id,
            value: concord_value::read_stored(stored.format(), stored.bytes()).ok()?,
            create_revision: record.create_revision(),
            mod_revision: record.mod_revision(),
            version: record.version(),
            expires_at: record.expires_at(),
            lease: record.lease(),
        })
    }

    /// Reads the entry of a key that starts with `prefix`, without a copy of its key or value.
    ///
    /// It returns the result of [`Table::get`](super::Table::get), so that the row is built where the caller receives it.
    #[inline]
    pub(super) fn of_entry(prefix: &str, mut key: String, entry: &Entry) -> Result<Option<Self>, Error> {
        match entry.read() {
            Ok(value) => {
                key.drain(..prefix.len());
                Ok(Some(Self {
                    id: key,
                    value,
                    create_revision: entry.create_revision(),
                    mod_revision: entry.mod_revision(),
                    version: entry.version(),
                    expires_at: entry.expires_at(),
                    lease: entry.lease(),
                }))
            }
            Err(error) => Err(error.of_key(&Key::new(key)?).into()),
        }
    }
}

/// Passes options on to the read.
macro_rules! options {
    ($rows:ident $($id:ident)?, $read:ident: $($name:ident($($argument:ident: $kind:ty),*)),+) => {
        impl<'a, $($id: Id,)? T: DeserializeOwned> $rows<'a, $($id,)? T, $read<'a>> {$(
            #[doc = concat!("See [`", stringify!($read), "::", stringify!($name), "`].")]
            pub fn $name(self, $($argument: $kind),*) -> Self {
                self.with(|read| read.$name($($argument),*))
            }
        )+}
    };
}

macro_rules! all_options {
    ($($rows:ident)+) => {
        options!($($rows)+, Scan: descending());
        options!($($rows)+, Query: filter(expression: &str), bind(name: &str, value: impl serde::Serialize),
            order_by(extractor: &str), descending());
        options!($($rows)+, Lookup: within(leading: impl serde::Serialize),
            equal(value: impl Into<IndexValue>), from(value: impl Into<IndexValue>),
            after(value: impl Into<IndexValue>), upto(value: impl Into<IndexValue>),
            before(value: impl Into<IndexValue>), descending());
    };
}
all_options!(Rows);
pub(super) use {all_options, options};

impl<'a, T: DeserializeOwned + Send + 'a, R: 'a> IntoFuture for Rows<'a, T, R> {
    type Output = Result<Vec<Row<T>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.all(Ok)
    }
}

impl<T, R: fmt::Debug> fmt::Debug for Rows<'_, T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rows").field(&self.read).finish()
    }
}
