//! Secondary indexes: create, inspect and read them.

use std::future::IntoFuture;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::command::Command;
use concord_core::expr::Literal;
use concord_core::ids::Revision;
use concord_core::index::{IndexDefinition, IndexField, IndexName, IndexStatus, UniqueAmong, tuple};
use concord_core::options::ReadConsistency;
use concord_core::record::Record;
use concord_core::reply::Reply;
use concord_core::tenant_rows::TenantRows;
use concord_core::view::{Direction, IndexRequest, LookupKeys};
use concord_query::{IndexCursor, extractor};
use futures::Stream;
use futures::stream::{self, TryStreamExt as _};
use serde::Serialize;

use super::index_value::Content;
use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::table_lookup::{PageRequest, TimedPage};
use super::write::{Write, WriteKind};
use super::{Concord, IndexValue, by_backend, call};
use crate::answer::Answer;
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::shape::RowType;
use concord_core::options::ReadPlan;

/// # Indexes
impl Concord {
    /// Creates an index over a path into documents (`$.email`, `$.tags[*]`) or an expression (`value.first +
    /// value.last`). From machine version 6 on, `lower($.email)` ignores the case of letters, and `($.org, $.name)` is
    /// an index of several fields.
    ///
    /// From then on every write updates the index. Concord adds the existing records in the background:
    /// [`Concord::index`] returns the progress.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// db.create_index("user-by-mail", "$.email").prefix("user:").unique().await?;
    /// let found = db.lookup("user-by-mail").equal("ada@example.org").await?;
    /// assert!(found.records.len() <= 1);
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `already_exists`; `invalid_request` if the name, extractor or prefix is invalid, with the position of the
    /// error in `offset`, or if the maximum number of indexes is reached; `unsupported` if the machine
    /// version is too old; `forbidden`; otherwise those of [`Concord::put`].
    pub fn create_index(&self, name: impl AsRef<str>, extractor: &str) -> Write<'_, CreateIndex> {
        self.draft(CreateIndex {
            name: name_of(name),
            fields: fields_of(extractor),
            prefix: Bytes::new(),
            tenants: None,
            unique: false,
            fill: true,
            reads_json: false,
        })
    }

    /// Deletes an index.
    ///
    /// # Errors
    ///
    /// `not_found` if no index has this name; `forbidden`; otherwise those of [`Concord::put`].
    pub fn drop_index(&self, name: impl AsRef<str>) -> Write<'_, DropIndex> {
        // The server of an embedded node has the same state, and its callers may lack the right to drop.
        if by_backend!(self, local => !local.caller().is_restricted(), _ => true) {
            self.guard_index(name.as_ref(), super::index_guard::Guard::default());
        }
        self.draft(DropIndex { name: name_of(name) })
    }

    /// Clears an index and builds it again, on all nodes. Lookups fail until the index is complete.
    ///
    /// From machine version 11 on, a unique index that is ready stays as it is, because it would accept duplicates meanwhile.
    ///
    /// # Errors
    ///
    /// `invalid_request` if such an index has the rules of an earlier version: create one with another name, and then drop
    /// it. Otherwise those of [`Concord::drop_index`].
    pub fn reindex(&self, name: impl AsRef<str>) -> Write<'_, Reindex> {
        self.draft(Reindex { name: name_of(name) })
    }

    /// Returns all indexes with their progress, in the order of their names. Errors and consistency are those of
    /// [`Concord::get`], with `forbidden` if the caller has no permission.
    pub fn indexes(&self) -> ListIndexes<'_> {
        ListIndexes {
            concord: self,
            plan: self.read_plan(),
        }
    }

    /// Returns an index with its progress. Consistency is that of [`Concord::get`].
    ///
    /// # Errors
    ///
    /// `not_found` if no index has this name; `forbidden`; otherwise those of [`Concord::get`].
    pub fn index(&self, name: impl AsRef<str>) -> GetIndex<'_> {
        GetIndex {
            concord: self,
            name: name_of(name),
            plan: self.read_plan(),
        }
    }

    /// Reads one page of records through an index, in the order of their indexed values: all records, unless options
    /// limit the range. A record with several values in the range appears once for each value.
    ///
    /// # Errors
    ///
    /// `not_found` if the index does not exist; `not_ready` while it is being built; `unique_violation` if building
    /// it failed because of duplicate values; `quota_exceeded` if it failed at the limit of the store;
    /// `invalid_request` if the limit is out of range, the cursor belongs to another lookup, or a value is invalid,
    /// has more fields than the index, or is a [`Time`](crate::table::Time) for a field in which a record has a time as text;
    /// `batch_too_large` if too many changes have happened since the requested revision,
    /// or the index failed at a large record; otherwise those of [`Concord::get`].
    ///
    /// # Consistency
    ///
    /// That of [`Concord::scan`]: every page shows the revision of the first one.
    pub fn lookup(&self, name: impl AsRef<str>) -> Lookup<'_> {
        let request = name_of(name).map(|name| IndexRequest {
            limit: limits::SCAN_PAGE_DEFAULT,
            ..IndexRequest::range(name, Bound::Unbounded, Bound::Unbounded)
        });
        Lookup {
            concord: self,
            request,
            leading: None,
            equal: None,
            contents: Contents::default(),
            row: None,
            keys_only: false,
            cursor: None,
            plan: self.read_plan(),
        }
    }
}

fn name_of(name: impl AsRef<str>) -> Result<IndexName, Error> {
    IndexName::new(name.as_ref()).map_err(Error::from)
}

fn fields_of(text: &str) -> Result<Vec<IndexField>, Error> {
    extractor::parse_fields(text).map_err(|error| {
        let message = format!("invalid extractor:\n{}", error.explain(text));
        let offset = u64::try_from(error.offset()).unwrap_or(u64::MAX);
        Error::invalid_request(message).with("offset", offset)
    })
}

/// The options of [`Concord::create_index`].
#[derive(Debug)]
pub struct CreateIndex {
    name: Result<IndexName, Error>,
    fields: Result<Vec<IndexField>, Error>,
    prefix: Bytes,
    /// In place of the prefix.
    pub(super) tenants: Option<(TenantRows, UniqueAmong)>,
    unique: bool,
    fill: bool,
    reads_json: bool,
}

impl Write<'_, CreateIndex> {
    /// Indexes only keys with this prefix.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.kind.prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Rejects writes that would give two records the same indexed value, with `unique_violation`.
    pub fn unique(mut self) -> Self {
        self.kind.unique = true;
        self
    }

    /// Also reads text values as JSON, as clients of etcd write it. Text that is not JSON is not indexed, and JSON of
    /// 2 MiB or more is rejected. In an expression, `value` becomes `json`. Queries find such records by the variable `json`, as in
    /// `json.email == email`. Fails with `unsupported` until the cluster has machine version 4.
    pub fn json(mut self) -> Self {
        self.kind.reads_json = true;
        self
    }

    /// Indexes only records that are written from now on, not the existing ones.
    pub fn without_existing(mut self) -> Self {
        self.kind.fill = false;
        self
    }
}

impl WriteKind for CreateIndex {
    type Answer = Revision;

    fn command(self) -> Result<Command, Error> {
        let definition = IndexDefinition::of_fields(self.name?, self.prefix, self.fields?, self.unique)?;
        let definition = match self.tenants {
            Some((rows, among)) => definition.of_tenants(rows, among),
            None => definition,
        };
        Ok(Command::CreateIndex {
            definition: Arc::new(if self.reads_json {
                definition.reading_json()
            } else {
                definition
            }),
            fill: self.fill,
        })
    }

    fn answer(reply: Reply) -> Option<Revision> {
        index_changed(&reply)
    }
}

/// The options of [`Concord::drop_index`].
#[derive(Debug)]
pub struct DropIndex {
    name: Result<IndexName, Error>,
}

impl WriteKind for DropIndex {
    type Answer = Revision;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::DropIndex { name: self.name? })
    }

    fn answer(reply: Reply) -> Option<Revision> {
        index_changed(&reply)
    }
}

/// The options of [`Concord::reindex`].
#[derive(Debug)]
pub struct Reindex {
    name: Result<IndexName, Error>,
}

impl WriteKind for Reindex {
    type Answer = Revision;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::Reindex { name: self.name? })
    }

    fn answer(reply: Reply) -> Option<Revision> {
        index_changed(&reply)
    }
}

fn index_changed(reply: &Reply) -> Option<Revision> {
    let Reply::IndexChanged { revision } = reply else {
        return None;
    };
    Some(*revision)
}

/// A list of all indexes, which runs when awaited: see [`Concord::indexes`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct ListIndexes<'a> {
    concord: &'a Concord,
    plan: ReadPlan,
}

impl ListIndexes<'_> {
    read_options!(plan);
    takes_plan!();
}

impl<'a> IntoFuture for ListIndexes<'a> {
    type Output = Result<Answer<Vec<IndexStatus>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        statuses(self.concord, self.plan, None)
    }
}

/// A read of an index's status, which runs when awaited: see [`Concord::index`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct GetIndex<'a> {
    concord: &'a Concord,
    name: Result<IndexName, Error>,
    plan: ReadPlan,
}

impl GetIndex<'_> {
    read_options!(plan);
    takes_plan!();
}

impl<'a> IntoFuture for GetIndex<'a> {
    type Output = Result<Answer<IndexStatus>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let found = call::checked(self.name, |name| statuses(self.concord, self.plan, Some(name)));
        found.and_then(|found| Operation::ready(found.and_then(only_status)))
    }
}

/// Reads one index, or all. A server of release 0.12.0 has only the older call, and no index that needs the newer one.
fn statuses(
    concord: &Concord,
    plan: ReadPlan,
    name: Option<IndexName>,
) -> Operation<'_, Result<Answer<Vec<IndexStatus>>, Error>> {
    call::index_statuses(concord, plan, name.clone()).and_then(move |found| match found {
        Err(error) if error.kind() == ErrorKind::Unsupported => call::indexes(concord, plan, name),
        found => Operation::ready(found),
    })
}

/// Returns the status in the answer for one name. A missing index is an error of the call, and no empty list.
fn only_status(mut found: Answer<Vec<IndexStatus>>) -> Result<Answer<IndexStatus>, Error> {
    let none = || Error::new(ErrorKind::Unsupported, "the server has returned no index");
    let status = found.data.pop().ok_or_else(none)?;
    Ok(Answer::new(status, found.revision, found.now))
}

/// A lookup, which returns its first page when awaited, or becomes a stream: see [`Concord::lookup`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Lookup<'a> {
    concord: &'a Concord,
    request: Result<IndexRequest, Error>,
    leading: Option<Literal>,
    /// The values of the fields after `leading`.
    equal: Option<Literal>,
    contents: Contents,
    /// The type of the rows, if it is the lookup of a table.
    row: Option<RowType>,
    keys_only: bool,
    cursor: Option<IndexCursor>,
    plan: ReadPlan,
}

/// One page of a lookup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LookupPage {
    /// The records, in the order of their indexed values. With [`Lookup::keys_only`] the values of the records are
    /// empty.
    pub records: Vec<Record>,
    /// The position after this page, or `None` after the last page. A page can be short without being the last one.
    pub cursor: Option<IndexCursor>,
    /// The revision of the lookup, which is the same on all pages.
    pub revision: Revision,
    /// The time of the cluster's clock when the page was read.
    pub now: concord_core::Timestamp,
}

impl<'a> Lookup<'a> {
    read_options!(plan);
    takes_plan!();

    /// Returns only records with this value in the first field of the index, or with this tuple in its leading fields.
    /// [`Lookup::equal`] and the bounds then apply to the next field.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord, now: u64) -> Result<(), concord_kv::Error> {
    /// #[derive(serde::Serialize)]
    /// enum State { Queued }
    ///
    /// db.ensure_index("due", "($.state, $.due)").await?;
    /// let due = db.lookup("due").within(State::Queued).before(now).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The value is converted by [`IndexValue::of`]. Another call adds further fields.
    pub fn within(mut self, leading: impl Serialize) -> Self {
        let leading = IndexValue::of(leading);
        self.contents.leading = self.contents.leading.followed_by(leading.content());
        let fields = self.leading.take().map(IndexValue::from).into_iter();
        match fields.chain([leading]).collect::<IndexValue>().literal() {
            Ok(leading) => self.leading = Some(leading),
            Err(invalid) => self.request = Err(invalid),
        }
        self
    }

    /// Makes it the lookup of a table with these keys and this type. The node returns only those keys.
    pub(crate) fn of_rows(mut self, keys: LookupKeys, row: RowType) -> Self {
        self.row = Some(row);
        self.with(|request| request.keys = keys)
    }

    /// Returns the request with all options so far, for the rows of a table.
    pub(crate) fn request_of_rows(&self) -> Result<IndexRequest, Error> {
        self.check_values()?;
        Ok(narrowed(
            self.request.clone()?,
            self.leading.clone(),
            self.equal.clone(),
        ))
    }

    /// Returns whether one of the values is a `Time`.
    pub(crate) const fn has_time(&self) -> bool {
        self.contents.all().has_time()
    }

    fn check_values(&self) -> Result<(), Error> {
        let values = self.contents.all();
        if values.has_bytes {
            return Err(Error::invalid_request(
                "a row holds no bytes: store the field as text, such as a UUID or base64, and look that text up",
            ));
        }
        match &self.request {
            Ok(request) => self.concord.check_times(request.name.as_str(), values),
            Err(invalid) => Err(invalid.clone()),
        }
    }

    /// Returns only records with this value, in the order of their keys. In an index of several fields, it is that of the
    /// first field, or a tuple for the leading ones. For an enum or a UUID, use [`IndexValue::of`].
    ///
    /// A further `equal` or a bound then applies to the next field: `.equal(show).before(price)`. The lookup fails with
    /// `invalid_request` if the index has no such field, or if a bound precedes `equal`.
    pub fn equal(mut self, value: impl Into<IndexValue>) -> Self {
        let value = value.into();
        self.contents.equal = self.contents.equal.followed_by(value.content());
        self.request = self.request.and_then(|request| {
            if (&request.from, &request.to) != (&Bound::Unbounded, &Bound::Unbounded) {
                return Err(Error::invalid_request(
                    "`equal` cannot follow a bound: give the values of the leading fields first",
                ));
            }
            self.equal = joined(self.equal.take(), Some(value.literal()?));
            Ok(request)
        });
        self
    }

    /// Returns only values from this one (inclusive) on.
    pub fn from(self, value: impl Into<IndexValue>) -> Self {
        self.bounded(value, |request, value| request.from = Bound::Included(value))
    }

    /// Returns only values after this one.
    pub fn after(self, value: impl Into<IndexValue>) -> Self {
        self.bounded(value, |request, value| request.from = Bound::Excluded(value))
    }

    /// Returns only values up to this one (inclusive).
    pub fn upto(self, value: impl Into<IndexValue>) -> Self {
        self.bounded(value, |request, value| request.to = Bound::Included(value))
    }

    /// Returns only values before this one.
    pub fn before(self, value: impl Into<IndexValue>) -> Self {
        self.bounded(value, |request, value| request.to = Bound::Excluded(value))
    }

    fn bounded(mut self, value: impl Into<IndexValue>, set: impl FnOnce(&mut IndexRequest, Literal)) -> Self {
        let value = value.into();
        self.contents.bounds = self.contents.bounds.merged(value.content());
        self.request = self.request.and_then(|mut request| {
            set(&mut request, value.literal()?);
            Ok(request)
        });
        self
    }

    fn with(mut self, set: impl FnOnce(&mut IndexRequest)) -> Self {
        if let Ok(request) = &mut self.request {
            set(request);
        }
        self
    }

    /// Returns the greatest value first, and for equal values the greatest key.
    pub fn descending(self) -> Self {
        self.with(|request| request.direction = Direction::Descending)
    }

    /// Sets the maximum number of records on a page: 1,000 by default, 10,000 at most. [`Lookup::first`] limits
    /// the total.
    pub fn limit(self, limit: usize) -> Self {
        self.with(|request| request.limit = limit)
    }

    /// Returns records without their values.
    pub fn keys_only(mut self) -> Self {
        self.keys_only = true;
        self
    }

    /// Reads the state at this revision.
    pub fn revision(self, revision: Revision) -> Self {
        self.with(|request| request.revision = Some(revision))
    }

    /// Continues after an earlier page of the same lookup, at its revision.
    pub fn cursor(mut self, cursor: IndexCursor) -> Self {
        self.cursor = Some(cursor);
        self
    }

    /// Returns the same lookup, continued after `cursor`, which contains the revision.
    fn behind(self, cursor: IndexCursor) -> Self {
        self.with(|request| request.revision = None).cursor(cursor)
    }

    /// Returns a stream of all pages. It reads each page on demand.
    pub fn pages(self) -> impl Stream<Item = Result<LookupPage, Error>> + Send + 'a {
        stream::try_unfold(Some(self), |lookup| async move {
            let Some(lookup) = lookup else { return Ok(None) };
            let page = lookup.clone().await?;
            let next = page.cursor.clone().map(|cursor| lookup.behind(cursor));
            Ok(Some((page, next)))
        })
    }

    fn into_page_request(self) -> Result<PageRequest, Error> {
        if self.row.is_some() {
            self.check_values()?;
        }
        Ok(PageRequest {
            request: narrowed(self.request?, self.leading, self.equal),
            times: self.contents.all().times(),
            row: self.row,
            cursor: self.cursor,
            keys_only: self.keys_only,
        })
    }

    /// Returns one page of a table's lookup, with the means to check a row for a time in text.
    pub(crate) fn timed_page(self) -> Operation<'a, Result<TimedPage, Error>> {
        let concord = self.concord;
        let plan = self.plan;
        call::checked(self.into_page_request(), |page| page.send_timed(concord, plan))
    }

    /// Like [`Lookup::pages`], with a [`Lookup::timed_page`] for each.
    pub(crate) fn timed_pages(self) -> impl Stream<Item = Result<TimedPage, Error>> + Send + 'a {
        stream::try_unfold(Some(self), |lookup| async move {
            let Some(lookup) = lookup else { return Ok(None) };
            let (page, times) = lookup.clone().timed_page().await?;
            let next = page.cursor.clone().map(|cursor| lookup.behind(cursor));
            Ok(Some(((page, times), next)))
        })
    }

    /// Returns all records on one page without a cursor. They are all in memory at once.
    ///
    /// # Errors
    ///
    /// Those of a single page; `compacted` if the revision was compacted before the last page was read.
    pub async fn all(self) -> Result<LookupPage, Error> {
        self.first(usize::MAX).await
    }

    /// Returns the first `count` records on one page without a cursor, however many requests that takes.
    ///
    /// # Errors
    ///
    /// Those of [`Self::all`].
    pub async fn first(self, count: usize) -> Result<LookupPage, Error> {
        let lookup = self.with(|request| request.limit = request.limit.min(count.max(1)));
        let mut all = lookup.clone().await?;
        while let Some(cursor) = all.cursor.take().filter(|_| all.records.len() < count) {
            let page = lookup.clone().behind(cursor).await?;
            all.records.extend(page.records);
            all.cursor = page.cursor;
        }
        all.records.truncate(count);
        Ok(all)
    }

    /// Returns a stream of all records. It reads each page when its first record is needed.
    pub fn records(self) -> impl Stream<Item = Result<Record, Error>> + Send + 'a {
        self.pages()
            .map_ok(|page| stream::iter(page.records.into_iter().map(Ok)))
            .try_flatten()
    }
}

impl<'a> IntoFuture for Lookup<'a> {
    type Output = Result<LookupPage, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let concord = self.concord;
        let plan = self.plan;
        call::checked(self.into_page_request(), |page| page.send(concord, plan))
    }
}

/// What the values of a lookup contain, in the order of their fields.
#[derive(Clone, Copy, Debug, Default)]
struct Contents {
    leading: Content,
    equal: Content,
    bounds: Content,
}

impl Contents {
    const fn all(self) -> Content {
        self.leading.followed_by(self.equal).followed_by(self.bounds)
    }
}

/// Returns the fields of both values. A single one stays as it is.
fn joined(first: Option<Literal>, second: Option<Literal>) -> Option<Literal> {
    match (first, second) {
        (Some(first), Some(second)) => Some(tuple(&[first, second])),
        (first, second) => first.or(second),
    }
}

/// Puts the values of the leading fields before the bounds of a request.
fn narrowed(request: IndexRequest, leading: Option<Literal>, equal: Option<Literal>) -> IndexRequest {
    match joined(leading, equal) {
        Some(fields) => request.within(&fields),
        None => request,
    }
}

concord_core::wire_structs! {
    LookupPage { records, cursor, revision, now }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use concord_core::limits::INDEX_FILL_KEYS_PER_BATCH;

    use crate::index::IndexProgress;
    use crate::{Concord, Config};

    /// The leader waits 100 ms between two entries that only advance the clock. Filling an index does not wait. A busy
    /// machine can delay one attempt, but with these pauses no attempt could succeed.
    #[tokio::test]
    async fn an_index_is_filled_without_pauses() {
        let batches = 6;
        let db = Concord::open(Config::temporary()).await.unwrap();
        let keys: Vec<_> = (0..batches * INDEX_FILL_KEYS_PER_BATCH)
            .map(|n| (format!("{n:05}"), "x"))
            .collect();
        for keys in keys.chunks(500) {
            db.put_many(keys.iter().cloned()).await.unwrap();
        }
        db.create_index("i", "value").await.unwrap();
        let pauses = Duration::from_millis(100 * (batches as u64 - 1));
        for attempt in 1.. {
            let start = Instant::now();
            while db.index("i").await.unwrap().progress != IndexProgress::Ready {
                tokio::task::yield_now().await;
            }
            if start.elapsed() < pauses / 2 {
                break;
            }
            assert!(attempt < 20, "each attempt took {pauses:?} or longer");
            db.reindex("i").await.unwrap();
        }
        db.shutdown().await.unwrap();
    }
}
