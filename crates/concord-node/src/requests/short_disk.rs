//! The rule for the size of the disk, and the history that gives way if the disk is smaller (ADR 141).
//!
//! ```text
//!   free space + log + snapshots ──> the largest state that fits ──> a compaction, if the history exceeds it
//! ```
//!
//! Not here: the sizes of the log and of snapshots (`concord-raft`), and what a full disk accepts (`full_disk`).

use std::time::Duration;

use concord_core::view::{ReadView, StoreSize};
use concord_core::{Command, Revision, Store};
use concord_raft::node::{DiskSpace, Node};
use tokio::time::{Instant, sleep, timeout};

use crate::limits::REQUEST_TIMEOUT;

const MIB: u64 = 1 << 20;
/// A disk needs this many times the state: two snapshots, the log between them, and the log that is kept or unused.
const STATES: u64 = 4;
/// What it needs in addition, for the log of a small state.
const BASE_BYTES: u64 = 32 * MIB;
/// The part of a disk that the state may always have, also if the disk is hardly larger than that.
const SMALL_DISK_PART: u64 = 16;
/// A smaller history is not the cause of a short disk.
const HISTORY_BYTES_MIN: u64 = MIB;
/// A compaction frees this part of the limit in addition, so that not every look causes one.
const SPARE_PART: u64 = 16;
/// The shortest pause between two looks at the size of the history.
const LOOK: Duration = Duration::from_millis(25);
/// How long a measurement of the disk is used.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Returns the space that the log and the snapshots of a store of this size need.
pub(crate) const fn needed_bytes(size: &StoreSize) -> u64 {
    let state_bytes = size.data_bytes.saturating_add(size.history_bytes);
    state_bytes.saturating_mul(STATES).saturating_add(BASE_BYTES)
}

/// Returns the limit for data and history on this disk. The history may exceed it by an eighth, as with memory.
fn limit_bytes(space: DiskSpace, data_bytes: u64, is_full: bool) -> u64 {
    let bytes = space.free_bytes.saturating_add(space.used_bytes);
    let by_rule = (bytes.saturating_sub(BASE_BYTES) / STATES).max(bytes / SMALL_DISK_PART);
    if !is_full {
        return by_rule;
    }
    // Only a new snapshot frees space, so that must fit now. A history far below the data would not help.
    by_rule.min((space.free_bytes / 2).max(data_bytes))
}

/// Returns the revision to compact, if the history exceeds the limit.
fn compaction(view: &ReadView, limit_bytes: u64, is_full: bool) -> Option<Revision> {
    if view.compaction_within(limit_bytes).is_some() {
        return view.compaction_within(limit_bytes - limit_bytes / SPARE_PART);
    }
    // That spares the newest revision. After the delete of a prefix, it can be the whole history.
    let oldest = view.changes(view.compact_revision()).ok()?.next()?.revision();
    (is_full && oldest == view.revision() && view.size().history_bytes > limit_bytes).then_some(oldest)
}

/// Compacts the history for which the disk of this voter is too small.
pub(crate) async fn keep_history_within_disk(node: &Node<Store>) {
    let (mut views, mut space, mut measure_at) = (node.views(), None, Instant::now());
    // A node with a full disk may be unable to apply its own compaction, and must not repeat it.
    let mut requested = None;
    loop {
        let size = views.peek(|latest| latest.view.size());
        let matters = size.history_bytes >= HISTORY_BYTES_MIN;
        if matters && Instant::now() >= measure_at {
            (space, measure_at) = (node.disk_space().await, Instant::now() + MEASURE_EVERY);
        }
        if let Some(space) = space.filter(|_| matters) {
            // While a snapshot is being written, the free space says little.
            let is_full = node.is_disk_full() && !node.may_get_room();
            let limit = limit_bytes(space, size.data_bytes, is_full);
            let due = views.peek(|latest| compaction(&latest.view, limit, is_full));
            if let Some(revision) = due.filter(|_| due != requested && is_voter(node))
                && compact(node, revision).await
            {
                requested = due;
                node.warn_of_disk(warning(space));
            }
        }
        sleep(LOOK).await;
        // Other files can fill the disk of an idle store.
        drop(timeout(MEASURE_EVERY, views.changed()).await);
    }
}

fn warning(space: DiskSpace) -> String {
    format!(
        "the disk is short: it has {} MiB for the log and the snapshots, so the history is shorter than configured. \
         Enlarge the disk, or lower cluster.keep_history",
        space.free_bytes.saturating_add(space.used_bytes) / MIB
    )
}

/// The disk of a read replica or a standby does not decide the history of the cluster.
fn is_voter(node: &Node<Store>) -> bool {
    let status = node.status();
    status.voters().any(|voter| voter.node_id == status.node_id)
}

/// Returns whether the cluster has answered. The next look repeats what has failed.
async fn compact(node: &Node<Store>, revision: Revision) -> bool {
    let request = concord_core::request::Request::from(Command::Compact { revision });
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    node.propose(request.to_bytes(), deadline).await.is_ok()
}
