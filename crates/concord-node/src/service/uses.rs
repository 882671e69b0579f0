//! Records the last day on which each token was used.
//!
//! ```text
//!   authorize ── first use on a day ──> Uses ── collected for two seconds ──> one command, same policy revision
//! ```
//!
//! A request only pays for one comparison and never waits for the record. Each token is written at most once a day, or
//! once by each node that receives it within the same two seconds. A node that stops loses the uses that it has not
//! written yet.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use concord_auth::policy::TOKENS_MAX;
use concord_auth::token::TokenId;
use concord_auth::{Edit, Policy, Principal, authorize};
use concord_core::{Command, PolicyChange};
use concord_raft::StopReason;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::{CompressionMode, Service};
use crate::error::Error;
use crate::limits::{TOKEN_USES_AT_ONCE, TOKEN_USES_GATHERED, TOKEN_USES_RETRY};
use crate::local::WeakNode;

const DAY_SECONDS: u64 = 86_400;

/// Tokens that were used for the first time on a day.
#[derive(Debug)]
pub(crate) struct Uses {
    /// Days since the Unix epoch. [`run`] updates it, so that no request has to read the clock.
    today: AtomicU32,
    seen: Mutex<HashSet<TokenId>>,
    news: Notify,
}

/// The last day on which this node recorded a use of a token.
#[derive(Debug)]
pub(crate) struct LastUsed(AtomicU32);

impl Uses {
    pub(crate) fn new() -> Self {
        Self {
            today: AtomicU32::new(since_epoch().0),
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
    fn turn(&self) -> Duration {
        let (day, left) = since_epoch();
        self.today.store(day, Ordering::Relaxed);
        left
    }
}

/// Returns the days since the Unix epoch, and the time until the current day ends.
fn since_epoch() -> (u32, Duration) {
    let seconds = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let day = u32::try_from(seconds / DAY_SECONDS).unwrap_or(u32::MAX);
    (day, Duration::from_secs(DAY_SECONDS - seconds % DAY_SECONDS))
}

/// Writes the recorded uses to the store until the node stops.
pub(crate) async fn run(node: WeakNode, uses: Arc<Uses>, mut stopped: watch::Receiver<Option<StopReason>>) {
    loop {
        let day_ends = uses.turn();
        let is_news = tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => return,
            () = uses.news.notified() => true,
            () = tokio::time::sleep(day_ends) => false,
        };
        if !is_news {
            continue;
        }
        let mut pause = TOKEN_USES_GATHERED;
        loop {
            tokio::select! {
                biased;
                _ = stopped.wait_for(Option::is_some) => return,
                () = tokio::time::sleep(pause) => {}
            }
            let Some(concord) = node.upgrade() else { return };
            uses.turn();
            let day = uses.today.load(Ordering::Relaxed);
            let seen: Vec<TokenId> = uses.seen.lock().drain().collect();
            match concord.service().write_down(&seen, day).await {
                Ok(()) => break,
                Err(error) => {
                    tracing::debug!(%error, "cannot store the last use of tokens now, trying again");
                    uses.seen.lock().extend(seen);
                    pause = TOKEN_USES_RETRY;
                }
            }
        }
    }
}

impl Service {
    /// Returns the collector of token uses.
    pub(crate) fn uses(&self) -> Arc<Uses> {
        self.authorizer.uses()
    }

    /// Writes that these tokens were used on a day, a few hundred at a time.
    async fn write_down(&self, tokens: &[TokenId], day: u32) -> Result<(), Error> {
        for some in tokens.chunks(TOKEN_USES_AT_ONCE) {
            let edits = Policy::of(&self.views.load().view).mark_used(some, day);
            self.note_beside_the_policy(edits).await?;
            // Removes the records of tokens that were revoked in the meantime.
            let gone = Policy::of(&self.views.load().view).unmark_gone(some);
            self.note_beside_the_policy(gone).await?;
        }
        Ok(())
    }

    async fn note_beside_the_policy(&self, edits: Vec<Edit>) -> Result<(), Error> {
        if edits.is_empty() {
            return Ok(());
        }
        let command = authorize(
            &Principal::embedder(),
            Command::EditPolicy(PolicyChange::unjudged(edits)),
        )?;
        let deadline = Instant::now() + TOKEN_USES_RETRY;
        let applied = self.propose(command, CompressionMode::Skipped, deadline).await?;
        applied.map(drop).map_err(Error::from)
    }
}
