//! Schedules: rows that say when a queue gets its next job.
//!
//! Workers calculate the times, so the state machine knows no time zone. `rule` has the calendar, `row` decides which tick
//! is the next one, and `ticker` makes the ticks.

#[cfg(feature = "cron")]
mod cron;
mod row;
mod rule;
mod stored;
mod ticker;

use std::fmt;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use concord_core::ids::Timestamp;
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::Value;
use concord_query::queue::SCHEDULE;
use concord_value::ToDoc as _;
use futures::TryStreamExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::row::{Head, Row};
use self::rule::Rule;
use self::stored::Stored;
pub(super) use self::ticker::Ticker;
use super::Queue;
use super::stored::{Keys, millis, system_time};
use crate::concord::retried::has_write_id;
use crate::error::{Error, ErrorKind};
use crate::limits::{SCHEDULE_TEXT_BYTES_MAX, SCHEDULES_MAX};
use crate::queue_status::{SCHEDULES_READ_MAX, is_overdue};

/// The times at which a queue gets a job: see [`Queue::ensure_schedule`]. `Display` shows its rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule(Rule, Overlaps);

/// What a tick does while the job of an earlier one has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overlaps {
    Allow,
    Skip,
}

impl Schedule {
    /// Ticks at each multiple of the interval since 1970 in UTC: an hour gives every full hour.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an interval below 100 ms.
    pub fn every(interval: Duration) -> Result<Self, Error> {
        Self::checked(Rule::EveryMs(millis(interval)))
    }

    /// Ticks by an expression of crontab such as `30 2 * * *`, in a time zone such as `Europe/Berlin` or `UTC`. A sixth
    /// field in front gives the seconds. `docs/reference/cron.md` has the grammar.
    ///
    /// If the clocks change, a fixed time of day ticks once: after a skipped hour, or in the first of two equal hours. An
    /// expression with `*` or a step in its time fields follows the local clock.
    ///
    /// # Errors
    ///
    /// `invalid_request` if the expression is invalid, ambiguous or never ticks, or if the time zone is unknown.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, zone: &str) -> Result<Self, Error> {
        let expression = cron::accepted(expression).map_err(Error::invalid_request)?;
        let zone = zone.to_owned();
        Self::checked(Rule::Cron { expression, zone })
    }

    /// Skips a tick while the last job of this schedule is waiting or running. A dead job has ended.
    #[must_use]
    pub fn skip_overlaps(mut self) -> Self {
        self.1 = Overlaps::Skip;
        self
    }

    fn checked(rule: Rule) -> Result<Self, Error> {
        rule.after(Timestamp::new(0)).map(|_| Self(rule, Overlaps::Allow))
    }

    /// Returns the first tick after a time, or `None` if the calendar ends before it.
    pub fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let tick = self.0.after(Timestamp::new(since.as_millis().try_into().ok()?));
        Some(system_time(tick.ok()?.at))
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Rule::EveryMs(every) => {
                write!(
                    f,
                    "every {}",
                    concord_query::duration::format(Duration::from_millis(*every))
                )?;
            }
            Rule::Cron { expression, zone } => write!(f, "{expression} in {zone}")?,
        }
        match self.1 {
            Overlaps::Allow => Ok(()),
            Overlaps::Skip => f.write_str(", skips overlaps"),
        }
    }
}

/// A stored schedule: see [`Queue::schedules`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// The name.
    pub name: String,
    /// The rule. `None` if the row cannot be read. Such a schedule is overdue.
    pub schedule: Option<Schedule>,
    /// The time of the next tick.
    pub next: SystemTime,
    /// Whether that tick is more than a minute late.
    pub is_overdue: bool,
}

impl<T: Serialize + DeserializeOwned> Queue<T> {
    /// Stores a schedule, by which the workers of this queue enqueue `job`. Returns the time of its next tick.
    ///
    /// Every instance can call this at every start. Each tick adds one job, whose id is `NAME@MILLISECONDS`. If no worker
    /// has run for several ticks, they give one job together. A changed schedule or job replaces the stored one.
    ///
    /// # Errors
    ///
    /// `invalid_request` unless the name has 1 to 200 bytes; `quota_exceeded` above 1,000 schedules; otherwise those of
    /// [`Concord::transaction`](crate::Concord::transaction).
    pub async fn ensure_schedule(
        &self,
        name: &str,
        schedule: Schedule,
        job: &T,
    ) -> Result<SystemTime, Error> {
        let job = concord_value::row::changed(None, job)?;
        self.ensure_packed_schedule(name, schedule, job).await
    }

    /// Does the same as [`Queue::ensure_schedule`] with the job as a document: for interfaces.
    #[doc(hidden)]
    pub async fn ensure_packed_schedule(
        &self,
        name: &str,
        schedule: Schedule,
        job: Value,
    ) -> Result<SystemTime, Error> {
        if !(1..=SCHEDULE_TEXT_BYTES_MAX).contains(&name.len()) {
            let message = format!("the name of a schedule must have 1 to {SCHEDULE_TEXT_BYTES_MAX} bytes");
            return Err(Error::invalid_request(message));
        }
        let (db, keys) = (&self.concord, self.keys()?);
        let table = db.table::<Row>(keys.of(SCHEDULE, ""));
        let key = Key::new(keys.of(SCHEDULE, name))?;
        let ensured = db.inner_transaction(async |tx| {
            let stored = Stored::read(tx, &key).await?;
            let is_refused = stored.is_none() && table.count().await? >= SCHEDULES_MAX;
            let now = db.read_clock().await?;
            let mut row = Row::ensured(stored.as_ref().map(|stored| stored.row.clone()), &schedule, now)?;
            let wrong = row.correct(now)?;
            let is_stored = stored
                .as_ref()
                .is_some_and(|stored| stored.row == row && stored.job == job);
            // I21: a request with a write id must use it, or a late retry could undo a later change.
            if !is_refused && (!is_stored || has_write_id()) {
                stored::write(tx, &key, stored.as_ref(), &row, &job)?;
            }
            Ok::<_, Error>((row.next, wrong, is_refused))
        });
        let (next, wrong, is_refused) = ensured.await?;
        if is_refused && !db.has_committed_before().await? {
            let message = format!("a queue has at most {SCHEDULES_MAX} schedules");
            return Err(Error::new(ErrorKind::QuotaExceeded, message));
        }
        ticker::report_correction(keys, name, wrong, next);
        Ok(system_time(next))
    }

    /// Deletes a schedule, and returns whether it existed. Its jobs stay.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::delete`](crate::Concord::delete).
    pub async fn delete_schedule(&self, name: &str) -> Result<bool, Error> {
        Ok(self
            .concord
            .delete(self.keys()?.of(SCHEDULE, name))
            .await?
            .existed)
    }
}

impl<T> Queue<T> {
    /// Returns the schedules, in the order of their names.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`](crate::Concord::scan).
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>, Error> {
        let (db, keys) = (&self.concord, self.keys()?);
        let now = db.clock().await?.at;
        let mut records = pin!(db.scan().within(keys.range(SCHEDULE)).listing().records());
        let mut all = Vec::new();
        while all.len() < SCHEDULES_READ_MAX
            && let Some(record) = records.try_next().await?
        {
            all.push(ScheduleInfo::of(keys, &record, now));
        }
        Ok(all)
    }
}

impl ScheduleInfo {
    fn of(keys: &Keys, record: &Record, now: Timestamp) -> Self {
        let head = record.parse::<Head>().ok();
        let next = head.as_ref().map(|head| head.next).unwrap_or_default();
        Self {
            name: ticker::name_of(keys, record),
            schedule: head.map(Head::into_schedule),
            next: system_time(next),
            is_overdue: is_overdue(next, now),
        }
    }
}
