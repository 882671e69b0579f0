//! Reads the changes for a watcher from a view, page by page.

use concord_core::expr::TextTime;
use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::view::{Change, ChangeKind, Changes, KeyFilter, ReadView, ViewError};

use super::filter::Filter;
use super::position::Position;
use crate::limits::STEPS_A_VISIT;

/// A change of one key, with its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// The kind of change.
    pub kind: ChangeKind,
    /// The changed key.
    pub key: Key,
    /// The revision of the change.
    pub revision: Revision,
    /// The written record. `None` if the key was deleted or expired.
    pub record: Option<Record>,
    /// The previous record, if it was requested and existed.
    pub previous: Option<Record>,
}

/// The events of one revision, in the order in which they were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchBatch {
    /// The revision of all events.
    pub revision: Revision,
    /// The events that pass the filter. An empty list is a progress notification.
    pub events: Vec<WatchEvent>,
    /// Where to continue after this batch. The position lies within the revision only if the revision has
    /// more changes than fit on a page. The next batch then contains the rest.
    pub position: Position,
    /// The order within the revision of each event but the last. A remote handle gets them only for a table.
    #[doc(hidden)]
    pub orders: Vec<u32>,
}

impl WatchBatch {
    /// Returns where to continue after the event with this index.
    #[doc(hidden)]
    #[must_use]
    pub fn position_after(&self, number: usize) -> Position {
        if number.saturating_add(1) >= self.events.len() {
            return self.position;
        }
        match self.orders.get(number) {
            Some(order) => Position::within(self.revision, *order),
            // The server has sent no orders. This position repeats events, and skips none.
            None => Position::before(self.revision),
        }
    }

    /// Returns whether this batch completes its revision.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.position.order().is_none()
    }

    /// Returns whether the batch is only a progress notification.
    #[must_use]
    pub const fn is_progress(&self) -> bool {
        self.events.is_empty()
    }
}

/// The limits of one page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimits {
    /// The maximum number of events, at least 1.
    pub events: usize,
    /// The maximum size of keys and values in bytes. The event that reaches the limit is still included, so
    /// every event fits.
    pub bytes: usize,
    /// The maximum number of scanned changes, matching or not. Every [`STEPS_A_VISIT`] steps of a filter
    /// count as one more.
    pub visits: usize,
}

/// One page of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// One batch for each revision, in order.
    pub batches: Vec<WatchBatch>,
    /// The position up to which all changes were scanned.
    pub position: Position,
    /// The size of the keys and values on the page in bytes.
    pub bytes: usize,
    /// The time in text that the filter meets in the next change. No page continues past that change.
    #[doc(hidden)]
    pub text_time: Option<TextTime>,
}

/// Reads the changes that pass `filter`, after the position `after` and up to the revision `upto`, which is
/// included.
///
/// # Errors
///
/// [`ViewError::Compacted`] if changes after `after` were compacted, [`ViewError::Corrupt`] if a value is
/// damaged.
pub fn read(
    view: &ReadView,
    filter: &Filter,
    with_previous: bool,
    after: Position,
    upto: Revision,
    limits: PageLimits,
) -> Result<Page, ViewError> {
    read_shown(view, filter, None, with_previous, (after, upto), limits)
}

/// Reads changes like [`read`], but only of keys that `shown` allows. `span` contains `after` and `upto`.
///
/// # Errors
///
/// As for [`read`].
pub fn read_shown(
    view: &ReadView,
    filter: &Filter,
    shown: Option<&dyn KeyFilter>,
    with_previous: bool,
    span: (Position, Revision),
    limits: PageLimits,
) -> Result<Page, ViewError> {
    let (after, upto) = span;
    // I16: a page never shows more than the view it is read from.
    let upto = upto.min(view.revision());
    let mut page = Page {
        batches: Vec::new(),
        position: after,
        bytes: 0,
        text_time: None,
    };
    if after.next_revision() > upto {
        return Ok(page);
    }
    let times = filter.time_check();
    let (mut visits, mut events) = (0_usize, 0_usize);
    for change in open(view, after)? {
        if change.revision() > upto {
            break;
        }
        if events >= limits.events || page.bytes >= limits.bytes || visits >= limits.visits {
            settle(&mut page, change.revision());
            return Ok(page);
        }
        let mut work = 0;
        let is_shown = shown.is_none_or(|shown| shown.shows(change.key()));
        let admitted = is_shown.then(|| filter.admits(&change, times.as_ref(), &mut work));
        let admits = match admitted.unwrap_or(Ok(false)) {
            Ok(admits) => admits,
            Err(found) => {
                page.text_time = Some(found);
                settle(&mut page, change.revision());
                return Ok(page);
            }
        };
        // A costly filter scans fewer changes before other watchers get their turn.
        let more = usize::try_from(work / STEPS_A_VISIT).unwrap_or(usize::MAX);
        visits = visits.saturating_add(1).saturating_add(more);
        page.position = Position::within(change.revision(), change.order());
        if admits {
            events = events.saturating_add(1);
            let event = event(&change, with_previous)?;
            page.bytes = page.bytes.saturating_add(size_bytes(&event));
            push(&mut page, event);
        }
    }
    page.position = Position::behind(upto);
    if let Some(last) = page.batches.last_mut() {
        last.position = Position::behind(last.revision);
    }
    Ok(page)
}

/// Checks that `view` still has all changes after `after`.
///
/// # Errors
///
/// [`ViewError::Compacted`], if some of them were compacted.
pub fn check(view: &ReadView, after: Position) -> Result<(), ViewError> {
    open(view, after).map(drop)
}

fn open(view: &ReadView, after: Position) -> Result<Changes<'_>, ViewError> {
    match after.order() {
        None => view.changes(after.revision()),
        Some(order) => view.changes_within(after.revision(), order),
    }
}

/// Sets the positions of a full page. `next` is the revision of the next change: it shows whether the last
/// batch is complete.
fn settle(page: &mut Page, next: Revision) {
    if page.position.revision() < next {
        page.position = Position::before(next);
    }
    let reached = page.position;
    if let Some(last) = page.batches.last_mut() {
        last.position = reached.min(Position::behind(last.revision));
    }
}

fn push(page: &mut Page, event: WatchEvent) {
    let revision = event.revision;
    if let Some(last) = page.batches.last_mut() {
        if last.revision == revision {
            // Until a batch is finished, its position is that of its last event.
            last.orders.extend(last.position.order());
            last.position = page.position;
            last.events.push(event);
            return;
        }
        last.position = Position::behind(last.revision);
    }
    page.batches.push(WatchBatch {
        revision,
        events: vec![event],
        position: page.position,
        orders: Vec::new(),
    });
}

fn event(change: &Change<'_>, with_previous: bool) -> Result<WatchEvent, ViewError> {
    // The change log contains the key and both records of each change, so nothing has to be inferred
    // (D-EVT-1).
    let record = change.record().map(|record| record.to_record()).transpose()?;
    Ok(WatchEvent {
        kind: change.kind(),
        // Shares one copy of the key.
        key: record
            .as_ref()
            .map_or_else(|| change.to_key(), |record| record.key.clone()),
        revision: change.revision(),
        record,
        previous: with_previous
            .then(|| change.previous())
            .flatten()
            .map(|record| record.to_record())
            .transpose()?,
    })
}

fn size_bytes(event: &WatchEvent) -> usize {
    let value = |record: &Option<Record>| record.as_ref().map_or(0, |record| record.value.bytes().len());
    event
        .key
        .as_bytes()
        .len()
        .saturating_add(value(&event.record))
        .saturating_add(value(&event.previous))
}

impl WatchBatch {
    /// Returns the bytes of the keys and values of the events.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.events.iter().map(size_bytes).fold(0, usize::saturating_add)
    }
}
