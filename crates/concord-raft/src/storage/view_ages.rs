//! Tracks the views that outlive the next publication, to report the age of the oldest one (ADR 94).
//!
//! A view keeps everything that later writes replace. One that is never dropped doubles the memory of a node over time.
//! Not here: the size of old views, and its bound (`old_views.rs`).

use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The length of the list below which ended views stay in it.
const KEPT_MIN: usize = 16;

/// A weak reference that lives as long as a view.
pub(crate) type WeakView = Weak<dyn Send + Sync>;

/// The old views that may still be alive.
#[derive(Debug, Default)]
pub(crate) struct ViewAges(Mutex<Tracked>);

#[derive(Debug, Default)]
struct Tracked {
    /// Oldest first, each with the time since when it is old.
    views: Vec<(WeakView, Instant)>,
    /// How many of them were alive at the last cleanup. The list has at most about twice as many.
    alive: usize,
}

impl Tracked {
    fn remove_ended(&mut self) {
        self.views.retain(|(view, _)| view.strong_count() > 0);
        self.alive = self.views.len();
    }
}

impl ViewAges {
    /// Records that a view is old from now on. Most views have ended by then, and cost nothing.
    pub(crate) fn track(&self, view: WeakView) {
        if view.strong_count() == 0 {
            return;
        }
        let mut tracked = self.0.lock();
        if tracked.views.len() >= KEPT_MIN.max(2 * tracked.alive) {
            tracked.remove_ended();
        }
        tracked.views.push((view, Instant::now()));
    }

    /// Returns the age of the oldest old view that is alive.
    pub(crate) fn oldest(&self) -> Option<Duration> {
        let mut tracked = self.0.lock();
        tracked.remove_ended();
        tracked.views.first().map(|(_, since)| since.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_forgotten_view_is_found_among_many_short_ones() {
        let ages = ViewAges::default();
        let forgotten = Arc::new(());
        ages.track(Arc::<()>::downgrade(&forgotten));
        for _ in 0..1_000 {
            tokio::time::advance(Duration::from_secs(1)).await;
            let short = Arc::new(());
            ages.track(Arc::<()>::downgrade(&short));
            assert!(ages.0.lock().views.len() <= KEPT_MIN);
        }
        assert_eq!(ages.oldest(), Some(Duration::from_secs(1_000)));
        drop(forgotten);
        assert_eq!(ages.oldest(), None);
    }
}
