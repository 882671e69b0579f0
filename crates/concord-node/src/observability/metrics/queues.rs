//! The figures of all queues of jobs in a view, for the metrics and the health check.
//!
//! The tree counts the keys of a range without visiting them, so the cost does not grow with the number of jobs.

use concord_auth::Policy;
use concord_core::document::packed::{Head, head, skip};
use concord_core::ids::Timestamp;
use concord_core::key::KeyRange;
use concord_core::record::RecordRef;
use concord_core::view::{Direction, ReadView};
use concord_query::queue::{self, DEAD, PAUSED, QueueKeys, RUNNING, SCHEDULE, WAITING, WORKER};

use super::OTHERS;

/// The most queues that are read.
const QUEUES_MAX: usize = 10_000;
/// The most schedules that are read of each queue, and about the most of all queues.
const SCHEDULES_MAX: usize = 1_000;
const ALL_SCHEDULES_MAX: usize = 100_000;
/// The number of queues with metrics of their own. The others share one series.
const QUEUES_MEASURED: usize = 50;
/// Celery's result backend writes this key, or this key with `#` and a lease, when it has deleted results for room.
const EVICTED: &str = "@celery:evicted";

/// The figures of a queue.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct QueueFigures {
    /// The name, with its tenant.
    pub name: String,
    /// The waiting jobs that a worker may claim.
    pub due: u64,
    /// The other waiting jobs.
    pub delayed: u64,
    /// The claimed jobs.
    pub running: u64,
    /// The dead jobs.
    pub dead: u64,
    /// The workers.
    pub workers: u64,
    /// Whether it is paused.
    pub is_paused: bool,
    /// For how long the oldest due job has been due.
    pub oldest_due_ms: u64,
    /// For how long the oldest due tick has been due.
    pub tick_late_ms: u64,
    schedules: usize,
}

/// The queues of a view.
#[derive(Debug)]
#[non_exhaustive]
pub struct Queues {
    /// Those without a tenant, and then those of each tenant.
    pub all: Vec<QueueFigures>,
    /// `false` if there are too many to read them all.
    pub is_complete: bool,
    /// Whether results of Celery have recently expired early.
    pub(crate) has_evicted_results: bool,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            is_complete: true,
            has_evicted_results: false,
        }
    }
}

/// Returns the ids of the tenants that begin with `prefix` and have keys of queues.
pub fn tenants_with_queues(view: &ReadView, prefix: &str) -> Vec<String> {
    tenants_with(view, prefix, |id| {
        first(view, &KeyRange::prefix(queue::root(Some(id)))).is_some()
    })
}

/// Returns the ids of the tenants that begin with `prefix` and pass a test.
pub(super) fn tenants_with(view: &ReadView, prefix: &str, test: impl Fn(&str) -> bool) -> Vec<String> {
    let mut ids = Policy::of(view).tenant_ids(prefix);
    ids.retain(|id| test(id));
    ids
}

impl Queues {
    /// Reads the queues, and judges them by this time.
    pub(crate) fn of(view: &ReadView, now: Timestamp) -> Self {
        let (mut queues, tenants) = (Self::default(), tenants_with_queues(view, ""));
        queues.has_evicted_results = view.contains_key(EVICTED.as_bytes())
            || first(view, &KeyRange::prefix(format!("{EVICTED}#"))).is_some();
        let (mut visits, mut schedules) = (0, 0);
        for tenant in [None]
            .into_iter()
            .chain(tenants.iter().map(|id| Some(id.as_str())))
        {
            let root = queue::root(tenant);
            let mut range = KeyRange::prefix(root.clone());
            while let Some(key) = first(view, &range) {
                if visits >= QUEUES_MAX || schedules >= ALL_SCHEDULES_MAX {
                    queues.is_complete = false;
                    return queues;
                }
                let (bare, rest) = queue::split_first(&root, &key);
                if let Some(bare) = bare {
                    let name = tenant.map_or_else(|| bare.to_owned(), |tenant| format!("{tenant}#{bare}"));
                    let figures = QueueFigures::of(view, &QueueKeys::new(&name), now);
                    schedules += figures.schedules;
                    queues.all.push(figures);
                }
                range = range.intersection(&rest);
                visits += 1;
            }
        }
        queues
    }

    /// Returns the queues with the most jobs, and one entry for all others. That has the sums of their numbers, and the
    /// greatest ages.
    pub(crate) fn into_measured(mut self) -> Vec<QueueFigures> {
        let jobs = |queue: &QueueFigures| queue.due + queue.delayed + queue.running + queue.dead;
        // The sort is stable, so every scrape names the same ones of equal queues.
        self.all.sort_by_key(|queue| std::cmp::Reverse(jobs(queue)));
        let mut named = Vec::new();
        let mut others = QueueFigures {
            name: OTHERS.to_owned(),
            ..QueueFigures::default()
        };
        for queue in self.all {
            if named.len() < QUEUES_MEASURED && queue.name != OTHERS {
                named.push(queue);
            } else {
                others.add(&queue);
            }
        }
        named.push(others);
        named
    }
}

impl QueueFigures {
    fn of(view: &ReadView, keys: &QueueKeys, now: Timestamp) -> Self {
        let count = |range: KeyRange| view.count(&range, None).unwrap_or_default();
        let age = |range: KeyRange| {
            let due = first(view, &range).map(|key| keys.parse(WAITING, &key).0);
            due.map_or(0, |due| now.get().saturating_sub(due))
        };
        let (delayed, schedules) = (count(keys.delayed(now)), keys.range(SCHEDULE));
        let ticks = view.records(&schedules, Direction::Ascending).take(SCHEDULES_MAX);
        // A schedule that cannot be read never ticks.
        let ticks: Vec<u64> = ticks.map(|record| next_tick(&record).unwrap_or(0)).collect();
        Self {
            name: keys.name.to_string(),
            due: count(keys.range(WAITING)).saturating_sub(delayed),
            delayed,
            running: count(keys.range(RUNNING)),
            dead: count(keys.range(DEAD)),
            workers: count(keys.range(WORKER)),
            is_paused: view.contains_key(keys.of(PAUSED, "").as_bytes()),
            oldest_due_ms: age(keys.at_once()).max(age(keys.timed())),
            tick_late_ms: ticks
                .iter()
                .min()
                .map_or(0, |next| now.get().saturating_sub(*next)),
            schedules: ticks.len(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.due += other.due;
        self.delayed += other.delayed;
        self.running += other.running;
        self.dead += other.dead;
        self.workers += other.workers;
        self.is_paused |= other.is_paused;
        self.oldest_due_ms = self.oldest_due_ms.max(other.oldest_due_ms);
        self.tick_late_ms = self.tick_late_ms.max(other.tick_late_ms);
    }
}

pub(super) fn first(view: &ReadView, range: &KeyRange) -> Option<Vec<u8>> {
    let record = view.records(range, Direction::Ascending).next()?;
    Some(record.key().to_vec())
}

/// Returns the field `next` of a schedule, without decoding its job.
fn next_tick(record: &RecordRef<'_>) -> Option<u64> {
    if record.format() != concord_core::ValueFormat::Document {
        return None;
    }
    let value = record.value().ok()?;
    let (Head::Map(fields), mut rest) = head(&value)? else {
        return None;
    };
    for _ in 0..fields {
        let (name, item) = head(rest)?;
        if let (Head::String(b"next"), (Head::Integer(next), _)) = (name, head(item)?) {
            return next.as_u64();
        }
        rest = skip(item, 1)?.0;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_labels_are_bounded_and_hide_no_dead_job_and_no_age() {
        let queue = |name: String, dead| QueueFigures {
            name,
            dead,
            oldest_due_ms: 1_000 - dead,
            ..QueueFigures::default()
        };
        let mut all: Vec<_> = (1..=60).map(|dead| queue(format!("q{dead}"), dead)).collect();
        all.push(queue(OTHERS.to_owned(), 100));
        let measured = Queues {
            all,
            ..Queues::default()
        }
        .into_measured();
        let (others, named) = measured.split_last().unwrap();
        assert_eq!((named.len(), &*named[0].name), (QUEUES_MEASURED, "q60"));
        assert_eq!((others.dead, others.oldest_due_ms), (100 + 55, 999));
    }
}
