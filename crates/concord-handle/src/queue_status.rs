//! The numbers of a queue, which a node calculates and `jobs` returns.

use std::time::Duration;

use concord_core::ids::Timestamp;
use concord_query::queue::OVERDUE_MS;
use serde::{Serialize, Serializer};

/// The most schedules that are read of a queue. Concurrent callers can exceed its limit a little.
pub(crate) const SCHEDULES_READ_MAX: usize = 2_000;

/// The numbers of a queue, at one revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QueueStatus {
    /// The name of the queue.
    pub name: String,
    /// The jobs that are due, delayed, or between two attempts.
    pub waiting: u64,
    /// The waiting jobs that a worker may claim.
    pub due: u64,
    /// The other waiting jobs.
    pub delayed: u64,
    /// The jobs that a worker has claimed.
    pub running: u64,
    /// The jobs that no worker tries again.
    pub dead: u64,
    /// The workers whose leases have not expired.
    pub workers: u64,
    /// The schedules.
    pub schedules: u64,
    /// The schedules whose ticks are more than a minute late.
    pub overdue_schedules: u64,
    /// For how long the oldest due job has been due. Zero if none is due. Serialized as `oldest_due_ms`.
    #[serde(rename = "oldest_due_ms", serialize_with = "as_millis")]
    pub oldest_due: Duration,
    /// Whether [`Queue::pause`](crate::jobs::Queue::pause) keeps the workers from claiming jobs.
    pub is_paused: bool,
}

concord_core::wire_structs! {
    QueueStatus {
        name, waiting, due, delayed, running, dead, workers, schedules, overdue_schedules, oldest_due, is_paused,
    }
}

fn as_millis<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Returns whether the next tick of a schedule is late.
pub(crate) fn is_overdue(next: Timestamp, now: Timestamp) -> bool {
    now.since(next).get() > OVERDUE_MS
}
