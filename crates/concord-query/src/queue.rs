//! The keys of a queue of jobs, which the handle writes, and which a node reads for its metrics and its health.
//!
//! Not here: the rules by which jobs move between these keys. `docs/reference/key-layout.md` describes the format.

use std::sync::Arc;

use concord_core::ids::Timestamp;
use concord_core::key::KeyRange;

/// The start of the keys of all queues, after the namespace of a tenant if they have one. No tenant's id begins with `@`.
pub const ROOT: &str = "@queue:";

/// Dead jobs.
pub const DEAD: &str = "dead#";
/// The values of jobs.
pub const JOB: &str = "job#";
/// Claims.
pub const RUNNING: &str = "running#";
/// Schedules. This part and the following ones are neighbours, so that one watch covers them.
pub const SCHEDULE: &str = "schedule#";
/// Claims that were cancelled, until their workers have ended the attempts.
pub const STOPPED: &str = "stopped#";
/// Waiting jobs.
pub const WAITING: &str = "waiting#";
/// The waiting jobs that are due whatever any clock says. The sign takes the position of the first digit, so release 0.6
/// reads the rest as a due time.
pub const AT_ONCE: &str = "waiting#+";
/// Workers.
pub const WORKER: &str = "worker#";
/// The key that exists while the queue is paused.
pub const PAUSED: &str = "workers#paused";

/// A schedule is overdue if its tick is this many milliseconds late.
pub const OVERDUE_MS: u64 = 60_000;

/// The length of the number in the key of a job.
const DIGITS: usize = 16;

/// The keys of one queue.
#[derive(Clone, Debug)]
pub struct QueueKeys {
    /// The name, with its tenant.
    pub name: Arc<str>,
    prefix: Arc<str>,
}

/// Returns the start of the keys of all queues of a tenant, or of those without one.
pub fn root(tenant: Option<&str>) -> String {
    tenant.map_or_else(|| ROOT.to_owned(), |tenant| format!("{tenant}:{ROOT}"))
}

/// Takes the first key of a range below `root`. Returns the name of its queue, without a tenant, and the keys after that
/// queue. A key that belongs to no queue has no name.
pub fn split_first<'a>(root: &str, key: &'a [u8]) -> (Option<&'a str>, KeyRange) {
    let stem = key.split(|byte| *byte == b'#').next().unwrap_or_default();
    if stem == key {
        return (None, KeyRange::from([key, b"\0"].concat()));
    }
    let name = stem.get(root.len()..).and_then(|name| str::from_utf8(name).ok());
    (name, KeyRange::from([stem, b"$"].concat()))
}

impl QueueKeys {
    /// Returns the keys of a queue whose name is `NAME` or `TENANT#NAME`. Does not check the name.
    pub fn new(name: &str) -> Self {
        let prefix = match name.split_once('#') {
            Some((tenant, bare)) => format!("{}{bare}#", root(Some(tenant))),
            None => format!("{ROOT}{name}#"),
        };
        Self {
            name: name.into(),
            prefix: prefix.into(),
        }
    }

    /// Returns the start of all keys.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns a key of a part.
    pub fn of(&self, part: &str, rest: &str) -> String {
        [&self.prefix, part, rest].concat()
    }

    /// Returns all keys of a part.
    pub fn range(&self, part: &str) -> KeyRange {
        KeyRange::prefix(self.of(part, ""))
    }

    /// Returns the key of a job: with its due time in [`WAITING`] and [`AT_ONCE`], and with the lease of its worker in
    /// [`RUNNING`]. All have the same length, so a move adds nothing to a full store.
    pub fn numbered(&self, part: &str, number: u64, id: &str) -> String {
        match part {
            AT_ONCE => format!("{}{part}{:015x}#{id}", self.prefix, number.min(u64::MAX >> 4)),
            _ => format!("{}{part}{number:016x}#{id}", self.prefix),
        }
    }

    /// Returns the rest of a key of this part.
    pub fn rest<'a>(&self, part: &str, key: &'a [u8]) -> Option<&'a [u8]> {
        key.strip_prefix(self.prefix.as_bytes())?
            .strip_prefix(part.as_bytes())
    }

    /// Returns the number and the id in a key of [`WAITING`], [`RUNNING`] or [`STOPPED`]. A key that was written by hand
    /// gives a job that dies, and blocks no other.
    pub fn parse<'a>(&self, part: &str, key: &'a [u8]) -> (u64, &'a str) {
        let rest = str::from_utf8(self.rest(part, key).unwrap_or_default()).unwrap_or_default();
        let numbered = rest.split_once('#').filter(|(number, _)| number.len() == DIGITS);
        let numbered = numbered.and_then(|(number, id)| Some((u64::from_str_radix(number, 16).ok()?, id)));
        numbered.unwrap_or((0, rest))
    }

    /// Returns the waiting jobs that need no clock, in the order in which they have become due.
    pub fn at_once(&self) -> KeyRange {
        KeyRange::between(self.of(WAITING, ""), self.of(WAITING, "0"))
    }

    /// Returns the other waiting jobs, in the order of their due times.
    pub fn timed(&self) -> KeyRange {
        self.range(WAITING)
            .intersection(&KeyRange::from(self.of(WAITING, "0")))
    }

    /// Returns the waiting jobs that are not due at this time.
    pub fn delayed(&self, now: Timestamp) -> KeyRange {
        let first = self.numbered(WAITING, now.get().saturating_add(1), "");
        self.timed().intersection(&KeyRange::from(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_without_a_delay_is_never_delayed_and_keeps_its_number() {
        let keys = QueueKeys::new("acme#q");
        let [at_once, timed] = [AT_ONCE, WAITING].map(|part| keys.numbered(part, 0x1b58, "a#b"));
        assert_eq!(at_once, "acme:@queue:q#waiting#+000000000001b58#a#b");
        assert_eq!(at_once.len(), keys.numbered(RUNNING, 1, "a#b").len());
        for key in [&at_once, &timed] {
            assert_eq!(keys.parse(WAITING, key.as_bytes()), (0x1b58, "a#b"));
        }
        let is_delayed = |key: &str, now| keys.delayed(Timestamp::new(now)).contains(key.as_bytes());
        assert!(is_delayed(&timed, 0x1b57) && !is_delayed(&timed, 0x1b58) && !is_delayed(&at_once, 0));
        assert!(keys.at_once().contains(at_once.as_bytes()) && keys.timed().contains(timed.as_bytes()));
    }
}
