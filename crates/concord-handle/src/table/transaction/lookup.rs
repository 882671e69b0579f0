//! Lookups in a transaction: the stored rows of a part of an index, merged with the transaction's own writes.
//!
//! The commit compares each row that was found, and checks that the part has no other row.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::marker::PhantomData;

use concord_core::expr::Arithmetic;
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_core::txn::extension::{IndexRules, Selection};
use concord_core::value::Value;
use concord_core::view::{IndexRequest, LookupKeys};
use concord_query::IndexCursor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::state::{Change, State, within};
use super::{Tx, typed_rows};
use crate::concord::{IndexValue, Lookup, LookupPage, Operation};
use crate::error::{Error, ErrorKind};
use crate::limits::SCAN_PAGE_DEFAULT;
use crate::shape::RowType;
use crate::table::{AnyTable, Id};

/// The revision of a write that has not committed, for an index of revisions. It follows all others.
const UNCOMMITTED: Revision = Revision::new(u64::MAX);

impl Tx {
    /// Reads the ids and values of a table through an index, in its order. A row with several values in the range appears
    /// once for each of them. The commit requires that no other client has changed, deleted or added a row in the part
    /// that was read, also if that part was empty.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let owners = db.table::<String>("seat:");
    /// owners.ensure_index("seat-by-owner", "value").await?;
    /// db.transaction(async |tx| {
    ///     if tx.lookup(&owners, "seat-by-owner").equal("ada").await?.len() < 2 {
    ///         tx.insert(&owners, "12a", &"ada".to_owned())?;
    ///     }
    ///     Ok(())
    /// }).await
    /// # }
    /// ```
    ///
    /// Errors are those of [`Table::lookup`](crate::Table::lookup), and:
    ///
    /// - `forbidden` unless the caller may read the whole table.
    /// - `not_found` also if the index has only keys of other prefixes.
    /// - `unsupported` from the commit until the cluster has machine version 6.
    pub fn lookup<K, T>(
        &self,
        table: &impl AnyTable<Id = K, Row = T>,
        index: impl AsRef<str>,
    ) -> TxLookup<'_, K, T> {
        TxLookup {
            tx: self,
            checked: self.check_store(table.handle()),
            prefix: table.prefix().to_owned(),
            lookup: self.concord.lookup(index),
            limit: usize::MAX,
            row: PhantomData,
        }
    }

    pub(super) async fn look_up(&self, mut search: Search) -> Result<Vec<(Key, Value)>, Error> {
        if search.limit == 0 {
            return Ok(Vec::new());
        }
        self.read_written(&search.keys, Change::is_add).await?;
        let written = within(&self.state.lock().writes, &search.keys).count();
        search.request.limit = search.limit.saturating_add(written).min(SCAN_PAGE_DEFAULT);
        let (rules, mut page) = self.read_entries(&search.request, &search.keys, None).await?;
        let own_rules = self.with_arithmetic(rules.clone(), &search).await?;
        let selection = own_rules.select(&search.request)?;
        let mut request = selection.request().clone();
        let mut page_rules = rules.clone();
        // Only the rules tell which bounds are cut, and those have to be wider.
        if request != search.request {
            (page_rules, page) = self.read_entries(&request, &search.keys, None).await?;
        }
        let mut stored = Stored::default();
        loop {
            if page_rules != rules {
                let message = format!("index `{}` was rebuilt during the lookup", request.name);
                return Err(Error::new(ErrorKind::NotReady, message));
            }
            stored.extend(&selection, page.records);
            {
                let mut state = self.state.lock();
                if page.cursor.is_none() || stored.settled_matches(&selection, &state) >= search.limit {
                    return search.merge(&mut state, &rules, &selection, &stored);
                }
                state.check_reads(stored.read.len())?;
            }
            if stored.bytes > search.bytes_max {
                let message = format!("the lookup finds over {} bytes: narrow it", search.bytes_max);
                return Err(Error::new(ErrorKind::BatchTooLarge, message));
            }
            // A node of the release before also counts the rows of other tables towards a page.
            request.limit = (request.limit * 4).min(SCAN_PAGE_DEFAULT);
            (page_rules, page) = self.read_entries(&request, &search.keys, page.cursor).await?;
        }
    }

    /// Reads one page at the revision of the transaction. It has a record for each entry, even if the entry is cut.
    async fn read_entries(
        &self,
        request: &IndexRequest,
        keys: &KeyRange,
        cursor: Option<IndexCursor>,
    ) -> Result<(IndexRules, LookupPage), Error> {
        let read = |plan, revision: Option<Revision>| {
            let mut request = request.clone();
            request.revision = revision.filter(|_| cursor.is_none());
            self.concord
                .lookup_rows(plan, request, keys.clone(), cursor.clone())
        };
        self.at_revision(read, |(_, page)| page.revision)
            .await
            .map_err(explained)
    }

    /// Lets the node check the times of a lookup, at the revision of the transaction, and checks the rows that this has written.
    async fn check_times(&self, lookup: Lookup<'_>, keys: &KeyRange) -> Result<(), Error> {
        let read = |plan: ReadPlan, revision: Option<Revision>| {
            let first = lookup.clone().plan(plan).keys_only().limit(1);
            revision.into_iter().fold(first, Lookup::revision).timed_page()
        };
        let (_, Some(times)) = self.at_revision(read, |(page, _)| page.revision).await? else {
            return Ok(());
        };
        let state = self.state.lock();
        own_records(&state, keys).try_for_each(|record| times.check(&record))
    }

    /// Completes the rules of an index that calculates.
    async fn with_arithmetic(&self, rules: IndexRules, search: &Search) -> Result<IndexRules, Error> {
        if !rules.has_arithmetic() {
            return Ok(rules);
        }
        let name = &search.request.name;
        let read = || {
            self.concord
                .index_mixes_numbers(name.clone(), search.keys.clone())
        };
        let arithmetic = match self.within_rate(read).await? {
            true => Arithmetic::Mixed,
            false => Arithmetic::SameKind,
        };
        Ok(rules.with_arithmetic(arithmetic))
    }
}

fn explained(error: Error) -> Error {
    if error.kind() != ErrorKind::Unsupported {
        return error;
    }
    let message = format!("cannot use an index in a transaction: {error}");
    error.with_message(message)
}

pub(super) struct Search {
    pub(super) request: IndexRequest,
    pub(super) keys: KeyRange,
    pub(super) limit: usize,
    /// It reads no further page after this many bytes of values.
    pub(super) bytes_max: usize,
}

/// The stored rows that a lookup has read.
#[derive(Default)]
struct Stored {
    rows: BTreeMap<Key, Row>,
    /// The entries that were read, in order: each with its key, and whether its whole value matches.
    read: Vec<(Vec<u8>, Key, bool)>,
    bytes: usize,
}

struct Row {
    record: Record,
    entries: Vec<Vec<u8>>,
    /// The number of its entries that were read.
    read: usize,
}

impl Stored {
    /// Adds a page, which has a record once for each of its entries.
    fn extend(&mut self, selection: &Selection<'_>, page: Vec<Record>) {
        for record in page {
            self.bytes = self.bytes.saturating_add(record.bytes().len());
            let row = self.rows.entry(record.key.clone()).or_insert_with(|| Row {
                entries: selection.entries(&record),
                record,
                read: 0,
            });
            let entry = row.entries.get(row.read).cloned().unwrap_or_default();
            let matches = selection.matches(&entry, &row.record);
            self.read.push((entry, row.record.key.clone(), matches));
            row.read += 1;
        }
    }

    /// Counts the matches that the transaction keeps, and that no unread entry can precede.
    fn settled_matches(&self, selection: &Selection<'_>, state: &State) -> usize {
        let Some((last, ..)) = self.read.last() else {
            return 0;
        };
        let settled = self.read.iter().filter(|(entry, key, matches)| {
            *matches && !state.replaces(key) && !selection.are_tied(last, entry)
        });
        settled.count()
    }
}

impl Search {
    /// Returns the result, and records what the commit has to check. `stored` has the first matches of the store: all of
    /// them, or enough to reach the limit.
    fn merge(
        &self,
        state: &mut State,
        rules: &IndexRules,
        selection: &Selection<'_>,
        stored: &Stored,
    ) -> Result<Vec<(Key, Value)>, Error> {
        let own: Vec<_> = own_records(state, &self.keys)
            .map(|record| (selection.entries(&record), record))
            .collect();
        let kept = stored
            .rows
            .values()
            .filter(|row| !state.replaces(&row.record.key));
        let visible: BTreeMap<&[u8], (&Vec<Vec<u8>>, &Record)> = kept
            .map(|row| (&row.entries, &row.record))
            .chain(own.iter().map(|(entries, record)| (entries, record)))
            .map(|(entries, record)| (record.key.as_bytes(), (entries, record)))
            .collect();
        let entries = visible
            .values()
            .flat_map(|(entries, record)| entries.iter().map(|entry| (entry.as_slice(), *record)));
        let (keys, part) = selection.first(entries, self.limit);
        // The commit counts entries, so it depends on the rows whose entries match but whose whole values do not.
        let mut found = 0;
        for row in stored.rows.values() {
            let count = row.entries.iter().filter(|entry| part.contains(entry)).count();
            if count > 0 {
                state.observe(row.record.key.clone(), Some(row.record.clone()))?;
            }
            found += count as u64;
        }
        state.add_lookup(rules.check(self.keys.clone(), part, found));
        let rows = keys.iter().filter_map(|key| visible.get(key.as_slice()));
        Ok(rows
            .map(|(_, record)| (record.key.clone(), record.value.clone()))
            .collect())
    }
}

/// Returns the rows of a range that the transaction puts, with their metadata as far as it is known.
fn own_records<'a>(state: &'a State, keys: &'a KeyRange) -> impl Iterator<Item = Record> {
    within(&state.writes, keys).filter_map(|(key, write)| {
        let Change::Put(value) = &write.change else {
            return None;
        };
        let before = state.reads.get(key).and_then(Option::as_ref);
        let kept = before.filter(|_| write.lifetime.is_none());
        Some(Record {
            key: key.clone(),
            value: value.clone(),
            create_revision: before.map_or(UNCOMMITTED, |record| record.create_revision),
            mod_revision: UNCOMMITTED,
            version: before.map_or(0, |record| record.version) + 1,
            expires_at: kept.and_then(|record| record.expires_at),
            lease: write.lease().or(kept.and_then(|record| record.lease)),
        })
    })
}

/// A lookup in a transaction, which returns ids and values when awaited: see [`Tx::lookup`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct TxLookup<'a, K, T> {
    tx: &'a Tx,
    /// Whether the table belongs to the store.
    checked: Result<(), Error>,
    prefix: String,
    lookup: Lookup<'a>,
    limit: usize,
    row: PhantomData<fn() -> (K, T)>,
}

/// Passes options on to the lookup.
macro_rules! options {
    ($($name:ident($($argument:ident: $kind:ty)?)),+) => {$(
        #[doc = concat!("See [`Lookup::", stringify!($name), "`].")]
        pub fn $name(mut self, $($argument: $kind)?) -> Self {
            self.lookup = self.lookup.$name($($argument)?);
            self
        }
    )+};
}

impl<K, T> TxLookup<'_, K, T> {
    options!(
        equal(value: impl Into<IndexValue>),
        from(value: impl Into<IndexValue>),
        after(value: impl Into<IndexValue>),
        upto(value: impl Into<IndexValue>),
        before(value: impl Into<IndexValue>),
        within(leading: impl Serialize),
        descending()
    );

    /// Returns at most this many rows. Changes beyond them are no conflict.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }
}

impl<'a, K: Id + 'a, T: DeserializeOwned + 'a> IntoFuture for TxLookup<'a, K, T> {
    type Output = Result<Vec<(K, T)>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        // This part is not generic, so that it is compiled once.
        fn look_up<'t>(
            tx: &'t Tx,
            search: Result<Search, Error>,
            with_times: Option<Lookup<'t>>,
        ) -> Operation<'t, Result<Vec<(Key, Value)>, Error>> {
            Operation::waiting(async move {
                let search = search?;
                let keys = search.keys.clone();
                let rows = tx.look_up(search).await?;
                if let Some(lookup) = with_times {
                    tx.check_times(lookup, &keys).await?;
                }
                Ok(rows)
            })
        }
        let keys = KeyRange::prefix(self.prefix.clone());
        let with_times = self.lookup.has_time().then(|| {
            let lookup = self.lookup.clone();
            lookup.of_rows(LookupKeys::Range(keys.clone()), RowType::read_by::<T>())
        });
        let request = self.checked.and_then(|()| self.lookup.request_of_rows());
        let search = request.map(|request| Search {
            request,
            keys,
            limit: self.limit,
            bytes_max: usize::MAX,
        });
        typed_rows(self.prefix, look_up(self.tx, search, with_times))
    }
}

#[cfg(test)]
mod tests;
