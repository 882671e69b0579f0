//! The ends of an attempt, and where each one moves the job.
//!
//! Every end deletes the key of the claim, and only if that key is unchanged. So an attempt has at most one end.

use std::time::Duration;

use concord_query::queue::{AT_ONCE, DEAD, JOB, WAITING};

use super::stored::{Entry, Keys, State, cut, succeeded};
use super::suspects::Crash;
use crate::concord::{Concord, Now};
use crate::error::{Error, ErrorKind};
use crate::limits::{JOB_CRASHES_MAX, JOB_ERROR_BYTES_MAX};
use crate::txn::{Transaction, key};

/// The shortest pause after a crash. A follower needs this long to notice that another one is gone.
const CRASH_PAUSE: Duration = Duration::from_secs(5);

/// The key of a dead job is at least this much shorter than that of a running one, with room for a longer length.
const DEAD_SAVES_BYTES: usize = 16;

const WORKER_LOST: &str =
    "worker lost: its process has ended, it could not reach the cluster, or a job has blocked its threads";

/// How an attempt ends.
pub(super) enum End {
    Done,
    /// The attempt does not count.
    Released,
    /// The attempt does not count, and the job waits this long.
    Snoozed(Duration),
    Failed(String),
    /// No attempt can succeed.
    GivenUp(String),
    Crashed(Crash),
}

impl End {
    /// Returns the end of an attempt that has reached this time limit.
    pub(super) fn overdue(limit: Duration) -> Self {
        Self::Failed(format!("the time limit of {limit:?} has passed"))
    }
}

/// When a failed job runs again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retries {
    pub(super) attempts: u32,
    pub(super) backoff: (Duration, Duration),
    pub(super) risks_quorum: bool,
}

impl Retries {
    /// Ends an attempt, or returns `false` if it has ended already. So it is safe to repeat after an unknown outcome.
    pub(super) async fn end(
        &self,
        db: &Concord,
        keys: &Keys,
        entry: &Entry,
        end: &End,
    ) -> Result<bool, Error> {
        let change = match end {
            End::Done => entry.removal().then(key(keys.of(JOB, &entry.id)).delete()),
            End::Released => release(keys, entry),
            End::Snoozed(pause) => {
                let to = waiting_key(keys, entry, db.clock().await?, *pause);
                entry.moved(&to, &uncounted(&entry.state))
            }
            End::Failed(reason) | End::GivenUp(reason) => {
                return self.fail(db, keys, entry, end, reason).await;
            }
            End::Crashed(_) => return self.fail(db, keys, entry, end, WORKER_LOST).await,
        };
        send(db, change).await
    }

    async fn fail(
        &self,
        db: &Concord,
        keys: &Keys,
        entry: &Entry,
        end: &End,
        reason: &str,
    ) -> Result<bool, Error> {
        let (before, now) = (&entry.state, db.clock().await?);
        let (is_crash, (counts, group)) = match end {
            End::Crashed(crash) => (true, crash.verdict(before)),
            End::Done | End::Released | End::Snoozed(_) | End::Failed(_) | End::GivenUp(_) => {
                (false, (true, before.group))
            }
        };
        let mut state = State {
            crashes: before.crashes.saturating_add((is_crash && counts).into()),
            error: cut(reason, JOB_ERROR_BYTES_MAX).to_owned(),
            failed_at: Some(Some(now.at)),
            group,
            ..if counts { before.clone() } else { uncounted(before) }
        };
        let is_used_up = state.attempts >= self.attempts || is_crash && state.crashes >= JOB_CRASHES_MAX;
        let is_dead = matches!(end, End::GivenUp(_)) || counts && is_used_up;
        let to = match is_dead {
            true => keys.of(DEAD, &entry.id),
            false => waiting_key(keys, entry, now, self.pause(db, &state, is_crash)?),
        };
        let mut has_ended = send(db, entry.moved(&to, &state)).await;
        if has_ended
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::QuotaExceeded)
        {
            // A full store takes no more bytes than the state has had.
            let room = before.error.len() + if is_dead { DEAD_SAVES_BYTES } else { 0 };
            state.error = cut(&state.error, room).to_owned();
            state.failed_at = before.failed_at.map(|time| time.and(Some(now.at)));
            // A new size of the group fits in place of an empty time.
            if state.group.is_some() && before.group.is_none() {
                let has_room = state.failed_at.take_if(|time| time.is_none()).is_some();
                state.group = state.group.filter(|_| has_room);
            }
            has_ended = send(db, entry.moved(&to, &state)).await;
        }
        let has_ended = has_ended?;
        if has_ended {
            tracing::warn!(
                queue = &*keys.name,
                id = entry.id,
                attempt = state.attempts,
                is_dead,
                error = reason,
                "an attempt of a job has failed"
            );
        }
        Ok(has_ended)
    }

    fn pause(&self, db: &Concord, state: &State, is_crash: bool) -> Result<Duration, Error> {
        let ((first, longest), [share]) = (self.backoff, db.random()?);
        let pause = first
            .saturating_mul(2_u32.saturating_pow(state.attempts.saturating_sub(1)))
            .min(longest);
        let is_guarded = is_crash && !self.risks_quorum;
        Ok((pause - pause / 1_024 * share.into()).max(if is_guarded { CRASH_PAUSE } else { Duration::ZERO }))
    }
}

/// Returns the change that makes a claimed job due again at once, without counting its attempt.
pub(super) fn release(keys: &Keys, entry: &Entry) -> Transaction {
    let to = keys.numbered(AT_ONCE, entry.state.due.get(), &entry.id);
    entry.moved(&to, &uncounted(&entry.state))
}

fn uncounted(state: &State) -> State {
    State {
        attempts: state.attempts.saturating_sub(1),
        ..state.clone()
    }
}

fn waiting_key(keys: &Keys, entry: &Entry, now: Now, pause: Duration) -> String {
    match pause {
        Duration::ZERO => keys.numbered(AT_ONCE, now.at.get(), &entry.id),
        _ => keys.numbered(WAITING, now.after(pause).get(), &entry.id),
    }
}

/// Returns whether the claim was still unchanged.
async fn send(db: &Concord, change: Transaction) -> Result<bool, Error> {
    Ok(succeeded(&db.txn().then(change).compress(false).await?, 0))
}
