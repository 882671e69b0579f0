//! Queries: filter, sort and count records, page by page, all pages at one revision.

mod steps;

use bytes::Bytes;
use std::future::IntoFuture;
use std::pin::pin;
use std::time::Duration;

use concord_core::command::Command;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadConsistency;
use concord_core::record::Record;
use concord_core::reply::Reply;
use concord_query::query::{Explanation, Output, Query as Asked, QueryCursor, QueryResult, Stop};
use futures::Stream;
use futures::stream::{self, TryStreamExt as _};
use serde::Serialize;

#[cfg(feature = "embedded")]
pub(super) use self::steps::without_json;
pub(super) use self::steps::{Step, compile};
use super::condition::Bindings;
use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::text_times::TimedSteps;
use super::write::{Write, WriteKind};
use super::{Concord, call};
use crate::answer::Answer;
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::shape::RowType;
use concord_core::options::ReadPlan;

/// # Queries
impl Concord {
    /// Finds records by their keys and values: all records, unless filters limit them. If there are several filters,
    /// a record must match all of them.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let page = db
    ///     .query()
    ///     .prefix("user:")
    ///     .filter("value.age >= 30 && value.role == role")
    ///     .bind("role", "admin")
    ///     .order_by("$.age")
    ///     .limit(10)
    ///     .await?;
    /// for record in &page.records {
    ///     println!("{}", record.key);
    /// }
    /// db.query().filter("value.left_at < 1700000000").delete_where().await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A query uses the order of the keys and any suitable indexes. [`Query::explain`] returns its plan.
    ///
    /// # Errors
    ///
    /// - `invalid_request` if a part is invalid, with its name in `part` and the position in `offset`, or if the
    ///   cursor belongs to another query.
    /// - `batch_too_large` if the query has read [`Query::max_scanned`] records without finding any, and `timeout` if
    ///   its time ran out before it found any. Both contain a `cursor` to continue from, unless the records had to be
    ///   sorted.
    /// - Otherwise those of [`Concord::get`].
    ///
    /// # Consistency
    ///
    /// That of [`Concord::scan`]: every page shows the revision of the first one.
    pub fn query(&self) -> Query<'_> {
        Query {
            concord: self,
            steps: Vec::new(),
            bindings: Bindings::default(),
            limit: None,
            revision: None,
            cursor: None,
            plan: self.read_plan(),
        }
    }
}

/// A query, which returns its first page when awaited: see [`Concord::query`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Query<'a> {
    concord: &'a Concord,
    steps: Vec<Step>,
    bindings: Bindings,
    limit: Option<usize>,
    revision: Option<Revision>,
    cursor: Option<QueryCursor>,
    plan: ReadPlan,
}

/// One page of a query.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QueryPage {
    /// The records, in the requested order. With [`Query::keys`] their values are empty.
    pub records: Vec<Record>,
    /// The position after this page, or `None` after the last page.
    pub cursor: Option<QueryCursor>,
    /// Why the page is shorter than requested although more records may match.
    pub stopped: Option<Stop>,
    /// The number of records that the query read.
    pub scanned: u64,
    /// The revision of the query, which is the same on all pages.
    pub revision: Revision,
    /// The time of the cluster's clock that determined the remaining times to live.
    pub now: Timestamp,
}

impl QueryPage {
    /// Returns the keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.records.iter().map(|record| &record.key)
    }
}

impl<'a> Query<'a> {
    read_options!(plan);
    takes_plan!();

    fn with(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }

    /// Returns the steps with their constants, and those of them that are times.
    fn take_steps(&mut self) -> Result<TimedSteps, Error> {
        let filters = self.steps.iter().filter_map(|step| {
            let Step::Filter(filter) = step else { return None };
            Some(filter.as_str())
        });
        self.bindings.check_type(filters)?;
        std::mem::take(&mut self.bindings).after(std::mem::take(&mut self.steps))
    }

    fn found(mut self, output: Output) -> Operation<'a, Result<QueryResult, Error>> {
        call::checked(self.take_steps(), |steps| {
            steps.run(self.concord, self.plan, output, self.revision, self.cursor)
        })
    }

    /// Makes it the query of a table, in which `value` also reads JSON text.
    pub(crate) fn of_rows(mut self, row: RowType, keeps_strings: bool) -> Self {
        self.bindings.row = Some(row);
        self.with(Step::ReadJson(keeps_strings))
    }

    /// Returns only keys with this prefix.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        self.with(Step::Prefix(copy(prefix)))
    }

    /// Returns only keys with this suffix.
    pub fn suffix(self, suffix: impl AsRef<[u8]>) -> Self {
        self.with(Step::Suffix(copy(suffix)))
    }

    /// Returns only keys that contain this part.
    pub fn contains(self, part: impl AsRef<[u8]>) -> Self {
        self.with(Step::Contains(copy(part)))
    }

    /// Returns only keys that match this pattern: `*` matches any characters, `?` matches one, and `\` escapes the
    /// next one.
    pub fn glob(self, glob: &str) -> Self {
        self.with(Step::Glob(glob.to_owned()))
    }

    /// Returns only keys that contain a match of this regular expression. `^` and `$` anchor it to the start and end.
    /// Matching takes time linear in the length of a key.
    pub fn pattern(self, pattern: &str) -> Self {
        self.with(Step::Pattern(pattern.to_owned()))
    }

    /// Returns only keys from `first` to `last`, both inclusive.
    pub fn range(self, first: impl AsRef<[u8]>, last: impl AsRef<[u8]>) -> Self {
        self.with(Step::Range(copy(first), copy(last)))
    }

    /// Returns only keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(self, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        self.with(Step::Within(KeyRange::between(copy(start), copy(end))))
    }

    /// Returns only keys from `start` (inclusive) on.
    pub fn from(self, start: impl AsRef<[u8]>) -> Self {
        self.with(Step::Within(KeyRange::from(copy(start))))
    }

    /// Returns only records for which this expression is true, such as `value.age >= 30 && value.role == "admin"`.
    pub fn filter(self, expression: &str) -> Self {
        self.with(Step::Filter(expression.to_owned()))
    }

    /// Binds a name in the expressions of [`Query::filter`], [`Query::select`] and [`Query::order_by`] to a value,
    /// before or after them. Use it for every value from outside the program: the value is data, whatever it contains.
    /// It can use an index like a literal.
    ///
    /// A value is null, a bool, a number, text, bytes or a list of these. A float that is not finite is null, as in a
    /// document. The request fails with `invalid_request` if a name is unbound, unused, bound twice or that of a
    /// variable. It also fails if an expression compares a [`Time`](crate::table::Time) with a time that is stored as text.
    pub fn bind(mut self, name: &str, value: impl Serialize) -> Self {
        self.bindings.bind(name, &value);
        self
    }

    /// Sorts by the value of a path (`$.age`) or an expression (`value.age`), and then by key. Without this option,
    /// the order is that of the keys. Records without such a value come first. A record with several values sorts by
    /// the smallest one.
    pub fn order_by(self, extractor: &str) -> Self {
        self.with(Step::OrderBy(extractor.to_owned()))
    }

    /// Reverses the order: greatest first.
    pub fn descending(self) -> Self {
        self.with(Step::Descending)
    }

    /// Skips this many matching records: 100,000 at most.
    pub fn offset(self, offset: u64) -> Self {
        self.with(Step::Offset(offset))
    }

    /// Sets the maximum number of records on a page: 1,000 by default, 10,000 at most. It does not limit the total
    /// of [`Query::records`] or [`Query::all`]: [`Query::first`] does that. For [`Query::delete_where`],
    /// sets the maximum number of keys to delete, in order.
    ///
    /// A query that must sort its records reads all of them for each page. So without a limit, its pages after the first
    /// one have as many records as fit into 8 MiB.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = Some(limit);
        self.with(Step::Limit(limit))
    }

    /// Returns selected fields instead of the whole value. Each call adds a field with a name and the expression that
    /// computes it. The value of a returned record is then a document of these fields.
    pub fn select(self, name: &str, expression: &str) -> Self {
        self.with(Step::Select(name.to_owned(), expression.to_owned()))
    }

    /// Sets how many records one request may read: 100,000 by default.
    pub fn max_scanned(self, max_scanned: u64) -> Self {
        self.with(Step::MaxScanned(max_scanned))
    }

    /// Reads the state at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Continues after an earlier page of the same query, at its revision.
    pub fn cursor(mut self, cursor: QueryCursor) -> Self {
        self.cursor = Some(cursor);
        self
    }

    /// Returns one page of records.
    pub fn pairs(self) -> RunQuery<'a> {
        RunQuery {
            query: self,
            output: Output::Pairs,
        }
    }

    /// Returns one page of keys.
    pub fn keys(self) -> RunQuery<'a> {
        RunQuery {
            query: self,
            output: Output::Keys,
        }
    }

    /// Returns the number of matching records. Limit and offset have no effect.
    pub fn count(self) -> CountQuery<'a> {
        CountQuery(self)
    }

    /// Returns how Concord would run the query.
    pub fn explain(self) -> ExplainQuery<'a> {
        ExplainQuery(self)
    }

    /// Deletes all matching records at one revision. Without a filter, this deletes every record.
    ///
    /// Concord selects the records when it applies the request, so no other write can come in between. If more than
    /// 10,000 records match, the request fails with `batch_too_large` and deletes nothing, unless [`Query::limit`]
    /// restricts it to the first ones.
    ///
    /// If a filter has a [`Time`](crate::table::Time) and the caller may read, it first runs as a query, and so fails if that
    /// meets a time in text.
    pub fn delete_where(mut self) -> Write<'a, DeleteWhere> {
        let (concord, timeout) = (self.concord, self.plan.timeout);
        let timed = self.take_steps();
        let asked = timed.clone().and_then(|timed| compile(&timed.steps));
        let checking_query = timed.ok().filter(|timed| !timed.times.is_empty());
        concord
            .draft(DeleteWhere {
                is_more: self.cursor.is_some() || self.revision.is_some(),
                asked,
                checking_query,
                limit: self.limit,
            })
            .timeout(timeout)
    }

    /// Returns a stream of all pages. It reads each page on demand, and continues however many records have to be
    /// read.
    pub fn pages(self) -> impl Stream<Item = Result<QueryPage, Error>> + Send + 'a {
        stream::try_unfold(Some(self), |query| async move {
            let Some(mut query) = query else { return Ok(None) };
            loop {
                let (page, next) = match query.clone().found(Output::Pairs).await {
                    Ok(found) => {
                        let next = found.cursor.clone();
                        (Some(page(found)), next)
                    }
                    // Nothing found yet: the next request continues.
                    Err(error) => (None, Some(cursor_in(&error).ok_or(error)?)),
                };
                let next = next.map(|cursor| Self {
                    revision: None,
                    cursor: Some(cursor),
                    ..query.clone()
                });
                match (page, next) {
                    (Some(page), next) => return Ok(Some((page, next))),
                    (None, Some(next)) => query = next,
                    (None, None) => return Ok(None),
                }
            }
        })
    }

    /// Returns all records on one page without a cursor. They are all in memory at once.
    ///
    /// # Errors
    ///
    /// Those of a single page; `compacted` if the revision was compacted before the last page was read.
    pub async fn all(self) -> Result<QueryPage, Error> {
        self.first(usize::MAX).await
    }

    /// Returns the first `count` records on one page without a cursor, however many requests that takes.
    ///
    /// # Errors
    ///
    /// Those of [`Self::all`].
    pub async fn first(mut self, count: usize) -> Result<QueryPage, Error> {
        // Any other limit would keep sorted pages from growing.
        if count < self.limit.unwrap_or(limits::SCAN_PAGE_DEFAULT) {
            self = self.limit(count.max(1));
        }
        let mut pages = pin!(self.pages());
        let none = || Error::new(ErrorKind::Unsupported, "the query has returned no page");
        let mut all = pages.try_next().await?.ok_or_else(none)?;
        while all.records.len() < count
            && let Some(page) = pages.try_next().await?
        {
            all.records.extend(page.records);
            all.scanned = all.scanned.saturating_add(page.scanned);
        }
        all.records.truncate(count);
        Ok(QueryPage {
            cursor: None,
            stopped: None,
            ..all
        })
    }

    /// Returns a stream of all records. It reads each page when its first record is needed.
    pub fn records(self) -> impl Stream<Item = Result<Record, Error>> + Send + 'a {
        self.pages()
            .map_ok(|page| stream::iter(page.records.into_iter().map(Ok)))
            .try_flatten()
    }
}

impl<'a> IntoFuture for Query<'a> {
    type Output = Result<QueryPage, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.pairs().into_future()
    }
}

fn page(found: QueryResult) -> QueryPage {
    QueryPage {
        records: found.records,
        cursor: found.cursor,
        stopped: found.stopped,
        scanned: found.scanned,
        revision: found.revision,
        now: found.now,
    }
}

/// A query for one page, which runs when awaited: see [`Query::pairs`] and [`Query::keys`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct RunQuery<'a> {
    query: Query<'a>,
    output: Output,
}

impl<'a> IntoFuture for RunQuery<'a> {
    type Output = Result<QueryPage, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let found = self.query.found(self.output);
        found.and_then(|found| Operation::ready(found.map(page)))
    }
}

/// A count, which runs when awaited: see [`Query::count`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct CountQuery<'a>(Query<'a>);

impl<'a> IntoFuture for CountQuery<'a> {
    type Output = Result<Answer<u64>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let count = |found: QueryResult| Answer::new(found.count, found.revision, found.now);
        self.0
            .found(Output::Count)
            .and_then(move |found| Operation::ready(found.map(count)))
    }
}

/// A request for the plan of a query, which runs when awaited: see [`Query::explain`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct ExplainQuery<'a>(Query<'a>);

impl<'a> IntoFuture for ExplainQuery<'a> {
    type Output = Result<Answer<Explanation>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        call::checked(self.0.take_steps(), |timed| {
            call::explain(self.0.concord, self.0.plan, timed.steps)
        })
    }
}

/// The options of [`Query::delete_where`].
#[derive(Debug)]
pub struct DeleteWhere {
    asked: Result<Asked, Error>,
    checking_query: Option<TimedSteps>,
    limit: Option<usize>,
    /// Whether a cursor or a revision is set, which a delete does not support.
    is_more: bool,
}

/// The answer to a delete by filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedWhere {
    /// The revision of the deletions, or the current revision if nothing matched.
    pub revision: Revision,
    /// The number of deleted keys.
    pub count: u64,
    /// Whether more records match, beyond the limit.
    pub more: bool,
}

impl WriteKind for DeleteWhere {
    type Answer = DeletedWhere;

    fn checking_queries(&self) -> Vec<TimedSteps> {
        Vec::from_iter(self.checking_query.clone())
    }

    fn command(self) -> Result<Command, Error> {
        let asked = self.asked?;
        if self.is_more || !asked.is_filter_only() {
            return Err(Error::invalid_request(
                "a delete by query supports only filters and a limit",
            ));
        }
        Ok(Command::DeleteWhere {
            filter: asked.to_filter()?,
            limit: self.limit.map(|limit| u64::try_from(limit).unwrap_or(u64::MAX)),
        })
    }

    fn answer(reply: Reply) -> Option<DeletedWhere> {
        let Reply::DeletedWhere {
            revision,
            count,
            more,
        } = reply
        else {
            return None;
        };
        Some(DeletedWhere {
            revision,
            count,
            more,
        })
    }
}

fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

/// Returns the cursor of a query that has stopped before it found a record.
fn cursor_in(error: &Error) -> Option<QueryCursor> {
    error.text("cursor")?.parse().ok()
}
