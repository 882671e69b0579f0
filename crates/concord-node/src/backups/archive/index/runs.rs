//! The changes that no file of the index has yet, in memory. Each run becomes one file.

use std::collections::VecDeque;
use std::sync::Arc;

use concord_core::ids::Revision;
use concord_core::memory::MemoryPlan;
use concord_core::view::rewind::{Position, Row};
use concord_raft::archive::index::IndexFile;

use crate::memory::budget::{Budget, Reserved};

/// A run ends after this many changes. The default history has twice as many, so a crash loses none.
const RUN_CHANGES: usize = 50_000;
/// The number of runs that may wait on the smallest node.
pub(super) const RUNS_MAX: usize = 4;
/// The memory of a node that does not know it. It gives the largest runs.
const ASSUMED_MEMORY_BYTES: u64 = 1 << 30;

/// Gives the rows from a position on to a function: see [`concord_core::ReadView::rows`].
pub(super) type Rows<'a> = &'a dyn Fn(Position, &mut dyn FnMut(&Row<'_>) -> bool) -> bool;

/// Consecutive changes.
#[derive(Clone, Default)]
pub(super) struct Run {
    /// The history is not set.
    pub(super) name: IndexFile,
    pub(super) rows: Vec<u8>,
    changes: usize,
    /// For a change that is larger than a run.
    memory: Option<Arc<Reserved>>,
}

/// The runs of a node or of a repair, oldest first.
#[derive(Default)]
pub(super) struct Runs {
    pub(super) sealed: VecDeque<Arc<Run>>,
    pub(super) open: Arc<Run>,
}

/// The result of an attempt to take changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Taken {
    All,
    /// There is no memory for the others yet.
    Some,
    /// The next change is compacted.
    Hole,
}

impl Run {
    /// Returns whether it is so large that it has memory from the budget, and must not wait.
    pub(super) const fn is_oversized(&self) -> bool {
        self.memory.is_some()
    }

    fn is_full(&self, bytes_max: usize) -> bool {
        self.changes >= RUN_CHANGES || self.rows.len() >= bytes_max
    }

    /// Returns whether the row was added.
    fn push(&mut self, row: &Row<'_>, bytes_max: usize, budget: &Budget) -> bool {
        if self.is_full(bytes_max) {
            return false;
        }
        let bytes = row.bytes_max();
        if bytes > bytes_max {
            // It is copied twice more while its file is written.
            let Ok(memory) = budget.try_reserve("the index", bytes as u64 * 3) else {
                return false;
            };
            self.memory = Some(Arc::new(memory));
        }
        let len = self.rows.len();
        if self.rows.capacity() - len < bytes {
            self.rows.reserve_exact(bytes + (3 * len).min(bytes_max - len));
        }
        if len == 0 {
            self.name.time = row.time;
        }
        row.encode(&mut self.rows);
        self.changes += usize::from(!row.key.is_empty());
        true
    }
}

impl Runs {
    /// Returns the position of the next change.
    pub(super) fn next(&self) -> Position {
        self.open.name.to
    }

    /// Returns how far back the runs reach from a position without a hole.
    pub(super) fn first_before(&self, position: Position) -> Position {
        let newest_first = self.sealed.iter().chain([&self.open]).rev();
        newest_first.fold(position, |reached, run| {
            if run.name.to >= reached {
                reached.min(run.name.from)
            } else {
                reached
            }
        })
    }

    /// Ends the open run, and continues at a position.
    pub(super) fn seal(&mut self, from: Position) {
        let mut name = IndexFile::default();
        (name.from, name.to) = (from, from);
        let run = std::mem::replace(
            &mut self.open,
            Arc::new(Run {
                name,
                ..Run::default()
            }),
        );
        if run.name.from < run.name.to {
            self.sealed.push_back(run);
        }
    }

    /// Takes the next changes from a store whose revision is `newest`.
    pub(super) fn take(&mut self, rows: Rows<'_>, newest: Revision, budget: &Budget) -> Taken {
        let plan = MemoryPlan::of(budget.memory_bytes().unwrap_or(ASSUMED_MEMORY_BYTES));
        // While so many runs wait, no change is taken. The history of the store then is the buffer.
        let [bytes_max, runs_max] =
            [plan.index_run_bytes, plan.index_runs].map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        let end = Position::after(newest);
        while self.next() < end {
            if self.sealed.len() >= runs_max || self.sealed.iter().any(|run| run.is_oversized()) {
                return Taken::Some;
            }
            let (run, mut reached) = (Arc::make_mut(&mut self.open), end);
            let is_whole = rows(run.name.to, &mut |row| {
                let is_added = run.push(row, bytes_max, budget);
                reached = if is_added { end } else { row.at };
                is_added
            });
            if !is_whole {
                return Taken::Hole;
            }
            run.name.to = reached;
            if run.is_full(bytes_max) || run.is_oversized() {
                self.seal(reached);
            } else if reached < end {
                return Taken::Some;
            }
        }
        Taken::All
    }
}
