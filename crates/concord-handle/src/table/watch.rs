//! Watches of a table: the events of [`Concord::watch`](crate::Concord::watch), with typed ids and values.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use concord_core::expr::{Expression, Scope, TimeCheck};
use concord_core::ids::{Revision, Timestamp};
use concord_core::record::Record;
use concord_value::ToDoc as _;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;

use super::any::{id_text, parse_id};
use super::{Id, KeyedTable, Table};
use crate::concord::text_times::check_record;
use crate::concord::{Operation, Watch, Watcher};
use crate::error::Error;
use crate::shape::RowType;
use crate::watch::{ChangeKind, Position, WatchBatch, WatchEvent};

impl<T: DeserializeOwned> Table<T> {
    /// Watches the rows for changes, from now on. Errors and consistency are those of
    /// [`Concord::watch`](crate::Concord::watch).
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let prices = db.table::<u64>("price:");
    /// let mut watcher = prices.watch().await?;
    /// while let Some(batch) = watcher.next().await {
    ///     for event in batch?.events {
    ///         let event = event?;
    ///         println!("{} now costs {:?}", event.id, event.value);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self) -> RowWatch<'_, String, T> {
        RowWatch::new(self)
    }
}

impl<K: Id, T: DeserializeOwned> KeyedTable<K, T> {
    /// Watches the rows for changes: see [`Table::watch`].
    pub fn watch(&self) -> RowWatch<'_, K, T> {
        RowWatch::new(&self.table)
    }
}

/// A watch of a table, which opens when awaited: see [`Table::watch`].
#[must_use = "nothing happens until it is awaited"]
pub struct RowWatch<'a, K, T> {
    watch: Watch<'a>,
    prefix: &'a Arc<str>,
    is_filtered: bool,
    may_be_string: fn() -> bool,
    row: PhantomData<fn() -> (K, T)>,
}

impl<'a, K, T> RowWatch<'a, K, T> {
    fn new(table: &'a Table<T>) -> Self
    where
        T: DeserializeOwned,
    {
        let watch = table.concord.watch().prefix(&*table.prefix).plan(table.plan);
        Self {
            watch: watch.of_rows(RowType::read_by::<T>()),
            prefix: &table.prefix,
            is_filtered: false,
            may_be_string: super::may_be_string::<T>,
            row: PhantomData,
        }
    }

    /// Sets other options of the watch: `.with(|watch| watch.key(table.key(7)))`.
    pub fn with(mut self, options: impl FnOnce(Watch<'a>) -> Watch<'a>) -> Self {
        self.watch = options(self.watch);
        self
    }

    /// Follows the rows for which this expression is true, as [`Table::query`] finds them. If a write makes it false,
    /// the event has no value, like that of a deleted row. [`Watch::only_if`] reports nothing in that case.
    ///
    /// The handle evaluates the expression, so a remote handle receives all changes of the table. If it compares a
    /// [`Time`](super::Time) with a time that a written row has as text, `invalid_request` takes the place of the event.
    pub fn filter(mut self, expression: &str) -> Self {
        self.is_filtered = true;
        self.with(|watch| watch.only_if(expression))
    }

    /// See [`Watch::bind`].
    pub fn bind(self, name: &str, value: impl serde::Serialize) -> Self {
        self.with(|watch| watch.bind(name, value))
    }

    /// See [`Watch::from_revision`].
    pub fn from_revision(self, revision: Revision) -> Self {
        self.with(|watch| watch.from_revision(revision))
    }

    /// Continues after the [position of an event](RowEvent::position) or of a batch: see [`Watch::after`].
    pub fn after(self, position: Position) -> Self {
        self.with(|watch| watch.after(position))
    }

    /// Adds the previous value to each event. It must fit `T` too.
    pub fn with_previous(self) -> Self {
        self.with(Watch::with_previous)
    }

    /// See [`Watch::progress`].
    pub fn progress(self, interval: Duration) -> Self {
        self.with(|watch| watch.progress(interval))
    }
}

impl<'a, K: 'a, T: 'a> IntoFuture for RowWatch<'a, K, T> {
    type Output = Result<RowWatcher<K, T>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Operation::waiting(async move {
            let (shows_previous, mut filter) = (self.watch.has_previous(), None);
            let times = self.watch.times().to_vec();
            if self.is_filtered {
                filter = self.watch.take_predicate()?;
                self.watch = self.watch.with_previous();
            }
            let filter = filter.map(
                |filter| match filter.reads_whole_value() && (self.may_be_string)() {
                    true => filter,
                    false => filter.reading_json(),
                },
            );
            Ok(RowWatcher {
                times: filter.as_ref().and_then(|filter| TimeCheck::new(filter, &times)),
                filter,
                shows_previous,
                is_within_revision: false,
                watcher: self.watch.await?,
                prefix: Arc::clone(self.prefix),
                row: PhantomData,
            })
        })
    }
}

/// Receives the changes of a table in the order of their revisions, each exactly once.
///
/// A stream of [`RowBatch`]es, which behaves like a [`Watcher`]. A record that does not fit the table does not end it.
pub struct RowWatcher<K, T> {
    watcher: Watcher,
    filter: Option<Expression>,
    times: Option<TimeCheck>,
    shows_previous: bool,
    /// Whether the last delivered batch has left its revision incomplete.
    is_within_revision: bool,
    prefix: Arc<str>,
    row: PhantomData<fn() -> (K, T)>,
}

/// The changes of a table at one revision: see [`WatchBatch`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RowBatch<K, T> {
    /// The revision of all events.
    pub revision: Revision,
    /// The events, or none in a progress notification. A record that does not fit `T` gives `invalid_value`, and a key
    /// that is not an id gives `invalid_key`.
    pub events: Vec<Result<RowEvent<K, T>, Error>>,
    /// Where to continue after this batch, with [`RowWatch::after`].
    pub position: Position,
}

impl<K, T> RowBatch<K, T> {
    /// Returns whether this batch completes its revision. A large revision arrives in several batches.
    pub const fn is_complete(&self) -> bool {
        self.position.order().is_none()
    }
}

/// The change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowEvent<K, T> {
    /// Whether the row was written, was deleted or has expired.
    pub kind: ChangeKind,
    /// The id of the row.
    pub id: K,
    /// The revision of the change.
    pub revision: Revision,
    /// Where to continue after this event, with [`RowWatch::after`]. Give it to the clients of a feed as the id of the
    /// event. The revision is no substitute, because all rows of one transaction share it.
    pub position: Position,
    /// The written value. `None` if the row was deleted, has expired, or no longer matches [`RowWatch::filter`].
    pub value: Option<T>,
    /// The previous value, if [`RowWatch::with_previous`] has asked for it and the row existed.
    pub previous: Option<T>,
}

impl<K: Id, T: DeserializeOwned> RowWatcher<K, T> {
    /// Returns the next batch, or `None` after an error. Dropping the future early loses no events.
    pub async fn next(&mut self) -> Option<Result<RowBatch<K, T>, Error>> {
        std::future::poll_fn(|context| self.poll_next_unpin(context)).await
    }

    /// Returns the position after all delivered events.
    pub fn position(&self) -> Position {
        self.watcher.position()
    }

    /// Converts the watcher to a stream of single events. It continues after the error of a record that does not fit.
    pub fn events(self) -> impl Stream<Item = Result<RowEvent<K, T>, Error>> {
        self.map_ok(|batch| stream::iter(batch.events)).try_flatten()
    }

    fn batch(&self, batch: &WatchBatch) -> RowBatch<K, T> {
        let is_shown = |event: &WatchEvent| {
            let mut records = event.record.iter().chain(&event.previous);
            self.filter.is_none()
                || records.any(|record| self.matches(record))
                || self.check_times(event).is_err()
        };
        RowBatch {
            revision: batch.revision,
            events: batch
                .events
                .iter()
                .enumerate()
                .filter(|(_, event)| is_shown(event))
                .map(|(number, event)| self.event(event, batch.position_after(number)))
                .collect(),
            position: batch.position,
        }
    }

    fn matches(&self, record: &Record) -> bool {
        let holds = |filter: &Expression| filter.holds(&Scope::of_record(record, Timestamp::new(0)));
        self.filter.as_ref().is_none_or(holds)
    }

    fn check_times(&self, event: &WatchEvent) -> Result<(), Error> {
        let (Some(times), Some(record)) = (&self.times, &event.record) else {
            return Ok(());
        };
        check_record(times, record)
    }

    fn event(&self, event: &WatchEvent, position: Position) -> Result<RowEvent<K, T>, Error> {
        self.check_times(event)?;
        let record = event.record.as_ref().filter(|record| self.matches(record));
        let previous = event.previous.as_ref().filter(|_| self.shows_previous);
        Ok(RowEvent {
            kind: event.kind,
            id: parse_id(&self.prefix, id_text(&self.prefix, &event.key)?)?,
            revision: event.revision,
            position,
            value: record.map(Record::parse).transpose()?,
            previous: previous.map(Record::parse).transpose()?,
        })
    }
}

impl<K: Id, T: DeserializeOwned> Stream for RowWatcher<K, T> {
    type Item = Result<RowBatch<K, T>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let Some(batch) = ready!(self.watcher.poll_next_unpin(context)?) else {
                return Poll::Ready(None);
            };
            let rows = self.batch(&batch);
            if !rows.events.is_empty() || batch.is_progress() || self.is_within_revision {
                self.is_within_revision = !rows.is_complete();
                return Poll::Ready(Some(Ok(rows)));
            }
            ready!(tokio::task::coop::poll_proceed(context)).made_progress();
        }
    }
}

impl<K, T> fmt::Debug for RowWatch<'_, K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RowWatch").field(&self.watch).finish()
    }
}

impl<K, T> fmt::Debug for RowWatcher<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RowWatcher").field(&self.watcher).finish()
    }
}
