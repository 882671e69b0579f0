//! Typed results of scans, queries and lookups.

use std::fmt::{self, Write as _};
use std::future::{IntoFuture, ready};
use std::marker::PhantomData;

use concord_core::key::Key;
use concord_core::record::Record;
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
    read: R,
    limit: Option<usize>,
    set_page: fn(R, usize) -> R,
    records: fn(R) -> BoxStream<'a, Result<Record, Error>>,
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

    /// Returns a stream of the rows, which holds one page in memory. It continues after the error of a record that does
    /// not fit `T`.
    pub fn stream(self) -> impl Stream<Item = Result<Row<T>, Error>> + Send + use<'a, T, R> {
        let (prefix, limit) = (self.prefix, self.limit.unwrap_or(usize::MAX));
        let read = match limit {
            1..SCAN_PAGE_DEFAULT => (self.set_page)(self.read, limit),
            _ => self.read,
        };
        (self.records)(read)
            .try_filter(move |record| ready(record.key.as_bytes().starts_with(prefix.as_bytes())))
            .take(limit)
            .map(move |record| Row::read(prefix, &record?))
    }
}

/// Returns the key of a row. For most ids it allocates once.
pub(super) fn key(prefix: &str, id: impl fmt::Display) -> String {
    let mut key = String::with_capacity(prefix.len() + USUAL_ID_BYTES);
    key.push_str(prefix);
    write!(key, "{id}").expect("only its output can make `Display` fail");
    key
}

impl<T: DeserializeOwned> Row<T> {
    /// Reads the entry of a key that starts with `prefix`, without a copy of its key or value.
    pub(super) fn of_entry(prefix: &str, mut key: String, entry: &Entry) -> Result<Self, Error> {
        let value = match entry.read() {
            Ok(value) => value,
            Err(error) => return Err(error.of_key(&Key::new(key)?).into()),
        };
        key.drain(..prefix.len());
        Ok(Self {
            id: key,
            value,
            create_revision: entry.create_revision(),
            mod_revision: entry.mod_revision(),
            version: entry.version(),
            expires_at: entry.expires_at(),
            lease: entry.lease(),
        })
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
        Operation::waiting(self.stream().try_collect())
    }
}

impl<T, R: fmt::Debug> fmt::Debug for Rows<'_, T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rows").field(&self.read).finish()
    }
}
