//! Huge pages, once the node has much data.
//!
//! The allocator asks the system for pages of 2 MiB. With much data they save a few percent of the processor time, because
//! the processor finds the memory of a page faster. They also make the unused parts of the heap resident, which are 25 to
//! 40 MiB in a node that serves requests. That is too much for a node with little data.

use std::fs::{read_dir, read_to_string};
use std::path::Path;
use std::time::Duration;

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// The memory in use from which huge pages are worth their size: they then add about an eighth.
const MUCH_MEMORY: u64 = 256 << 20;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Switches huge pages off for this process, and returns a task that switches them on once it has much data. Call it before
/// threads start, because each would take a huge page.
///
/// Leaves them off if they are off already: by `MIMALLOC_ALLOW_THP=0`, or by the program that started this one.
pub(crate) fn wait_for_much_data(data_dir: &Path) -> impl Future<Output = ()> + use<> {
    let is_ours = transparent_huge_pages_are_disabled().is_ok_and(|disabled| !disabled);
    let is_delayed =
        is_ours && stored(data_dir) < MUCH_MEMORY && disable_transparent_huge_pages(true).is_ok();
    async move {
        if is_delayed {
            switch_on().await;
        }
    }
}

async fn switch_on() {
    while memory().is_some_and(|bytes| bytes < MUCH_MEMORY) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    // New parts of the heap get huge pages from now on. The kernel merges the pages of the others in the background.
    if let Err(error) = disable_transparent_huge_pages(false) {
        tracing::debug!(%error, "cannot switch huge pages on");
    }
}

/// Returns the size of the largest snapshot. Its state takes at least as much memory, so a restart gives huge pages only to a
/// node that had them before.
fn stored(data_dir: &Path) -> u64 {
    let Ok(files) =
        read_dir(concord_raft::offline::node_files(data_dir, &concord_raft::os::OsDisk).join("snapshots"))
    else {
        return 0;
    };
    files
        .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
        .max()
        .unwrap_or(0)
}

/// Returns the size of the heap and the stacks, without the program itself.
fn memory() -> Option<u64> {
    let status = read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1_024)
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// A node with 34,000 objects of Kubernetes has a heap of about 100 MiB. With huge pages it needs more than etcd.
    #[test]
    fn huge_pages_begin_well_above_the_heap_of_a_small_cluster() {
        if transparent_huge_pages_are_disabled() != Ok(false) || memory().is_none() {
            return;
        }
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let directory = tempfile::tempdir().unwrap();
        runtime.spawn(wait_for_much_data(directory.path()));
        let mut heap = Vec::new();
        for (further_mib, is_on) in [(0, false), (128, false), (128, true)] {
            heap.push(black_box(vec![1_u8; further_mib << 20]));
            runtime.block_on(async {
                tokio::time::timeout(2 * LOOK_EVERY, std::future::pending::<()>())
                    .await
                    .unwrap_err()
            });
            assert_eq!(
                transparent_huge_pages_are_disabled(),
                Ok(!is_on),
                "{} parts",
                heap.len()
            );
        }
    }
}
