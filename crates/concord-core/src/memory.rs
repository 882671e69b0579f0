//! The plan for the memory of a node: every budget, as a pure function of that memory.
//!
//! ```text
//!   | base | the store, and a second copy of what fits | only writes | requests | watch pages | index |
//! ```
//!
//! Apply never reads the plan. A node reports one figure of it through the log: its capacity. Not here: finding out how
//! much memory a node has, and keeping to the budgets. `docs/internals/memory-budgets.md` shows the figures.

use crate::limits::STORE_BYTES_MIN;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The memory of a node without data: stacks, buffers, the tail of the log, and remembered replies.
const BASE_BYTES: u64 = 48 * MIB;
/// The memory that gives a store no room: the base, and the smallest budgets for requests and writes.
const RESERVE_BYTES: u64 = 128 * MIB;
/// The size of an arena of the allocator is a multiple of this.
const ARENA_STEP_BYTES: u64 = 32 * MIB;
/// Marks a reported capacity as half of the memory. Releases that report a third report whole MiB.
const HALF_MARK_BYTES: u64 = KIB;

/// Returns the memory of a node: what its settings state, or what the system allows if that is less.
#[must_use]
pub fn node_memory_bytes(stated: Option<u64>, system: Option<u64>) -> Option<u64> {
    stated.into_iter().chain(system).min()
}

/// The budgets of a node, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryPlan {
    /// The memory of the node.
    pub memory_bytes: u64,
    /// What the node needs without data and requests.
    pub base_bytes: u64,
    /// The store together with restores, replays and old views.
    pub stores_bytes: u64,
    /// The further memory that only large writes get.
    pub writes_bytes: u64,
    /// The size of each part of an upload to a bucket. S3 demands at least 5 MiB.
    pub upload_part_bytes: u64,
    /// The number of such parts that all uploads may hold together. They borrow from `writes_bytes`.
    pub upload_parts: u64,
    /// The audit lines that wait for the disk. As many can be in a write. They borrow from `writes_bytes`.
    pub audit_queue_bytes: u64,
    /// Request bodies and answers in transit.
    pub requests_bytes: u64,
    /// The events that watchers of clients have read ahead.
    pub watch_pages_bytes: u64,
    /// The size of one run of the archive's index.
    pub index_run_bytes: u64,
    /// The number of finished runs that may wait beside the open one.
    pub index_runs: u64,
    /// The most data that the store may have.
    pub capacity_bytes: u64,
    /// The size of a store that fits twice. History does not make a store larger than this and its margin.
    pub copyable_bytes: u64,
    /// The memory of the largest answer, which runs alone.
    pub answer_bytes: u64,
    /// A smaller state stays in use while a snapshot is loaded.
    pub state_kept_bytes: u64,
    /// From this size on, a log entry waits for the end of snapshots, which would keep all that it replaces.
    pub large_entry_bytes: u64,
    /// The most threads for each kind of work. Each has a stack, and a heap of its own in the allocator.
    pub threads: usize,
    /// Whether the allocator must return large blocks at once, because one request is a large part of the memory.
    pub returns_large_blocks: bool,
    /// The size of the allocator's only arena, if unused parts of arenas count. It is 0 if even the smallest arena would
    /// leave too few addresses for the start of a node.
    pub arena_bytes: u64,
}

impl MemoryPlan {
    /// Returns the plan of a node that has this memory.
    #[must_use]
    pub fn of(memory_bytes: u64) -> Self {
        let usable = memory_bytes.saturating_sub(RESERVE_BYTES);
        let copyable_bytes = ((usable / 3).max(memory_bytes / 8) / MIB * MIB).max(STORE_BYTES_MIN);
        let stores_bytes = copyable_bytes / 4 * 9;
        let requests_bytes = (memory_bytes / 6).clamp(32 * MIB, 2 * GIB);
        let watch_pages_bytes = requests_bytes / 16;
        let index_run_bytes = (copyable_bytes / 32).clamp(256 * KIB, 8 * MIB);
        let index_runs = 4 * (copyable_bytes / (512 * MIB)).clamp(1, 4);
        let index_bytes = index_run_bytes * (index_runs + 1);
        let others = BASE_BYTES + stores_bytes + requests_bytes + watch_pages_bytes + index_bytes;
        // Writes get the rest. A node that is too small for any plan must still be able to write.
        let rest = memory_bytes.saturating_sub(others).max(4 * MIB);
        let arena_steps = ((copyable_bytes / 4 * 5 + ARENA_STEP_BYTES / 2) / ARENA_STEP_BYTES).max(1);
        let upload_part_bytes = (memory_bytes / 192 / MIB).clamp(5, 16) * MIB;
        Self {
            memory_bytes,
            base_bytes: BASE_BYTES,
            stores_bytes,
            writes_bytes: rest.min(copyable_bytes / 2),
            upload_part_bytes,
            upload_parts: (memory_bytes / 64 / upload_part_bytes).clamp(3, 8),
            audit_queue_bytes: (memory_bytes / 64).clamp(MIB, 64 * MIB),
            requests_bytes,
            watch_pages_bytes,
            index_run_bytes,
            index_runs,
            capacity_bytes: copyable_bytes / 2 * 3 + HALF_MARK_BYTES,
            copyable_bytes,
            answer_bytes: memory_bytes / 5 * 2,
            state_kept_bytes: memory_bytes / 6,
            large_entry_bytes: (memory_bytes / 128).max(2 * MIB),
            threads: usize::try_from(memory_bytes / (128 * MIB)).map_or(usize::MAX, |count| count.max(2)),
            returns_large_blocks: memory_bytes <= 2 * GIB,
            arena_bytes: if memory_bytes < RESERVE_BYTES {
                0
            } else {
                arena_steps * ARENA_STEP_BYTES
            },
        }
    }

    /// Returns the memory that snapshots, checksums and backups may keep of replaced data, beside a store of this size.
    /// They borrow half of the part for writes, so that they also advance beside a restore.
    #[must_use]
    pub const fn old_views_bytes(&self, store_bytes: u64) -> u64 {
        self.stores_bytes.saturating_sub(store_bytes) + self.writes_bytes / 2
    }

    /// Returns the part of [`Self::old_views_bytes`] that only snapshots and checksums get.
    #[must_use]
    pub const fn local_views_bytes(&self) -> u64 {
        self.writes_bytes / 4
    }

    /// Returns the size of a store that fits twice into the voter that has reported this capacity.
    #[must_use]
    pub const fn copyable_of(capacity_bytes: u64) -> u64 {
        if capacity_bytes % (MIB / 2) == HALF_MARK_BYTES {
            (capacity_bytes - HALF_MARK_BYTES) / 3 * 2
        } else {
            capacity_bytes
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every MiB up to 32 GiB, and then steps of a percent up to 64 TiB.
    fn plans() -> impl Iterator<Item = MemoryPlan> {
        let large = core::iter::successors(Some(32 * GIB), |bytes| Some(bytes + bytes / 100));
        let sizes = (128..32 << 10).map(|mib| mib * MIB);
        sizes
            .chain(large.take_while(|bytes| *bytes < 1 << 46))
            .map(MemoryPlan::of)
    }

    #[test]
    fn the_budgets_add_up_to_at_most_the_memory() {
        for plan in plans() {
            let index = plan.index_run_bytes * (plan.index_runs + 1);
            let clients = plan.requests_bytes + plan.watch_pages_bytes;
            let sum = plan.base_bytes + plan.stores_bytes + plan.writes_bytes + clients + index;
            assert!(sum <= plan.memory_bytes, "{sum} bytes in {plan:?}");
        }
    }

    #[test]
    fn uploads_fit_beside_the_half_that_writes_keep() {
        for plan in plans().filter(|plan| plan.memory_bytes >= 160 * MIB) {
            let index = plan.index_run_bytes * (plan.index_runs + 1);
            let clients = plan.requests_bytes + plan.watch_pages_bytes;
            let work = plan.stores_bytes + plan.writes_bytes / 2 + plan.upload_parts * plan.upload_part_bytes;
            assert!(
                plan.base_bytes + work + clients + index <= plan.memory_bytes,
                "{plan:?}"
            );
        }
    }

    #[test]
    fn audit_lines_fit_beside_the_half_that_writes_keep() {
        for plan in plans().filter(|plan| plan.memory_bytes >= 256 * MIB) {
            assert!(2 * plan.audit_queue_bytes <= plan.writes_bytes / 2, "{plan:?}");
        }
    }

    #[test]
    fn an_arena_is_planned_from_128_mib_on() {
        assert_eq!(MemoryPlan::of(127 * MIB).arena_bytes, 0);
        assert!(plans().all(|plan| (1..plan.memory_bytes / 2).contains(&plan.arena_bytes)));
    }

    #[test]
    fn a_full_store_fits_beside_the_state_that_a_snapshot_replaces() {
        for plan in plans() {
            // Data and history can each exceed the limit by an eighth.
            let full = plan.capacity_bytes / 4 * 5;
            assert!(full <= plan.stores_bytes, "{plan:?}");
            assert!(
                plan.base_bytes + plan.state_kept_bytes + full <= plan.memory_bytes,
                "{plan:?}"
            );
        }
    }

    #[test]
    fn a_third_of_the_memory_fits_twice_whichever_release_reports_it() {
        for plan in plans() {
            let third = (plan.memory_bytes - 128 * MIB) / 3 / MIB * MIB;
            assert!(plan.copyable_bytes >= third, "{plan:?}");
            assert!(plan.stores_bytes >= 2 * (third + third / 8), "{plan:?}");
            assert_eq!(MemoryPlan::copyable_of(plan.capacity_bytes), plan.copyable_bytes);
            assert_eq!(MemoryPlan::copyable_of(third), third);
        }
    }

    /// `docs/internals/memory-budgets.md` has these figures.
    #[test]
    fn the_capacity_is_about_half_of_the_memory() {
        for (memory, figures) in [
            (256, [63, 94, 21, 42]),
            (512, [192, 288, 64, 85]),
            (2_048, [960, 1_440, 157, 341]),
            (8_192, [4_032, 6_048, 509, 1_365]),
        ] {
            let plan = MemoryPlan::of(memory * MIB);
            let found = [
                plan.capacity_bytes,
                plan.stores_bytes,
                plan.writes_bytes,
                plan.requests_bytes,
            ];
            assert_eq!(found.map(|bytes| bytes / MIB), figures, "{memory} MiB");
        }
    }

    #[test]
    fn any_number_gives_a_plan() {
        for bytes in [0, 1, u64::MAX] {
            let plan = MemoryPlan::of(bytes);
            assert!(plan.capacity_bytes >= STORE_BYTES_MIN && plan.writes_bytes > 0);
        }
    }
}
