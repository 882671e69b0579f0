//! A whole cluster in one thread from one seed: real nodes and real handles on a simulated network,
//! simulated disks and simulated time, with faults. The checks compare the answers that clients received.
//!
//! ```text
//!   seed ─> plan ─> world: seats (disk, clock, runtime with a node and its clients) + network
//!                     │ tick: 1 ms of each runtime, then messages; faults by chance
//!                     └─> history ─> one order explains all answers (I5, I6, I7)
//!                         replicas ─> one leader in each term (I8), equal states (I4, I9), no older view (I16)
//!                         watches ─> every change once, in order, on every node (D-EVT-2, D-EVT-4).
//!                                    These changes explain requests with many keys (I3, I5, I7), expiry
//!                                    (I17, I19, I25), locks and elections (D-REC-3), and writes while
//!                                    tokens are revoked (I22)
//!                         views ─> a restored backup is visible completely or not at all (I23)
//! ```
//!
//! `CONCORD_SIM_SEED=0x…` runs one seed. `CONCORD_SIM_SEEDS=n` runs `n` new seeds after the committed ones, and
//! `CONCORD_SIM_MINUTES=m` runs new seeds for `m` minutes. New seeds count up from `CONCORD_SIM_BASE_SEED`. `CONCORD_SIM_VERBOSE=1` prints events as they happen.

// The futures of a node are nested in those of the world, which exceeds the default limit.
#![recursion_limit = "256"]
#![expect(
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a test that indexes out of bounds has failed, and a run reports what it did"
)]

mod archive;
mod checks;
mod clocks;
mod cuts;
mod full_disks;
mod link;
mod livelock;
#[cfg(concord_mutants)]
mod mutants;
mod network;
mod panics;
mod parallel;
mod plan;
mod scenario;
mod short_disk;
mod slow;
mod surroundings;
mod trace;
mod workload;
mod world;

mod tests;

/// The allocator of the program `concord`. That of the system takes a tenth of the time of a run.
#[global_allocator]
static ALLOCATOR: concord_allocator::MiMalloc = concord_allocator::MiMalloc;
