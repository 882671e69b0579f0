//! Watches: streams of changes to keys, from now on or from an earlier revision.

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::expr::Literal;
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadConsistency;
use concord_core::view::ChangeKind;
use concord_query::Glob;
use concord_query::watch::{Filter, KeyPattern, Kinds, Position, Selector};
use futures::{Stream, TryStreamExt as _};
use serde::Serialize;

use super::condition::Predicate;
use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::watcher::{Orders, Source, WatchRequest, Watcher};
use super::write::key_of;
use super::{Concord, Page, call};
use crate::error::Error;
use crate::limits;
use crate::shape::RowType;
use concord_core::options::ReadPlan;

/// A watch, which opens when awaited: see [`Concord::watch`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Watch<'a> {
    concord: &'a Concord,
    selector: Result<Selector, Error>,
    kinds: Kinds,
    predicate: Predicate,
    with_previous: bool,
    after: Option<Position>,
    progress: Option<Duration>,
    is_whole: bool,
    waits_for_start: bool,
    orders: Orders,
    plan: ReadPlan,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(concord: &'a Concord) -> Self {
        Self {
            concord,
            selector: Ok(Selector::all()),
            kinds: Kinds::ALL,
            predicate: Predicate::default(),
            with_previous: false,
            after: None,
            progress: None,
            is_whole: false,
            waits_for_start: false,
            orders: Orders::Omitted,
            plan: concord.read_plan(),
        }
    }

    /// Returns the present records of the selected keys, with the read options of this watch. All pages have one revision.
    /// The filters for changes do not apply.
    #[doc(hidden)]
    pub fn present(&self) -> Result<impl Stream<Item = Result<Page, Error>> + Send + use<'a>, Error> {
        let selector = self.selector.clone()?;
        let range = match &selector {
            Selector::Key(key) => {
                let start = Bytes::copy_from_slice(key.as_bytes());
                KeyRange::between(start, Bytes::from([key.as_bytes(), &[0]].concat()))
            }
            Selector::Pair(_) => KeyRange::prefix(Bytes::new()),
            Selector::Range(range) => range.clone(),
            Selector::Prefix(prefix) => KeyRange::prefix(prefix.clone()),
            Selector::Glob(glob) => KeyRange::prefix(glob.literal_prefix().clone()),
            Selector::Pattern(pattern) => KeyRange::prefix(pattern.literal_prefix().clone()),
        };
        let pages = self.concord.scan().within(range).plan(self.plan).pages();
        Ok(pages.map_ok(move |mut page| {
            page.records
                .retain(|record| selector.matches(record.key.as_bytes(), &mut 0));
            page
        }))
    }
}

impl Watch<'_> {
    read_options!(plan);
    takes_plan!();

    /// Watches only this key.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.selector = key_of(key).map(Selector::Key);
        self
    }

    /// Watches only these two keys. A node of 0.12.0 answers with `invalid_request`.
    pub(crate) fn pair(mut self, keys: [Key; 2]) -> Self {
        self.selector = Ok(Selector::Pair(keys));
        self
    }

    /// Watches only keys with this prefix.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.selector = Ok(Selector::Prefix(Bytes::copy_from_slice(prefix.as_ref())));
        self
    }

    /// Watches only keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(mut self, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        let (start, end) = (
            Bytes::copy_from_slice(start.as_ref()),
            Bytes::copy_from_slice(end.as_ref()),
        );
        let range = KeyRange::between(start, end);
        self.selector = if range.is_empty() {
            Err(Error::invalid_request(
                "no key lies between these bounds: the end must come after the start",
            ))
        } else {
            Ok(Selector::Range(range))
        };
        self
    }

    /// Watches only keys from `start` (inclusive) on.
    pub fn from(mut self, start: impl AsRef<[u8]>) -> Self {
        let start = Bytes::copy_from_slice(start.as_ref());
        self.selector = Ok(Selector::Range(KeyRange::from(start)));
        self
    }

    /// Watches only keys that match this pattern: `*` matches any characters, `?` matches one, and `\` escapes the
    /// next one.
    pub fn glob(mut self, pattern: impl AsRef<[u8]>) -> Self {
        self.selector = Glob::new(Bytes::copy_from_slice(pattern.as_ref()))
            .map(Selector::Glob)
            .map_err(|error| Error::invalid_request(error.to_string()));
        self
    }

    /// Watches only keys that contain a match of this regular expression. For its syntax, see [the query
    /// language](concord_query::pattern).
    pub fn pattern(mut self, pattern: &str) -> Self {
        self.selector = KeyPattern::new(pattern)
            .map(|pattern| Selector::Pattern(Arc::new(pattern)))
            .map_err(|error| Error::invalid_request(format!("pattern: {error}")));
        self
    }

    /// Returns only these kinds of changes.
    pub fn kinds(mut self, kinds: &[ChangeKind]) -> Self {
        self.kinds = Kinds::of(kinds);
        self
    }

    /// Returns only changes for which this expression is true. It is evaluated for the record that was written or
    /// deleted. If it fails, it counts as false. It cannot read `ttl`, which changes without a write.
    ///
    /// The watch, or a consumer of its subscription, ends with `invalid_request` at a change for which it compares a
    /// [`Time`](crate::table::Time) with a time in text.
    pub fn only_if(mut self, expression: &str) -> Self {
        self.predicate.text = Some(expression.to_owned());
        self
    }

    /// Binds a name in the expression of [`Watch::only_if`] to a value. The value is data, whatever it contains: see
    /// [`Query::bind`](crate::query::Query::bind).
    pub fn bind(mut self, name: &str, value: impl Serialize) -> Self {
        self.predicate.bindings.bind(name, &value);
        self
    }

    /// Adds the previous record to each event.
    pub fn with_previous(mut self) -> Self {
        self.with_previous = true;
        self
    }

    /// Starts at this revision (inclusive): first the history, as far as it is stored, and then new changes. The next
    /// revision is valid, but a later one is rejected, because this cluster has not assigned it yet.
    pub fn from_revision(self, revision: Revision) -> Self {
        self.after(Position::before(revision))
    }

    /// Continues after the [`position`](crate::watch::WatchBatch::position) of a batch from the same watch, on any
    /// node. A position that the cluster has not reached is rejected.
    pub fn after(mut self, position: Position) -> Self {
        self.after = Some(position);
        self
    }

    /// Reports progress after each interval without an event: an empty batch whose position confirms that all earlier
    /// matching changes have been delivered.
    ///
    /// A node without its cluster receives no changes. Once it has noticed that, which takes a few seconds, only an
    /// `eventual` watch reports progress. Any other stays open and silent until the cluster is back.
    pub fn progress(mut self, interval: Duration) -> Self {
        self.progress = Some(interval);
        self
    }

    /// Requires the right to read all watched keys, for as long as the watch is open. Without this option, the watch
    /// omits the keys that the caller may not read: for interfaces.
    #[doc(hidden)]
    pub fn whole(mut self) -> Self {
        self.is_whole = true;
        self
    }

    /// Accepts a start that the cluster has not reached yet. The watch waits for it and omits earlier changes: for
    /// interfaces.
    #[doc(hidden)]
    pub fn wait_for_start(mut self) -> Self {
        self.waits_for_start = true;
        self
    }

    /// Removes the expression from the watch, and returns it.
    pub(crate) fn take_predicate(&mut self) -> Result<Option<concord_core::Expression>, Error> {
        let predicate = self.check()?.predicate;
        self.predicate = Predicate::default();
        Ok(predicate)
    }

    /// Returns the constants of the expression that are times.
    pub(crate) fn times(&self) -> &[Literal] {
        &self.predicate.bindings.times
    }

    /// Makes it the watch of a table.
    pub(crate) const fn of_rows(mut self, row: RowType) -> Self {
        self.predicate.bindings.row = Some(row);
        self.orders = Orders::Sent;
        self
    }

    pub(crate) const fn has_previous(&self) -> bool {
        self.with_previous
    }

    fn check(&self) -> Result<Filter, Error> {
        let selector = self.selector.clone()?;
        if self.after.is_some() && self.plan.min_revision.is_some() {
            return Err(Error::invalid_request(
                "min_revision cannot be combined with a start position",
            ));
        }
        if self.kinds.is_empty() {
            return Err(Error::invalid_request("at least one kind of change is required"));
        }
        check_progress(self.progress)?;
        let filter = Filter {
            selector,
            kinds: self.kinds,
            predicate: self.predicate.clone().parse()?,
        };
        filter
            .check()
            .map_err(|error| Error::invalid_request(error.to_string()))?;
        Ok(filter)
    }

    /// Returns the filter for the node. Its predicate says which constants are times.
    fn marked_filter(&self) -> Result<Filter, Error> {
        let mut filter = self.check()?;
        if let Some(times) = self.predicate.time_check() {
            let invalid = |error| {
                format!("cannot check the times of this expression: {error}; bind `time.as_micros()`")
            };
            filter.predicate = Some(times.marked().map_err(invalid).map_err(Error::invalid_request)?);
        }
        Ok(filter)
    }

    /// Returns the parts that a subscription stores: the filter, and the revision after which it starts.
    pub(super) fn into_subscription(self) -> Result<(Bytes, Option<Revision>), Error> {
        let filter = self.marked_filter()?;
        if self.with_previous || self.progress.is_some() {
            return Err(Error::invalid_request(
                "previous values and progress are options of a consumer, not of the subscription",
            ));
        }
        let after = match self.after {
            Some(position) if position.order().is_some() => {
                return Err(Error::invalid_request(
                    "a subscription must start after a whole revision, not within one",
                ));
            }
            after => after.map(Position::revision),
        };
        Ok((filter.to_bytes(), after))
    }
}

pub(super) fn check_progress(progress: Option<Duration>) -> Result<(), Error> {
    let least = limits::WATCH_PROGRESS_MIN;
    if progress.is_some_and(|interval| interval < least) {
        return Err(Error::invalid_request(format!(
            "progress interval must be {} ms or more",
            least.as_millis()
        )));
    }
    Ok(())
}

impl<'a> IntoFuture for Watch<'a> {
    type Output = Result<Watcher, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::checked(self.marked_filter(), |filter| {
            let source = Source::Keys {
                filter,
                is_whole: self.is_whole,
                waits_for_start: self.waits_for_start,
            };
            let request = WatchRequest {
                source,
                with_previous: self.with_previous,
                after: self.after,
                progress: self.progress,
            };
            Watcher::open(self.concord, self.plan, request, self.orders)
        })
    }
}
