//! Full disks: a majority of the voters decides about new data and about the history.
//!
//! ```text
//!   a voter's disk is full ──> log ──> state ──> no majority has space: each node lets new data wait, and then rejects it
//!                                                       │ a write waits, and less history would help
//!                                                       ▼
//!                                                the leader compacts
//! ```
//!
//! Not here: when a disk is full, and how its files shrink (`concord-raft`). `questions.rs` asks the leader to compact, and
//! decides when a member deletes its files.

pub(crate) mod questions;
mod reserve;
mod shortage;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_core::facts::Space;
use concord_core::ids::{NodeId, Timestamp};
use concord_core::request::Request;
use concord_core::settings::DiskReport;
use concord_core::view::{ReadView, StoreSize};
use concord_core::{Command, MachineVersion, Store};
use concord_raft::node::{DiskSpace, Node};
use concord_raft::{NodeStatus, ReadConsistency};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use self::reserve::Reserve;
use self::shortage::{ANY_STATE_BYTES, Shortage, VoterDisk};
use crate::error::{Error, ErrorKind};
use crate::limits::REQUEST_TIMEOUT;

const MIB: u64 = 1 << 20;
/// A disk needs this many times the state: two snapshots, the log between them, and the log that is kept or unused.
const STATES: u64 = 4;
/// What it needs in addition, for the log of a small state.
const BASE_BYTES: u64 = 32 * MIB;
/// With less free space, a node with a full disk could not store the outcome of a write that it forwards.
const FORWARD_FREE_BYTES: u64 = 2 * MIB;
/// A voter reports its room again if that has changed by this part.
const REPORT_PART: u64 = 8;
/// The shortest pause between two looks at the disks, and the longest.
const LOOK: Duration = Duration::from_millis(25);
const IDLE_LOOK: Duration = Duration::from_secs(1);
/// How often a write that waits for space checks the result of these looks.
const WAIT_PAUSE: Duration = Duration::from_millis(10);
/// The pause before a report is repeated by a node that applies no entries.
const REPORT_AGAIN: Duration = Duration::from_secs(60);
/// How long the status and the health show a compaction because of full disks.
const COMPACTION_SHOWN_MS: u64 = 24 * 60 * 60 * 1_000;
/// What an operator can do about full disks.
pub(crate) const REMEDY: &str =
    "free space there or enlarge the disk, or delete data and run `concord cluster compact REVISION`";

/// Returns the space that the log and the snapshots of a store of this size need.
pub(crate) const fn needed_bytes(size: &StoreSize) -> u64 {
    let state_bytes = size.data_bytes.saturating_add(size.history_bytes);
    state_bytes.saturating_mul(STATES).saturating_add(BASE_BYTES)
}

/// Returns the error for new data that this node cannot store.
pub(crate) fn no_room() -> Error {
    refusal("the disk of this node is full")
}

fn refusal(cause: &str) -> Error {
    let message = format!(
        "{cause}: only deletes, compaction, renewals and logins are accepted. To write again, {REMEDY}"
    );
    Error::new(ErrorKind::Overloaded, message).with("reason", "disk_full".to_owned())
}

/// Returns how many milliseconds ago the leader has shortened the history because of full disks, if that is recent.
pub(crate) fn compacted_ms_ago(view: &ReadView, now: Timestamp) -> Option<u64> {
    let age_ms = now.since(view.compacted_for_disks_at()?).get();
    (age_ms < COMPACTION_SHOWN_MS).then_some(age_ms)
}

/// The result of one look at the disks. It is empty while none is full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Look {
    own_id: Option<NodeId>,
    /// The room of this node's disk, while that is full: see [`VoterDisk::room_bytes`].
    room_bytes: Option<u64>,
    own: OwnDisk,
    shortage: Option<Shortage>,
    /// What this node must correct in the reports.
    report: Option<DiskReport>,
}

/// What a node with a full disk does with new data, if a majority has space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OwnDisk {
    /// It has not measured or reported its disk yet, and other voters may be about to report theirs.
    #[default]
    Waits,
    Forwards,
    Rejects,
}

/// What one node knows about the disks of its cluster.
#[derive(Debug)]
pub(crate) struct Disks {
    look: watch::Sender<Look>,
    /// Whether the last look has found a shortage. Checked for every write.
    is_short: AtomicBool,
    /// Says that a write waits, and that less history would let it succeed.
    demand: Notify,
    /// Locked while this node decides about a compaction.
    compacting: Mutex<()>,
    reserve: Reserve,
}

impl Disks {
    pub(crate) fn new() -> Self {
        Self {
            look: watch::Sender::default(),
            is_short: AtomicBool::new(false),
            demand: Notify::new(),
            compacting: Mutex::new(()),
            reserve: Reserve::new(),
        }
    }

    /// Returns whether full disks keep new data from this node.
    #[inline]
    fn blocks(&self, node: &Node<Store>) -> bool {
        self.is_short.load(Ordering::Acquire)
            || (node.is_disk_full() && self.look.borrow().own != OwnDisk::Forwards)
    }

    /// Checks a command. Returns whether it must first [wait for space](Self::wait_for_room).
    #[inline]
    pub(crate) fn admit(&self, node: &Node<Store>, command: &Command) -> Result<bool, Error> {
        if !self.blocks(node) {
            return Ok(false);
        }
        let space = command.facts().space;
        self.reserve.take(space).map(|()| space == Space::Adds)
    }

    /// Waits while the disks may get space. It leaves half of the time to the write itself.
    pub(crate) async fn wait_for_room(&self, node: &Node<Store>, deadline: Instant) -> Result<(), Error> {
        let now = Instant::now();
        let until = now + deadline.saturating_duration_since(now) / 2;
        while self.blocks(node) {
            if Instant::now() >= until || !self.may_get_room(node) {
                return Err(self.shortage().map_or_else(no_room, |cause| refusal(&cause)));
            }
            sleep(WAIT_PAUSE).await;
        }
        Ok(())
    }

    /// Returns whether a write has a reason to wait. Demands a compaction if that is the reason.
    fn may_get_room(&self, node: &Node<Store>) -> bool {
        let look = self.look.borrow();
        let Some(shortage) = &look.shortage else {
            return look.own != OwnDisk::Rejects;
        };
        let size = node.published().view.size();
        if shortage
            .history_bytes_max(size.data_bytes, size.history_bytes)
            .is_some()
        {
            self.demand.notify_one();
            return true;
        }
        shortage.ends_by_itself(size.data_bytes, size.history_bytes)
    }

    /// Names the voters that lack space, if those with space are no majority.
    pub(crate) fn shortage(&self) -> Option<String> {
        let look = self.look.borrow();
        Some(look.shortage.as_ref()?.describe(look.own_id?))
    }

    /// Returns the warnings for the status.
    pub(crate) fn warnings(&self, view: &ReadView, now: Timestamp) -> impl Iterator<Item = String> + use<> {
        let shortage = self
            .shortage()
            .map(|cause| format!("the cluster rejects new data, because {cause}: {REMEDY}"));
        let compaction = compacted_ms_ago(view, now).map(|_| {
            "the disk is short on most voters, so the history is shorter than configured. Enlarge the disks, or lower \
             cluster.keep_history"
                .to_owned()
        });
        shortage.into_iter().chain(compaction)
    }

    /// Waits until a write needs a compaction by the leader.
    pub(crate) async fn demanded(&self) {
        self.demand.notified().await;
    }

    /// Waits until the disk of this node is full and no snapshot of its own can change that, or until that has ended.
    pub(crate) async fn until_stuck(&self, is_stuck: bool) {
        let is_met = |look: &Look| look.room_bytes.is_some_and(|bytes| bytes != ANY_STATE_BYTES) == is_stuck;
        drop(self.look.subscribe().wait_for(is_met).await);
    }

    /// Compacts the history for a write that waits, if this node leads and that helps. The writer asks again after a failure.
    pub(crate) async fn compact(&self, node: &Node<Store>) -> Option<()> {
        let _compacting = self.compacting.try_lock().ok()?;
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let (revision, is_reported) = {
            let view = &node.read(ReadConsistency::Strong, deadline).await.ok()?.view;
            if !node.leads() || view.is_compacting() {
                return None;
            }
            let shortage = shortage_of(view, &node.status(), self.look.borrow().room_bytes)?;
            let history_bytes =
                shortage.history_bytes_max(view.size().data_bytes, view.size().history_bytes)?;
            (view.compaction_to(history_bytes)?, has_reports(view))
        };
        if is_reported {
            node.propose(DiskReport::Compaction(revision).to_bytes(), deadline)
                .await
                .ok()?;
        }
        let request = Request::from(Command::Compact { revision });
        node.propose(request.to_bytes(), deadline).await.ok()?;
        tracing::warn!(%revision, "compacted the history, because the voters with space were no majority: enlarge the disks");
        Some(())
    }

    /// Looks at the disks, and keeps the reports up to date. Never returns.
    pub(crate) async fn run(&self, node: &Node<Store>) {
        tokio::join!(self.keep_looking(node), self.keep_reporting(node));
    }

    async fn keep_looking(&self, node: &Node<Store>) {
        let mut views = node.views();
        loop {
            let is_full = node.is_disk_full();
            let is_calm = !is_full && views.peek(|latest| latest.view.full_disks().next().is_none());
            let look = if is_calm {
                Look::default()
            } else {
                look_at(node, is_full).await
            };
            let is_short = look.shortage.is_some();
            self.look
                .send_if_modified(|last| std::mem::replace(last, look) != *last);
            self.is_short.store(is_short, Ordering::Release);
            sleep(LOOK).await;
            if is_calm {
                drop(timeout(IDLE_LOOK, views.changed()).await);
            }
        }
    }

    async fn keep_reporting(&self, node: &Node<Store>) {
        let (mut looks, mut views) = (self.look.subscribe(), node.views());
        loop {
            let report = looks
                .wait_for(|look| look.report.is_some())
                .await
                .ok()
                .and_then(|look| look.report);
            let Some(report) = report else { return };
            let applied = node.published().applied;
            let proposed = node
                .propose(report.to_bytes(), Instant::now() + REQUEST_TIMEOUT)
                .await;
            tracing::debug!(
                ?report,
                is_done = proposed.is_ok(),
                "reported the disk of a voter"
            );
            // A node with a full disk may be unable to apply its own report, and must not fill the log of the others with it.
            let has_applied = async { while node.published().applied == applied && views.changed().await {} };
            drop(timeout(REPORT_AGAIN, has_applied).await);
            sleep(LOOK * 2).await;
        }
    }
}

fn has_reports(view: &ReadView) -> bool {
    view.version().version >= MachineVersion::TENTH
}

async fn look_at(node: &Node<Store>, is_full: bool) -> Look {
    let space = if is_full { node.disk_space().await } else { None };
    let (status, view) = (node.status(), &node.published().view);
    let room_bytes = is_full.then(|| space.map_or(ANY_STATE_BYTES, |space| room_bytes(space, &view.size())));
    let report = correction(view, &status, room_bytes);
    let is_unreported = report.is_some() && view.full_disks().all(|(id, _)| id != status.node_id);
    let can_store =
        status.disk_stalled_ms.is_none() && space.is_some_and(|space| space.free_bytes >= FORWARD_FREE_BYTES);
    let own = if !is_full || (can_store && is_unreported) {
        OwnDisk::Waits
    } else if can_store && has_reports(view) {
        OwnDisk::Forwards
    } else if room_bytes == Some(ANY_STATE_BYTES) {
        OwnDisk::Waits
    } else {
        OwnDisk::Rejects
    };
    Look {
        own_id: Some(status.node_id),
        room_bytes,
        own,
        shortage: shortage_of(view, &status, room_bytes),
        report,
    }
}

/// Returns the counted size of data and history with which a full disk would have space again.
fn room_bytes(space: DiskSpace, size: &StoreSize) -> u64 {
    if space.excess_bytes == 0 {
        return ANY_STATE_BYTES;
    }
    // Values that do not compress take four fifths of their counted size. Assuming better could destroy history in vain.
    let counted = |bytes: u64| bytes.saturating_add(bytes / 4);
    let without_excess = (size.data_bytes + size.history_bytes).saturating_sub(counted(space.excess_bytes));
    counted(space.snapshot_bytes_max).min(without_excess)
}

/// This node knows its own disk better than its report does.
fn shortage_of(view: &ReadView, status: &NodeStatus, own_room_bytes: Option<u64>) -> Option<Shortage> {
    let voters = status.voters().map(|voter| VoterDisk {
        node: voter.node_id,
        room_bytes: if voter.node_id == status.node_id {
            own_room_bytes
        } else {
            reported(view, voter.node_id)
        },
        answers: voter.answers != Some(false),
    });
    Shortage::of(&voters.collect::<Vec<_>>())
}

fn reported(view: &ReadView, node: NodeId) -> Option<u64> {
    view.full_disks()
        .find_map(|(id, room_bytes)| (id == node).then_some(room_bytes))
}

/// Returns what this node must correct in the reports. Each voter among others reports its own disk, and the leader removes
/// the reports of nodes that no longer vote.
fn correction(view: &ReadView, status: &NodeStatus, room_bytes: Option<u64>) -> Option<DiskReport> {
    if !has_reports(view) {
        return None;
    }
    let node = status.node_id;
    let is_reporter =
        |id: NodeId| status.members.len() > 1 && status.voters().any(|voter| voter.node_id == id);
    let is_current = match (reported(view, node), room_bytes) {
        (Some(reported), Some(bytes)) => reported.abs_diff(bytes) <= reported.min(bytes) / REPORT_PART,
        (reported, bytes) => reported == bytes,
    };
    if is_reporter(node) && !is_current {
        return Some(DiskReport::Voter { node, room_bytes });
    }
    if status.leader != Some(node) {
        return None;
    }
    let (node, _) = view.full_disks().find(|(id, _)| !is_reporter(*id))?;
    Some(DiskReport::Voter {
        node,
        room_bytes: None,
    })
}
