//! Walks through two sets of records in the order of their keys, for `diff` and for `import`.
//!
//! ```text
//!   cluster ── pages of a scan ──────────────────┐
//!   file ── records in any order ──▶ [`Sorter`] ─┴─▶ [`Pairs`]: each key once, with its record on either side
//! ```
//!
//! Memory is bounded: one page of each cluster, and one run of each file.

mod sort;

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use concord_core::value::ValueFormat;
use concord_core::wire_structs;
use concord_http::json::PutRecord;
use concord_kv::lease::LeaseId;
use concord_kv::read::{Page, Scan};
use concord_kv::{Error, Record, Value};
use concord_remote::api::ValueBody;
use futures::stream::LocalBoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};

pub(super) use self::sort::Sorter;
use super::lines::{Lines, Records, Selection, lacks_room_for_pages};
use crate::args::{InputArgs, InputFormat};
use crate::error::CliError;

/// What is compared of a record.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) value: Value,
    /// Whether it has a TTL of its own. The remaining time changes by itself, so it is not compared.
    pub(super) expires: bool,
    pub(super) lease: Option<u64>,
    /// The revision of the last write to the key in the cluster, or 0. Only an import needs this field and the next two.
    pub(super) revision: u64,
    /// The TTL of a record of a file, when it was read.
    pub(super) ttl: Option<Duration>,
    /// The `expires_at` of a record of a file.
    pub(super) expires_at_ms: Option<u64>,
}

wire_structs! {
    Entry { key, value, expires, lease, revision, ttl, expires_at_ms }
}

/// Records in the order of their keys.
pub(super) type Entries<'a> = LocalBoxStream<'a, Result<Entry, CliError>>;

impl Entry {
    /// Returns whether two records have the same content.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        (self.expires, self.lease) == (other.expires, other.lease) && is_same_value(&self.value, &other.value)
    }
}

/// Returns whether two values have the same content. JSON cannot tell all documents apart, and a document must be equal to its export.
pub(super) fn is_same_value(one: &Value, other: &Value) -> bool {
    if one == other {
        return true;
    }
    let json = |value| serde_json::to_vec(&ValueBody::new(value)).ok();
    let is_document = |value: &Value| value.format() == ValueFormat::Document;
    is_document(one) && is_document(other) && json(one).is_some_and(|own| Some(own) == json(other))
}

impl From<PutRecord> for Entry {
    fn from(record: PutRecord) -> Self {
        Self {
            key: record.key.into(),
            value: record.value,
            expires: record.ttl.is_some(),
            lease: record.lease.map(LeaseId::get),
            revision: 0,
            ttl: record.ttl,
            expires_at_ms: None,
        }
    }
}

/// Limits the pages of a scan for an input. A node has no option for the bytes of a page, so with little memory whole files
/// come one by one. That would be too slow for records, which can be millions.
pub(super) fn paged_for<'a>(scan: Scan<'a>, input: &InputArgs) -> Scan<'a> {
    if input.format == Some(InputFormat::File) && lacks_room_for_pages() {
        scan.limit(1)
    } else {
        scan
    }
}

/// Returns the records of a scan of `selection.from`, with their new prefix.
pub(super) fn of_scan<'a>(
    pages: impl Stream<Item = Result<Page, Error>> + 'a,
    selection: Selection,
) -> Entries<'a> {
    let entry = move |record: Record| Entry {
        key: selection.of_key(record.key.as_bytes()).unwrap_or_default().into(),
        expires: record.expires_at.is_some() && record.lease.is_none(),
        lease: record.lease.map(LeaseId::get),
        value: record.value,
        revision: record.mod_revision.get(),
        ttl: None,
        expires_at_ms: None,
    };
    let records = pages.map_ok(|page| stream::iter(page.records).map(Ok::<_, Error>));
    records.try_flatten().map_ok(entry).err_into().boxed_local()
}

/// Reads the selected records of a file, and lets `check` reject each. Also returns how the file is incomplete.
pub(super) fn of_file(
    mut records: Records,
    lines: &mut Lines,
    check: impl Fn(&PutRecord) -> Result<(), Error>,
) -> Result<(Sorter, Option<String>), CliError> {
    let mut sorter = Sorter::default();
    while lines.read(&mut records)? {
        for record in lines.parsed() {
            let record = record?;
            check(&record).map_err(|error| lines.about(0, error))?;
            sorter.add(record.into())?;
        }
        lines.remove(lines.count());
    }
    Ok((sorter, records.gap()))
}

/// The records of one key.
#[derive(Debug)]
pub(super) enum Pair {
    Old(Entry),
    New(Entry),
    Both(Entry, Entry),
}

/// Joins two sets of records by their keys.
pub(super) struct Pairs<'a> {
    old: Entries<'a>,
    new: Entries<'a>,
    /// The records that were read, and are not yet part of a pair.
    heads: (Option<Entry>, Option<Entry>),
    has_keys: bool,
}

impl<'a> Pairs<'a> {
    pub(super) fn new(old: Entries<'a>, new: Entries<'a>) -> Self {
        Self {
            old: old.fuse().boxed_local(),
            new: new.fuse().boxed_local(),
            heads: (None, None),
            has_keys: false,
        }
    }

    /// Returns whether either side has had a record so far.
    pub(super) const fn has_keys(&self) -> bool {
        self.has_keys
    }

    /// Returns the pair with the next key.
    pub(super) async fn take(&mut self) -> Result<Option<Pair>, CliError> {
        if self.heads.0.is_none() {
            self.heads.0 = self.old.try_next().await?;
        }
        if self.heads.1.is_none() {
            self.heads.1 = self.new.try_next().await?;
        }
        let (old, new) = &mut self.heads;
        self.has_keys |= old.is_some() || new.is_some();
        let order = match (&*old, &*new) {
            (Some(old), Some(new)) => old.key.cmp(&new.key),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        Ok(match order {
            Ordering::Less => old.take().map(Pair::Old),
            Ordering::Greater => new.take().map(Pair::New),
            Ordering::Equal => old.take().zip(new.take()).map(|(old, new)| Pair::Both(old, new)),
        })
    }
}
