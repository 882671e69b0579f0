//! Watchers with the same filter, and the pages that they share.
//!
//! The content of a page depends only on the filter, the position and the history, not on any rights. A page that one
//! watcher has read therefore serves the others. Otherwise each of them would copy and decompress the same values.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use concord_core::ids::Revision;
use concord_core::view::{ReadView, ViewError};
use concord_query::watch::{self, Filter, Page, PageLimits, Position};
use parking_lot::Mutex;

use super::shared_values::SharedValues;
use crate::limits;

const PAGE: PageLimits = PageLimits {
    events: limits::WATCH_PAGE_EVENTS,
    bytes: limits::WATCH_PAGE_BYTES,
    visits: limits::WATCH_PAGE_VISITS,
};

const SMALL_PAGE: PageLimits = PageLimits {
    events: limits::WATCH_SMALL_PAGE_BYTES / limits::WATCH_EVENT_BYTES,
    bytes: limits::WATCH_SMALL_PAGE_BYTES,
    ..PAGE
};

/// The watchers that share one filter.
#[derive(Debug)]
pub(super) struct SharedFilter {
    id: usize,
    filter: Bytes,
    members: AtomicUsize,
}

/// All shared filters.
#[derive(Debug, Default)]
pub(super) struct SharedFilters {
    filters: HashMap<Bytes, Arc<SharedFilter>>,
    next_id: usize,
}

impl SharedFilters {
    pub(super) fn join(&mut self, filter: &Filter) -> Arc<SharedFilter> {
        let filter = filter.to_bytes();
        let shared_filter = self.filters.entry(filter.clone()).or_insert_with(|| {
            self.next_id = self.next_id.wrapping_add(1);
            Arc::new(SharedFilter {
                id: self.next_id,
                filter,
                members: AtomicUsize::new(0),
            })
        });
        shared_filter.members.fetch_add(1, Ordering::Relaxed);
        Arc::clone(shared_filter)
    }

    pub(super) fn leave(&mut self, shared_filter: &SharedFilter) {
        if shared_filter.members.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.filters.remove(&shared_filter.filter);
        }
    }
}

/// A cache of recently read pages.
#[derive(Debug, Default)]
pub(super) struct Pages {
    kept: [Mutex<Option<Kept>>; limits::WATCH_PAGES_KEPT],
    values: SharedValues,
}

#[derive(Debug)]
struct Kept {
    filter_id: usize,
    of: Span,
    page: Arc<Page>,
}

/// The range of a page: after a position, up to a revision, with or without the previous records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) after: Position,
    pub(super) upto: Revision,
    pub(super) with_previous: bool,
    /// Whether the page must end early, because memory is scarce.
    pub(super) is_small: bool,
}

impl Span {
    pub(super) const fn limits(self) -> PageLimits {
        if self.is_small { SMALL_PAGE } else { PAGE }
    }
}

impl Pages {
    /// Returns the page of a span for a shared filter: from the cache, or read from `view`, which must contain
    /// `span.upto`.
    pub(super) fn read(
        &self,
        view: &ReadView,
        (shared_filter, filter): (&SharedFilter, &Filter),
        span: Span,
    ) -> Result<Arc<Page>, ViewError> {
        let read = || {
            watch::read(
                view,
                filter,
                span.with_previous,
                span.after,
                span.upto,
                span.limits(),
            )
            .map(|page| self.share(page))
        };
        if shared_filter.members.load(Ordering::Relaxed) < 2 {
            return read();
        }
        let Some(place) = self.kept.get(shared_filter.id % limits::WATCH_PAGES_KEPT) else {
            return read();
        };
        if let Some(kept) = &*place.lock()
            && (kept.filter_id, kept.of) == (shared_filter.id, span)
        {
            return Ok(Arc::clone(&kept.page));
        }
        let page = read()?;
        if page.bytes <= limits::WATCH_PAGE_BYTES {
            let kept = Kept {
                filter_id: shared_filter.id,
                of: span,
                page: Arc::clone(&page),
            };
            let before = place.lock().replace(kept);
            // Dropped after the lock is released, because the page may be large.
            drop(before);
        }
        Ok(page)
    }

    /// Returns the page without copies of large values that other watchers hold.
    pub(super) fn share(&self, mut page: Page) -> Arc<Page> {
        self.values.share(&mut page);
        Arc::new(page)
    }

    /// Removes all cached pages.
    pub(super) fn clear(&self) {
        self.values.clear();
        for place in &self.kept {
            place.lock().take();
        }
    }
}
