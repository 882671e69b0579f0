//! Jobs and schedules: work that any instance of a program does later. See [`Concord::queue`].
//!
//! They are built from keys, leases, transactions and watches. `docs/reference/key-layout.md` describes the keys.
//!
//! ```text
//!   enqueue, tick ─▶ waiting ── claim: counts an attempt ─▶ running ── completion ─▶ deleted
//!                      ▲  ▲                                  │   │
//!                      │  └─ failure, snooze, lost worker ───┘   └─ last failure ─▶ dead
//!                      └──────────────────── retry by hand ──────────────────────────┘
//! ```
//!
//! A cancellation deletes a job in any state, and a replacement makes it a new waiting one.

// What programs and operators ask for.
mod clear;
mod dead;
mod enqueue;
mod find;
mod list;
mod schedule;
mod status;

// The rules for workers. They start no task, and know no closure of a program.
mod backlog;
mod claim;
mod end;
mod monitor;
mod notices;
mod stored;
mod suspects;

// The worker of a Rust program.
mod attempt;
mod dispatch;
mod signals;
mod worker;

// The jobs and the workers of an interface's clients.
#[cfg(feature = "embedded")]
pub(crate) mod hosted;
#[cfg(feature = "embedded")]
pub(crate) mod step;

#[cfg(test)]
mod tests;

use std::fmt;
use std::marker::PhantomData;

pub use self::attempt::Job;
pub use self::dead::{DeadJob, DeadJobs};
pub use self::enqueue::{Enqueue, Enqueued};
pub use self::find::{JobInfo, JobState};
pub use self::list::JobPage;
pub use self::schedule::{Schedule, ScheduleInfo};
pub use self::signals::{GiveUp, JobError, Snooze};
use self::stored::Keys;
pub use self::worker::Worker;
use crate::concord::Concord;
use crate::error::Error;
pub use crate::queue_status::QueueStatus;

/// # Jobs
impl Concord {
    /// Returns a queue of jobs of the type `T`. Its name follows the rules for locks; otherwise its operations fail
    /// with `invalid_request`.
    ///
    /// A job runs at least once, so its effects outside the store can repeat. The writes of [`Job::complete`] happen
    /// exactly once.
    pub fn queue<T>(&self, name: impl AsRef<str>) -> Queue<T> {
        Queue {
            concord: self.clone(),
            keys: stored::keys_of(name.as_ref()),
            job: PhantomData,
        }
    }
}

/// Jobs of one type: see [`Concord::queue`].
pub struct Queue<T> {
    concord: Concord,
    keys: Result<Keys, Error>,
    job: PhantomData<fn() -> T>,
}

impl<T> Queue<T> {
    fn keys(&self) -> Result<&Keys, Error> {
        self.keys.as_ref().map_err(Error::clone)
    }
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Self {
        Self {
            concord: self.concord.clone(),
            keys: self.keys.clone(),
            job: PhantomData,
        }
    }
}

impl<T> fmt::Debug for Queue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queue").field(&self.keys).finish()
    }
}
