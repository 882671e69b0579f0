//! The stored row of a schedule, and the choice of its next tick when clocks and time zones disagree (ADR 130).
//!
//! Release 0.6 keeps the fields that it does not know, but does not update them. So each is valid only as far as it says.

use concord_core::ids::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

use super::rule::{Rule, Tick};
use super::{Overlaps, Schedule};
use crate::error::Error;
use crate::jobs::stored::FORMAT;

/// A clock that goes back by less than this repeats no tick. The health check accepts such a difference between nodes.
const REPEAT_GUARD: Millis = Millis::new(60_000);
/// The same for a fixed time of day.
const FIXED_REPEAT_GUARD: Millis = Millis::new(86_400_000);
/// How far two versions of the rules of a time zone can differ.
const ZONE_SHIFT_MAX: Millis = Millis::new(2 * 3_600_000);

/// A schedule without its job, which `stored` keeps packed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) format: u32,
    rule: Rule,
    pub(super) next: Timestamp,
    /// When the last tick was made.
    last: Timestamp,
    #[serde(default)]
    pub(super) skips_overlaps: bool,
    /// The next tick, if its time is `next`.
    planned: Option<Tick>,
    /// The last tick that was made or skipped.
    ticked: Option<Tick>,
    /// The time of the last tick that has added a job.
    pub(super) job_due: Option<Timestamp>,
}

/// The part of a row that says when it ticks.
#[derive(Deserialize)]
pub(super) struct Head {
    rule: Rule,
    pub(super) next: Timestamp,
    #[serde(default)]
    skips_overlaps: bool,
}

impl Head {
    pub(super) fn into_schedule(self) -> Schedule {
        Schedule(
            self.rule,
            if self.skips_overlaps {
                Overlaps::Skip
            } else {
                Overlaps::Allow
            },
        )
    }

    /// Returns whether the tick lies beyond the rule's next one. [`Row::correct`] decides whether it has a reason to.
    pub(super) fn is_beyond_rule(&self, now: Timestamp) -> bool {
        self.next.since(now) > REPEAT_GUARD && self.rule.after(now).is_ok_and(|tick| tick.at < self.next)
    }
}

impl Row {
    /// Returns the row with this schedule.
    pub(super) fn ensured(
        stored: Option<Self>,
        Schedule(rule, overlaps): &Schedule,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let is_new = stored.is_none();
        let mut row = stored.unwrap_or_else(|| Self {
            format: FORMAT,
            rule: rule.clone(),
            next: now,
            last: Timestamp::default(),
            skips_overlaps: false,
            planned: None,
            ticked: None,
            job_due: None,
        });
        row.format = FORMAT;
        row.skips_overlaps = *overlaps == Overlaps::Skip;
        if is_new || row.rule != *rule {
            row.rule = rule.clone();
            // The local times belong to the former rule, and perhaps to another zone.
            for tick in row.planned.iter_mut().chain(&mut row.ticked) {
                tick.local = None;
            }
            // A tick that is due stays due.
            if is_new || row.next > now {
                row.plan(row.first_after(now)?);
            }
        }
        Ok(row)
    }

    /// Records that the next tick is made or skipped now.
    pub(super) fn advance(&mut self, now: Timestamp) -> Result<(), Error> {
        let unknown = Tick {
            at: self.next,
            local: None,
        };
        self.ticked = Some(self.planned_tick().unwrap_or(unknown));
        self.last = now;
        self.plan(self.first_after(now)?);
        Ok(())
    }

    /// Moves a tick that lies beyond the rule's next one back to that. Returns its former time.
    pub(super) fn correct(&mut self, now: Timestamp) -> Result<Option<Timestamp>, Error> {
        let mut right = self.first_after(now)?;
        // Release 0.6 does not record which tick it has made. Its clock and its rules for the zone may differ.
        if right.local.is_some() && self.planned_tick().is_none() && self.last.since(now) < FIXED_REPEAT_GUARD
        {
            right = self.first_after(now.max(self.last.plus(ZONE_SHIFT_MAX)))?;
        }
        if right.at >= self.next {
            return Ok(None);
        }
        let wrong = self.next;
        self.last = self.last.min(now);
        self.plan(right);
        Ok(Some(wrong))
    }

    fn planned_tick(&self) -> Option<Tick> {
        self.planned.filter(|tick| tick.at == self.next)
    }

    fn plan(&mut self, tick: Tick) {
        self.next = tick.at;
        self.planned = Some(tick);
    }

    /// Returns the rule's first tick after `now` that does not repeat a recent one.
    fn first_after(&self, now: Timestamp) -> Result<Tick, Error> {
        let is_small_step = self.last.since(now) < REPEAT_GUARD;
        let mut tick = self
            .rule
            .after(if is_small_step { now.max(self.last) } else { now })?;
        while let Some(ticked) = self.ticked.filter(|ticked| repeats(tick, *ticked)) {
            let later = self.rule.after(tick.at.max(ticked.at))?;
            if later.at <= tick.at {
                break;
            }
            tick = later;
        }
        Ok(tick)
    }
}

/// Returns whether a tick is the last one that was made, or lies shortly before it.
fn repeats(tick: Tick, ticked: Tick) -> bool {
    let (time, made, guard) = match (tick.local, ticked.local) {
        (Some(local), Some(made)) => (local, made, FIXED_REPEAT_GUARD),
        _ => (tick.at, ticked.at, REPEAT_GUARD),
    };
    time <= made && made.since(time) < guard
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    /// Midnight in UTC.
    const START: u64 = 20_000 * DAY;

    fn at(offset: u64) -> Timestamp {
        Timestamp::new(START + offset)
    }

    fn row(schedule: &Schedule) -> Row {
        Row::ensured(None, schedule, at(0)).unwrap()
    }

    fn nightly() -> Row {
        row(&Schedule::cron("30 2 * * *", "UTC").unwrap())
    }

    #[test]
    fn a_clock_that_was_a_year_ahead_stops_no_schedule_and_repeats_no_tick() {
        let every = row(&Schedule::every(std::time::Duration::from_secs(10)).unwrap());
        for (mut row, second) in [(every, 20_000), (nightly(), DAY + 150 * MINUTE)] {
            row.advance(at(365 * DAY)).unwrap();
            let wrong = row.next;
            assert_eq!(row.correct(at(1_000)).unwrap(), Some(wrong));
            assert_eq!((row.next, row.correct(at(2_000)).unwrap()), (at(second), None));
        }
    }

    #[test]
    fn a_clock_that_goes_back_repeats_no_time_of_day() {
        let mut row = row(&Schedule::cron("30 2,4 * * *", "UTC").unwrap());
        for time in [150, 270] {
            row.advance(at(time * MINUTE)).unwrap();
        }
        assert_eq!(
            (row.correct(at(HOUR)).unwrap(), row.next),
            (None, at(DAY + 150 * MINUTE))
        );
    }

    #[test]
    fn an_interval_outlasts_a_small_step_back_and_follows_a_large_one() {
        let mut row = row(&Schedule::every(std::time::Duration::from_secs(10)).unwrap());
        for time in [HOUR, HOUR + 10_000] {
            row.advance(at(time)).unwrap();
        }
        assert_eq!(row.correct(at(HOUR - 30_000)).unwrap(), None);
        assert!(row.correct(at(0)).unwrap().is_some() && row.next == at(10_000));
    }

    /// The other worker's rules for the zone put 02:30 an hour earlier.
    #[test]
    fn a_worker_with_other_rules_for_the_zone_repeats_no_local_time() {
        let mut row = nightly();
        row.plan(Tick {
            at: at(90 * MINUTE),
            local: Some(at(150 * MINUTE)),
        });
        row.advance(row.next).unwrap();
        assert_eq!(row.next, at(DAY + 150 * MINUTE));

        // The same after a tick by a worker of release 0.6.
        let mut row = nightly();
        (row.last, row.next) = (at(90 * MINUTE), at(DAY + 90 * MINUTE));
        assert_eq!(row.correct(at(91 * MINUTE)).unwrap(), None);
    }
}
