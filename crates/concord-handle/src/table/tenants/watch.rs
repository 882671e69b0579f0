//! Watches of a table of all tenants.
//!
//! The node selects the keys by a pattern, which it can do in every release. The pattern also matches a few keys that are no
//! rows, such as `lock:route:1`, and the watcher drops those.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::record::Record;
use concord_core::tenant_rows::TenantRows;
use concord_value::ToDoc as _;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;

use super::{TenantId, TenantTable, of_tenant_row, owner, tenant_id};
use crate::concord::{Operation, Watch, Watcher};
use crate::error::Error;
use crate::shape::RowType;
use crate::table::any::id_text;
use crate::watch::{ChangeKind, Position, WatchBatch, WatchEvent};

impl<T: DeserializeOwned> TenantTable<T> {
    /// Watches the rows of all tenants for changes, from now on. That includes tenants that do not exist yet. Errors and
    /// consistency are those of [`Concord::watch`](crate::Concord::watch).
    pub fn watch(&self) -> TenantWatch<'_, T> {
        TenantWatch {
            watch: self
                .concord
                .watch()
                .pattern(&pattern(&self.prefix))
                .of_rows(RowType::read_by::<T>())
                .plan(self.plan),
            rows: &self.rows,
            row: PhantomData,
        }
    }
}

/// Returns a pattern that matches all rows with this prefix.
fn pattern(prefix: &str) -> String {
    let mut pattern = String::from(r"^[A-Za-z0-9][\w.@\-]*:");
    for letter in prefix.chars() {
        if letter.is_ascii_punctuation() {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    pattern
}

/// A watch of a table of all tenants, which opens when awaited: see [`TenantTable::watch`].
#[must_use = "nothing happens until it is awaited"]
pub struct TenantWatch<'a, T> {
    watch: Watch<'a>,
    rows: &'a TenantRows,
    row: PhantomData<fn() -> T>,
}

impl<'a, T> TenantWatch<'a, T> {
    fn with(mut self, options: impl FnOnce(Watch<'a>) -> Watch<'a>) -> Self {
        self.watch = options(self.watch);
        self
    }

    /// See [`Watch::from_revision`].
    pub fn from_revision(self, revision: Revision) -> Self {
        self.with(|watch| watch.from_revision(revision))
    }

    /// Continues after the [position of an event](TenantEvent::position) or of a batch: see [`Watch::after`].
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

impl<'a, T: 'a> IntoFuture for TenantWatch<'a, T> {
    type Output = Result<TenantWatcher<T>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(async move {
            Ok(TenantWatcher {
                watcher: self.watch.await?,
                rows: self.rows.clone(),
                is_within_revision: false,
                row: PhantomData,
            })
        })
    }
}

/// Receives the changes of a table of all tenants in the order of their revisions, each exactly once.
///
/// A stream of [`TenantBatch`]es, which behaves like a [`Watcher`]. A record that does not fit the table does not end it.
pub struct TenantWatcher<T> {
    watcher: Watcher,
    rows: TenantRows,
    /// Whether the last delivered batch has left its revision incomplete.
    is_within_revision: bool,
    row: PhantomData<fn() -> T>,
}

/// The changes of a table of all tenants at one revision: see [`WatchBatch`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TenantBatch<T> {
    /// The revision of all events.
    pub revision: Revision,
    /// The events, or none in a progress notification. A record that does not fit `T` gives `invalid_value`, with the details
    /// `tenant`, `id` and `row`.
    pub events: Vec<Result<TenantEvent<T>, Error>>,
    /// Where to continue after this batch, with [`TenantWatch::after`].
    pub position: Position,
}

impl<T> TenantBatch<T> {
    /// Returns whether this batch completes its revision. A large revision arrives in several batches.
    pub const fn is_complete(&self) -> bool {
        self.position.order().is_none()
    }
}

/// The change of one row of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantEvent<T> {
    /// Whether the row was written, was deleted or has expired.
    pub kind: ChangeKind,
    /// The id of the tenant.
    pub tenant: TenantId,
    /// The id of the row in the table of that tenant.
    pub id: String,
    /// The revision of the change.
    pub revision: Revision,
    /// Where to continue after this event, with [`TenantWatch::after`].
    pub position: Position,
    /// The written value. `None` if the row was deleted or has expired.
    pub value: Option<T>,
    /// The previous value, if [`TenantWatch::with_previous`] has asked for it and the row existed.
    pub previous: Option<T>,
}

impl<T: DeserializeOwned> TenantWatcher<T> {
    /// Returns the next batch, or `None` after an error. Dropping the future early loses no events.
    pub async fn next(&mut self) -> Option<Result<TenantBatch<T>, Error>> {
        std::future::poll_fn(|context| self.poll_next_unpin(context)).await
    }

    /// Returns the position after all delivered events.
    pub fn position(&self) -> Position {
        self.watcher.position()
    }

    /// Converts the watcher to a stream of single events. It continues after the error of a record that does not fit.
    pub fn events(self) -> impl Stream<Item = Result<TenantEvent<T>, Error>> {
        self.map_ok(|batch| stream::iter(batch.events)).try_flatten()
    }

    fn batch(&self, batch: &WatchBatch) -> TenantBatch<T> {
        let numbered = batch.events.iter().enumerate();
        let of_rows = numbered.filter(|(_, event)| self.rows.contains(event.key.as_bytes()));
        let events = of_rows.map(|(number, event)| {
            let typed = self.event(event, batch.position_after(number));
            typed.map_err(|error| of_tenant_row(error, &self.rows, event.key.as_bytes()))
        });
        TenantBatch {
            revision: batch.revision,
            events: events.collect(),
            position: batch.position,
        }
    }

    fn event(&self, event: &WatchEvent, position: Position) -> Result<TenantEvent<T>, Error> {
        let (tenant, prefix) = owner(&self.rows, event.key.as_bytes())?;
        Ok(TenantEvent {
            kind: event.kind,
            tenant: tenant_id(tenant)?,
            id: id_text(prefix, &event.key)?.to_owned(),
            revision: event.revision,
            position,
            value: event.record.as_ref().map(Record::parse).transpose()?,
            previous: event.previous.as_ref().map(Record::parse).transpose()?,
        })
    }
}

impl<T: DeserializeOwned> Stream for TenantWatcher<T> {
    type Item = Result<TenantBatch<T>, Error>;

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

impl<T> fmt::Debug for TenantWatch<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TenantWatch").field(&self.watch).finish()
    }
}

impl<T> fmt::Debug for TenantWatcher<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TenantWatcher").field(&self.watcher).finish()
    }
}

#[cfg(test)]
mod tests {
    use concord_query::watch::{KeyPattern, Selector};

    use super::*;

    #[test]
    fn pattern_takes_the_prefix_as_text() {
        for prefix in ["route:", "a.b*(c|d)\\[e]/", "größe x\n"] {
            let selector = Selector::Pattern(KeyPattern::new(pattern(prefix)).unwrap().into());
            let matches = |key: String| selector.matches(key.as_bytes(), &mut 0);
            assert!(matches(format!("7a-b_c.d@e:{prefix}1")), "{prefix}");
            assert!(!matches(format!("a:b:{prefix}1")), "{prefix}");
            assert!(!matches(format!("@queue:{prefix}1")), "{prefix}");
            assert!(!matches("a:axb*(c|d)\\[e]/1".to_owned()), "{prefix}");
        }
    }
}
