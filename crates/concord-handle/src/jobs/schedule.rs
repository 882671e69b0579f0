//! Schedules: rows that say when a queue gets its next job.
//!
//! A tick advances the row in the transaction that enqueues its job. Workers calculate the times, so the state machine
//! knows no time zone.

use std::pin::pin;
use std::time::{Duration, SystemTime};

use concord_core::ids::Timestamp;
use concord_core::record::Record;
use concord_value::ToDoc as _;
use futures::TryStreamExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::dispatch::NEVER;
use super::stored::{FORMAT, Keys, SCHEDULE, millis, system_time};
use super::{Enqueue, Queue};
use crate::concord::{Concord, IntoValue as _};
use crate::error::{Error, ErrorKind};
use crate::limits::{SCHEDULE_TEXT_BYTES_MAX, SCHEDULES_MAX};

const INTERVAL_MS_MIN: u64 = 100;

/// The times at which a queue gets a job: see [`Queue::ensure_schedule`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule(Rule);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Rule {
    EveryMs(u64),
    Cron { expression: String, zone: String },
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Stored {
    format: u32,
    rule: Rule,
    next: Timestamp,
    /// When the last tick was made. A changed rule continues after it, whatever the clock of its instance shows.
    last: Timestamp,
    job: serde_json::Value,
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

    /// Ticks by a cron expression such as `30 2 * * *`, in a time zone such as `Europe/Berlin` or `UTC`. A sixth field in
    /// front gives the seconds.
    ///
    /// If the clocks change, a fixed time of day ticks once: after a skipped hour, or in the first of two equal hours. An
    /// expression with `*` or a step in its time fields follows the local clock.
    ///
    /// # Errors
    ///
    /// `invalid_request` if the expression is invalid or never ticks, or if the time zone is unknown.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, zone: &str) -> Result<Self, Error> {
        let (expression, zone) = (expression.to_owned(), zone.to_owned());
        Self::checked(Rule::Cron { expression, zone })
    }

    fn checked(rule: Rule) -> Result<Self, Error> {
        rule.after(Timestamp::new(0)).map(|_| Self(rule))
    }

    /// Returns the first tick after a time, or `None` if the calendar ends before it.
    pub fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.0
            .after(Timestamp::new(since.as_millis().try_into().ok()?))
            .ok()
            .map(system_time)
    }
}

impl Rule {
    fn after(&self, time: Timestamp) -> Result<Timestamp, Error> {
        let next = match self {
            Self::EveryMs(every @ INTERVAL_MS_MIN..) => {
                Ok((time.get() - time.get() % every).saturating_add(*every))
            }
            Self::EveryMs(_) => Err(format!(
                "the interval of a schedule must be at least {INTERVAL_MS_MIN} ms"
            )),
            #[cfg(feature = "cron")]
            Self::Cron { expression, zone } => cron_after(expression, zone, time),
            #[cfg(not(feature = "cron"))]
            Self::Cron { .. } => Err("this program was built without the feature `cron`".to_owned()),
        };
        next.map(Timestamp::new).map_err(Error::invalid_request)
    }
}

#[cfg(feature = "cron")]
fn cron_after(expression: &str, zone: &str, time: Timestamp) -> Result<u64, String> {
    use croner::parser::{CronParser, FixedTimeRule, Year};
    if expression.len().max(zone.len()) > SCHEDULE_TEXT_BYTES_MAX {
        return Err(format!(
            "a cron expression or a time zone has at most {SCHEDULE_TEXT_BYTES_MAX} bytes"
        ));
    }
    let zone = jiff::tz::TimeZone::get(zone)
        .ok()
        .filter(|zone| !zone.is_unknown());
    let zone = zone.ok_or("unknown time zone: give a name such as `Europe/Berlin` or `UTC`")?;
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    let cron = parser
        .build()
        .parse(expression)
        .map_err(|error| format!("invalid cron expression {expression:?}: {error}"))?;
    let start = jiff::Timestamp::from_second((time.get() / 1_000).cast_signed())
        .map_err(|error| error.to_string())?;
    let next = cron.find_next_occurrence(&start.to_zoned_datetime(zone), false);
    let next = next.map_err(|_| format!("the cron expression {expression:?} matches no date"))?;
    Ok(next.timestamp().as_millisecond().cast_unsigned())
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
    /// [`Concord::transaction`].
    pub async fn ensure_schedule(
        &self,
        name: &str,
        schedule: Schedule,
        job: &T,
    ) -> Result<SystemTime, Error> {
        let job: serde_json::Value = concord_value::row::changed(None, job)?.parse()?;
        if !(1..=SCHEDULE_TEXT_BYTES_MAX).contains(&name.len()) {
            let message = format!("the name of a schedule must have 1 to {SCHEDULE_TEXT_BYTES_MAX} bytes");
            return Err(Error::invalid_request(message));
        }
        let (db, rule) = (&self.concord, &schedule.0);
        let table = db.table::<Stored>(self.keys()?.of(SCHEDULE, ""));
        let ensured = db.transaction(async |tx| {
            let (stored, now) = (tx.get(&table, name).await?, db.timestamp());
            let last = stored.as_ref().map(|stored| stored.last).unwrap_or_default();
            let next = match &stored {
                // A tick that is due stays due.
                Some(stored) if stored.rule == *rule || stored.next <= now => stored.next,
                None if table.count().await? >= SCHEDULES_MAX => {
                    let message = format!("a queue has at most {SCHEDULES_MAX} schedules");
                    return Err(Error::new(ErrorKind::QuotaExceeded, message));
                }
                Some(_) | None => rule.after(now.max(last))?,
            };
            let wanted = Stored {
                format: FORMAT,
                rule: rule.clone(),
                next,
                last,
                job: job.clone(),
            };
            if stored.as_ref() != Some(&wanted) {
                tx.put(&table, name, &wanted)?;
            }
            Ok(system_time(next))
        });
        ensured.await
    }

    /// Deletes a schedule, and returns whether it existed. Its jobs stay.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::delete`].
    pub async fn delete_schedule(&self, name: &str) -> Result<bool, Error> {
        Ok(self
            .concord
            .delete(self.keys()?.of(SCHEDULE, name))
            .await?
            .existed)
    }
}

/// Returns when a stored schedule is due. One that cannot be read is due, so that its tick reports it.
pub(super) fn next_of(record: &Record) -> Timestamp {
    record
        .parse::<Stored>()
        .map(|stored| stored.next)
        .unwrap_or_default()
}

/// Makes the ticks that are due, and returns when the next one is. A watch reports the schedules that this advances.
pub(super) async fn tick_all(db: &Concord, keys: &Keys) -> Result<Timestamp, Error> {
    let (mut records, mut first) = (pin!(db.scan().prefix(keys.of(SCHEDULE, "")).records()), NEVER);
    while let Some(record) = records.try_next().await? {
        let name = String::from_utf8_lossy(keys.rest(SCHEDULE, &record.key).unwrap_or_default());
        match next_of(&record) {
            next if next > db.timestamp() => first = first.min(next),
            _ => match tick(db, keys, &name).await {
                Ok(()) => {}
                Err(error) if db.is_passing(&error) || error.kind() == ErrorKind::ShuttingDown => {
                    return Err(error);
                }
                // Such as a full store. The tick stays due, and the next sweep tries again.
                Err(error) => {
                    tracing::warn!(queue = &*keys.name, schedule = &*name, %error, "a schedule cannot tick")
                }
            },
        }
    }
    Ok(first)
}

async fn tick(db: &Concord, keys: &Keys, name: &str) -> Result<(), Error> {
    let table = db.table::<Stored>(keys.of(SCHEDULE, ""));
    let ticked = db.transaction(async |tx| {
        let now = db.timestamp();
        let Some(mut stored) = tx.get(&table, name).await?.filter(|stored| stored.next <= now) else {
            return Ok(());
        };
        if stored.format != FORMAT {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "the schedule has an unknown format",
            ));
        }
        let job = Enqueue::new(db, Ok((keys, crate::Doc(&stored.job).into_value()?))).within(tx);
        job.id(format!("{name}@{}", stored.next))
            .at(system_time(stored.next))
            .await?;
        // I29: another tick of this time has read the same row, so only one of them commits.
        (stored.next, stored.last) = (stored.rule.after(now)?, now);
        tx.put(&table, name, &stored)
    });
    ticked.await
}
