//! Answered requests: their number by kind, their duration and their results.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::CommandKind;
use concord_raft::ReadConsistency;
use concord_raft::stats::HistogramCounts;
use concord_raft::stats::{Counter, Histogram};
use parking_lot::Mutex;

use crate::error::ErrorKind;
use crate::sharded::Sharded;

/// The kind of a request, as a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operation(pub(crate) CommandKind);

impl Operation {
    pub(crate) const fn name(self) -> &'static str {
        self.0.metric_name()
    }
}

const RESULTS: [&str; 4] = ["ok", "refused", "failed", "unknown"];

/// Classifies the result of a request by what its caller can do about it.
fn result_of(error: Option<ErrorKind>) -> usize {
    match error {
        None => 0,
        Some(ErrorKind::OutcomeUnknown) => 3,
        Some(
            ErrorKind::Corrupt | ErrorKind::StorageFailed | ErrorKind::BackupFailed | ErrorKind::AuditFailed,
        ) => 2,
        Some(kind) if kind.is_retryable() => 2,
        Some(_) => 1,
    }
}

const LEVELS: [&str; 3] = ["strong", "leader", "eventual"];

const fn level_of(consistency: ReadConsistency) -> usize {
    match consistency {
        ReadConsistency::Strong => 0,
        ReadConsistency::Leader => 1,
        ReadConsistency::Eventual => 2,
    }
}

/// The counters of one thread.
#[derive(Debug, Default)]
struct Shard {
    writes: [[Histogram; RESULTS.len()]; CommandKind::ALL.len()],
    reads: [Counter; LEVELS.len()],
    read_waits: [Histogram; LEVELS.len()],
}

/// The request metrics of one node.
#[derive(Debug)]
pub struct Requests {
    shards: Sharded<Shard>,
    /// Behind a lock, because errors are not on the fast path.
    errors: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
}

impl Requests {
    pub(crate) fn new() -> Self {
        Self {
            shards: Sharded::default(),
            errors: Mutex::default(),
        }
    }

    /// Counts an answered write.
    pub(crate) fn wrote(&self, operation: Operation, took: Duration, error: Option<ErrorKind>) {
        let by_result = self.shard().writes.get(operation.0 as usize);
        if let Some(times) = by_result.and_then(|all| all.get(result_of(error))) {
            times.record_time(took);
        }
        self.failed(operation.name(), error);
    }

    /// Counts a read that was answered without waiting.
    #[inline]
    pub(crate) fn read(&self, consistency: ReadConsistency) {
        if let Some(counter) = self.shard().reads.get(level_of(consistency)) {
            counter.add(1);
        }
    }

    /// Counts a read that had to wait for its view.
    pub(crate) fn waited(&self, consistency: ReadConsistency, took: Duration, error: Option<ErrorKind>) {
        if let Some(times) = self.shard().read_waits.get(level_of(consistency)) {
            times.record_time(took);
        }
        self.read(consistency);
        self.failed("read", error);
    }

    fn failed(&self, operation: &'static str, error: Option<ErrorKind>) {
        if let Some(kind) = error {
            *self.errors.lock().entry((operation, kind.code())).or_default() += 1;
        }
    }

    fn shard(&self) -> &Shard {
        self.shards.own_or(Shard::default)
    }

    /// Calls `visit` for each kind of write and result with at least one request.
    pub fn each_write(&self, mut visit: impl FnMut(&'static str, &'static str, HistogramCounts)) {
        for (operation, kind) in CommandKind::ALL.iter().enumerate() {
            for (result, result_name) in RESULTS.iter().enumerate() {
                let counts = self.sum(|shard| shard.writes.get(operation)?.get(result));
                if counts.count() > 0 {
                    visit(kind.metric_name(), result_name, counts);
                }
            }
        }
    }

    /// Calls `visit` for each consistency level, with the number of its reads and the durations of those that waited.
    pub(crate) fn each_level(&self, mut visit: impl FnMut(&'static str, u64, HistogramCounts)) {
        for (level, name) in LEVELS.iter().enumerate() {
            let reads = self.shards.all().filter_map(|shard| shard.reads.get(level));
            let count = reads.map(Counter::get).sum();
            visit(name, count, self.sum(|shard| shard.read_waits.get(level)));
        }
    }

    /// Returns the number of errors by operation and error name.
    pub(crate) fn errors(&self) -> BTreeMap<(&'static str, &'static str), u64> {
        self.errors.lock().clone()
    }

    fn sum<'a>(&'a self, of: impl Fn(&'a Shard) -> Option<&'a Histogram>) -> HistogramCounts {
        let mut sum = HistogramCounts::default();
        for counts in self.shards.all().filter_map(of) {
            sum.add(&counts.counts());
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// No count is lost if several threads count at the same time.
    #[test]
    fn threads_count_together() {
        let requests = Arc::new(Requests::new());
        let put = Operation(CommandKind::Put);
        let threads = (0..8).map(|_| {
            let requests = Arc::clone(&requests);
            std::thread::spawn(move || {
                for _ in 0..1_000 {
                    requests.wrote(put, Duration::from_micros(100), None);
                    requests.read(ReadConsistency::Leader);
                }
                let lost = Some(ErrorKind::OutcomeUnknown);
                requests.wrote(put, Duration::from_secs(1), lost);
            })
        });
        threads
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|thread| thread.join().unwrap());
        let mut writes = Vec::new();
        requests.each_write(|operation, result, counts| writes.push((operation, result, counts.count())));
        assert_eq!(writes, [("put", "ok", 8_000), ("put", "unknown", 8)]);
        let mut reads = Vec::new();
        requests.each_level(|level, count, _| reads.push((level, count)));
        assert_eq!(reads, [("strong", 0), ("leader", 8_000), ("eventual", 0)]);
        assert_eq!(requests.errors().get(&("put", "outcome_unknown")), Some(&8));
    }
}
