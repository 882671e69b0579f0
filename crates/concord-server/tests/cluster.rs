//! Clusters of real processes: killed, wiped, cut off from their disk, and still right.
//!
//! Method: writers send numbered writes through any node and keep a ledger of what was
//! acknowledged. Whatever happens to the nodes, at the end a `strong` read of every
//! acknowledged write must find it (I5). A write without an answer may or may not be there.
//!
//! One test at a time: elections are measured, and two clusters on two cores would
//! measure each other.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print what they measured"
)]

mod aging;
mod chaos;
mod crash;
mod directory;
#[cfg(target_os = "linux")]
mod documents;
mod etcd_tools;
mod histories;
mod in_flight;
mod jobs;
mod kube;
mod largest;
mod life_cycle;
mod load;
mod membership;
#[cfg(target_os = "linux")]
mod multicast;
mod operators_day;
mod recovery;
mod restores;
mod self_repair;
#[cfg(target_os = "linux")]
mod shared;
#[cfg(target_os = "linux")]
mod slow_disks;
mod slow_links;
mod store_limit;
mod watch;

use tokio::sync::{Mutex, MutexGuard};

static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

/// Holds the machine for one test; cargo's own runner starts several at once.
async fn alone() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().await
}
