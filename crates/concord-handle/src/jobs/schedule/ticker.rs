//! Makes the ticks of a queue's schedules, a few at a time, and corrects those that a wrong clock has stored.
//!
//! A tick advances the row in the transaction that enqueues its job. A correction does not repeat the last tick. Earlier
//! ticks repeat only if the clock goes back by a day or more. For an interval, or an expression such as `*/15 * * * *`, a
//! minute is enough.

use std::collections::VecDeque;
use std::pin::pin;

use concord_core::ids::{Millis, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::Value;
use concord_query::queue::{DEAD, JOB, SCHEDULE};
use concord_value::ToDoc as _;
use futures::TryStreamExt as _;

use super::row::{Head, Row};
use super::stored::{self, Stored};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::jobs::Enqueue;
use crate::jobs::stored::{FORMAT, Keys, NEVER, NOW};
use crate::table::Tx;

/// The most ticks between two claims of a worker.
const TICKS_AT_ONCE: usize = 32;
/// A clock that has gone back by more than this makes a worker check all schedules.
const STEP_BACK_MIN: Millis = Millis::new(1_000);

/// By how much the last reading of the clock can be older than the tick of another worker.
const READING_AGE_MAX: Millis = Millis::new(5_000);
/// The shortest time between the corrections that a watch causes. A worker of release 0.6 with a wrong clock undoes each.
const CORRECTION_PAUSE: Millis = Millis::new(30_000);

/// What a worker knows of the schedules.
pub(in crate::jobs) struct Ticker {
    keys: Keys,
    /// The schedules that need a tick or a correction.
    pending: VecDeque<String>,
    /// No other schedule is due before this time.
    next_due: Timestamp,
    /// Whether the next read also looks for ticks beyond their rules, which costs more.
    must_check: bool,
    /// The latest time that the leader's clock has shown since the last check.
    latest: Timestamp,
    /// When the last tick was corrected.
    corrected_at: Timestamp,
}

/// What a transaction has done with a schedule.
#[derive(Default)]
struct Outcome {
    now: Timestamp,
    next: Timestamp,
    /// The time of a tick that was corrected.
    wrong: Option<Timestamp>,
    is_skipped: bool,
}

impl Ticker {
    pub(in crate::jobs) fn new(keys: &Keys) -> Self {
        Self {
            keys: keys.clone(),
            pending: VecDeque::new(),
            next_due: NOW,
            must_check: true,
            latest: NOW,
            corrected_at: NOW,
        }
    }

    /// Returns when [`Ticker::tick_some`] has work, or [`NEVER`] if there is no schedule.
    pub(in crate::jobs) fn next_due(&self) -> Timestamp {
        if self.pending.is_empty() {
            self.next_due
        } else {
            NOW
        }
    }

    /// Makes it read and check all schedules again.
    pub(in crate::jobs) const fn forget(&mut self) {
        self.next_due = NOW;
        self.must_check = true;
    }

    /// Takes note of a schedule that a watch has reported. One that cannot be read is due, so that its tick reports it.
    pub(in crate::jobs) fn note(&mut self, record: &Record) {
        let Ok(head) = record.parse::<Head>() else {
            self.next_due = NOW;
            return;
        };
        self.next_due = self.next_due.min(head.next);
        if head.is_beyond_rule(self.latest.plus(READING_AGE_MAX)) {
            self.next_due = self.next_due.min(self.corrected_at.plus(CORRECTION_PAUSE));
            self.must_check = true;
        }
    }

    /// Makes some of the ticks that are due at this time. A watch reports the schedules that this advances.
    pub(in crate::jobs) async fn tick_some(&mut self, db: &Concord, now: Timestamp) -> Result<(), Error> {
        if self.next_due() == NEVER {
            return Ok(());
        }
        if self.latest.since(now) > STEP_BACK_MIN {
            self.forget();
            self.latest = now;
        }
        self.latest = self.latest.max(now);
        if self.pending.is_empty() && self.next_due <= now {
            self.read(db, now).await?;
        }
        let names: Vec<String> = self.pending.iter().take(TICKS_AT_ONCE).cloned().collect();
        let ticks = names.iter().map(|name| tick(db, &self.keys, name));
        for (name, ticked) in names.iter().zip(futures::future::join_all(ticks).await) {
            match ticked {
                Ok(Some(outcome)) => self.note_outcome(name, &outcome),
                Ok(None) => {}
                Err(error) if db.is_passing(&error) || error.kind() == ErrorKind::ShuttingDown => {
                    return Err(error);
                }
                // Such as a full store. The tick stays due, and the next read tries again.
                Err(error) => {
                    tracing::warn!(queue = &*self.keys.name, schedule = name, %error, "a schedule cannot tick")
                }
            }
            self.pending.pop_front();
        }
        Ok(())
    }

    fn note_outcome(&mut self, name: &str, outcome: &Outcome) {
        self.next_due = self.next_due.min(outcome.next);
        self.latest = self.latest.max(outcome.now);
        if outcome.wrong.is_some() {
            self.corrected_at = outcome.now;
        }
        report_correction(&self.keys, name, outcome.wrong, outcome.next);
        if outcome.is_skipped {
            let queue = &*self.keys.name;
            tracing::info!(
                queue,
                schedule = name,
                "a tick is skipped, because the last job has not ended"
            );
        }
    }

    async fn read(&mut self, db: &Concord, now: Timestamp) -> Result<(), Error> {
        let mut records = pin!(db.scan().within(self.keys.range(SCHEDULE)).records());
        let (mut pending, mut first) = (VecDeque::new(), NEVER);
        while let Some(record) = records.try_next().await? {
            match record.parse::<Head>() {
                Ok(head) if head.next > now && !(self.must_check && head.is_beyond_rule(now)) => {
                    first = first.min(head.next);
                }
                Ok(_) | Err(_) => pending.push_back(name_of(&self.keys, &record)),
            }
        }
        // Workers that all began with the first schedule would conflict.
        pending.rotate_left(usize::from(u16::from_le_bytes(db.random()?)) % pending.len().max(1));
        self.pending = pending;
        self.next_due = first;
        self.must_check = false;
        Ok(())
    }
}

pub(super) fn name_of(keys: &Keys, record: &Record) -> String {
    String::from_utf8_lossy(keys.rest(SCHEDULE, record.key.as_bytes()).unwrap_or_default()).into_owned()
}

pub(super) fn report_correction(keys: &Keys, name: &str, wrong: Option<Timestamp>, next: Timestamp) {
    if let Some(wrong) = wrong {
        tracing::warn!(
            queue = &*keys.name,
            schedule = name,
            stored_ms = wrong.get(),
            next_ms = next.get(),
            "the stored tick of a schedule was beyond its next one, and is corrected. A clock was ahead, or the rules of \
             its time zone differ between workers"
        );
    }
}

/// Makes the tick of a schedule if it is due, and otherwise checks its time. `None`: the schedule was deleted.
async fn tick(db: &Concord, keys: &Keys, name: &str) -> Result<Option<Outcome>, Error> {
    let key = Key::new(keys.of(SCHEDULE, name))?;
    let ticked = db.inner_transaction(async |tx| {
        let Some(before) = Stored::read(tx, &key).await? else {
            return Ok(None);
        };
        let mut row = before.row.clone();
        if row.format != FORMAT {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "the schedule has an unknown format",
            ));
        }
        // After the row: with an older time, the tick of another worker would look wrong.
        let now = db.read_clock().await?;
        let (mut outcome, is_due) = (
            Outcome {
                now,
                ..Outcome::default()
            },
            row.next <= now,
        );
        if is_due {
            outcome.is_skipped = !add_job(tx, keys, name, &mut row, &before.job).await?;
            // I29: another tick of this time has read the same row, so only one of them commits.
            row.advance(now)?;
        } else {
            outcome.wrong = row.correct(now)?;
        }
        if is_due || outcome.wrong.is_some() {
            stored::write(tx, &key, Some(&before), &row, &before.job)?;
        }
        outcome.next = row.next;
        Ok(Some(outcome))
    });
    ticked.await
}

/// Enqueues the job of the next tick. Returns `false` if the tick is skipped.
async fn add_job(tx: &Tx, keys: &Keys, name: &str, row: &mut Row, job: &Value) -> Result<bool, Error> {
    if let Some(due) = row.job_due.filter(|_| row.skips_overlaps) {
        let key = |part| Key::new(keys.of(part, &format!("{name}@{due}")));
        if tx.has(key(JOB)?).await? && !tx.has(key(DEAD)?).await? {
            return Ok(false);
        }
    }
    let job = Enqueue::new(tx.concord(), Ok((keys.clone(), job.clone()))).within(tx);
    job.id(format!("{name}@{}", row.next)).of_tick(row.next).await?;
    row.job_due = Some(row.next);
    Ok(true)
}
