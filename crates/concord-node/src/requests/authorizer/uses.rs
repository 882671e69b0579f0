//! Records the last day on which each token was used.
//!
//! ```text
//!   authorize ── first use on a day ──> Uses ── collected for two seconds ──> one command, same policy revision
//! ```
//!
//! A request only pays for one comparison and never waits for the record. Each token is written at most once a day, or
//! once by each node that receives it within the same two seconds. A node that stops loses the uses that it has not
//! written yet.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use concord_auth::Principal;
use concord_auth::policy::TOKENS_MAX;
use concord_auth::token::TokenId;
use concord_raft::ports::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

const DAY_SECONDS: u64 = 86_400;

/// Tokens that were used for the first time on a day.
#[derive(Debug)]
pub(crate) struct Uses {
    clock: Arc<dyn Clock>,
    /// Days since the Unix epoch. A background task updates it, so that no request has to read the clock.
    pub(crate) today: AtomicU32,
    pub(crate) seen: Mutex<BTreeSet<TokenId>>,
    pub(crate) news: Notify,
}

/// The last day on which this node recorded a use of a token.
#[derive(Debug)]
pub(crate) struct LastUsed(AtomicU32);

impl Uses {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            today: AtomicU32::new(since_epoch(&*clock).0),
            clock,
            seen: Mutex::default(),
            news: Notify::new(),
        }
    }

    /// Returns the value of a token without a recorded use.
    pub(crate) const fn never() -> LastUsed {
        LastUsed(AtomicU32::new(0))
    }

    /// Whether this is the first use of the day.
    pub(crate) fn is_first(&self, noted: &LastUsed) -> bool {
        // An error of one day, or an additional record, does no harm.
        let today = self.today.load(Ordering::Relaxed);
        let is_first = noted.0.load(Ordering::Relaxed) != today;
        if is_first {
            noted.0.store(today, Ordering::Relaxed);
        }
        is_first
    }

    /// Queues a use to be recorded.
    pub(crate) fn note(&self, principal: &Principal) {
        let Some(id) = principal.secret_id() else { return };
        let mut seen = self.seen.lock();
        if (seen.len() as u64) < TOKENS_MAX && seen.insert(id) {
            self.news.notify_one();
        }
    }

    /// Updates the current day. Returns the time until it ends.
    pub(crate) fn turn(&self) -> Duration {
        let (day, left) = since_epoch(&*self.clock);
        self.today.store(day, Ordering::Relaxed);
        left
    }
}

/// Returns the days since the Unix epoch, and the time until the current day ends.
fn since_epoch(clock: &dyn Clock) -> (u32, Duration) {
    let seconds = clock.now().get() / 1_000;
    let day = u32::try_from(seconds / DAY_SECONDS).unwrap_or(u32::MAX);
    (day, Duration::from_secs(DAY_SECONDS - seconds % DAY_SECONDS))
}
