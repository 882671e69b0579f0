//! Full disks: a majority of the voters decides about new data and about the history.
//!
//! ```text
//!   a voter's disk is full ──> log ──> state ──> no majority has space: each node lets new data wait, and then rejects it
//!                                                       │ a write waits, and less history would help
//!                                                       ▼
//!                                                the leader compacts
//! ```
//!
//! Not here: when a disk is full, and how its files shrink (`concord-raft`). `disk_questions` asks the leader to compact, and
//! decides when a member deletes its files.

mod own;
mod release;
mod reserve;
mod shortage;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_core::facts::Space;
use concord_core::ids::Timestamp;
use concord_core::request::Request;
use concord_core::settings::DiskReport;
use concord_core::view::{ReadView, StoreSize};
use concord_core::{Command, Store};
use concord_raft::node::{DiskSpace, Node, Room};
use concord_raft::{NodeStatus, ReadConsistency};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::own::{DiskState, Reported, correction, has_reports, reported_room};
pub(crate) use self::release::{SmallMember, release};
use self::reserve::Reserve;
use self::shortage::{Remedy, Shortage, VoterDisk};
use crate::error::{Error, ErrorKind};
use crate::limits::REQUEST_TIMEOUT;

/// A disk needs this many times the state: two snapshots, the log between them, and the log that is kept or unused.
const STATES: u64 = 4;
/// What it needs in addition, for the log of a small state.
const BASE_BYTES: u64 = 32 << 20;
/// The shortest pause between two looks at the disks, and the longest.
const LOOK: Duration = Duration::from_millis(25);
const IDLE_LOOK: Duration = Duration::from_secs(1);
/// The time that another voter gets to measure and report a change of its disk.
const REPORT_DELAY: Duration = Duration::from_millis(250);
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
    own: DiskState,
    /// The last valid measurement of this node's disk, while that is full.
    space: Option<DiskSpace>,
    /// Whether that disk is full, and no report of it is pending. Other disks that filled with it are then known too.
    is_reported_full: bool,
    /// Whether this disk is full, or a voter has reported that.
    is_any_full: bool,
    shortage: Option<Shortage>,
    /// What this node must correct in the reports.
    report: Option<DiskReport>,
    /// The look shows all changes of the disks before this time. Only a later one may reject a write, or cost history.
    as_of: Option<Instant>,
}

/// What one node knows about the disks of its cluster.
#[derive(Debug)]
pub(crate) struct Disks {
    look: watch::Sender<Look>,
    /// Whether the last look has found a shortage. Checked for every write.
    is_short: AtomicBool,
    /// Whether a quorum needs a full voter, because another one has just stopped answering. Checked for every write.
    is_held: AtomicBool,
    /// Says that a write waits, and that less history may let it succeed.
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
            is_held: AtomicBool::new(false),
            demand: Notify::new(),
            compacting: Mutex::new(()),
            reserve: Reserve::new(),
        }
    }

    /// Returns whether full disks keep new data from this node.
    #[inline]
    fn blocks(&self, node: &Node<Store>) -> bool {
        self.is_short.load(Ordering::Acquire)
            || self.is_held.load(Ordering::Acquire)
            || (node.is_disk_full() && self.look.borrow().own != DiskState::Forwards)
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
            if Instant::now() >= until || !self.may_get_room(node, now) {
                return Err(match self.shortage() {
                    Some(cause) => refusal(&cause),
                    None if node.is_disk_full() => no_room(),
                    None => refusal("the disk of a voter is full, and another voter does not answer"),
                });
            }
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// Returns whether a write has a reason to wait. Asks the leader for a compaction if that may help.
    fn may_get_room(&self, node: &Node<Store>, arrived_at: Instant) -> bool {
        let look = self.look.borrow();
        let size = node.published().view.size();
        let remedy = match &look.shortage {
            Some(shortage) => shortage.remedy(size.data_bytes, size.history_bytes),
            None if look.own == DiskState::Rejects => Remedy::Reject,
            None => Remedy::Wait,
        };
        // The leader is asked early, so that it can decide by its first measurement after a snapshot.
        if look.shortage.is_some() && remedy != Remedy::Reject {
            self.demand.notify_one();
        }
        remedy != Remedy::Reject || look.as_of <= Some(arrived_at)
    }

    /// Returns when a write waits for which less history may help.
    pub(crate) async fn demanded(&self) {
        self.demand.notified().await;
    }

    /// Lets new data wait, or continue. That costs no history, so it needs no certainty that a voter is away.
    pub(crate) fn hold(&self, is_held: bool) {
        if concord_core::mutant!("full-voter-spends-its-reserve") {
            return;
        }
        self.is_held.store(is_held, Ordering::Release);
    }

    /// Waits until a disk is full, or until none is.
    pub(crate) async fn until_any_is_full(&self, is_full: bool) {
        drop(
            self.look
                .subscribe()
                .wait_for(|look| look.is_any_full == is_full)
                .await,
        );
    }

    /// Returns the last valid measurement of this node's disk, while that is full.
    pub(crate) fn space(&self) -> Option<DiskSpace> {
        self.look.borrow().space
    }

    /// Waits until the disk of this node is full and no snapshot of its own can change that, or until that has ended.
    pub(crate) async fn until_stuck(&self, is_stuck: bool) {
        let is_met =
            |look: &Look| look.space.is_some_and(|space| space.room < Room::AfterSnapshot) == is_stuck;
        drop(self.look.subscribe().wait_for(is_met).await);
    }

    /// Names the voters that lack space, if those with space are no majority.
    pub(crate) fn shortage(&self) -> Option<String> {
        Some(self.look.borrow().shortage.as_ref()?.cause.clone())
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

    /// Compacts the history for a write that waits, if this node leads and that helps. The writer asks again after a failure.
    pub(crate) async fn compact(&self, node: &Node<Store>) -> Option<()> {
        let _compacting = self.compacting.try_lock().ok()?;
        let asked_at = Instant::now();
        let deadline = asked_at + REQUEST_TIMEOUT;
        // Space may have returned just before the write.
        let mut looks = self.look.subscribe();
        let current = looks.wait_for(|look| look.shortage.is_none() || look.as_of > Some(asked_at));
        let space = timeout_at(deadline, current).await.ok()?.ok()?.space;
        let (revision, is_reported) = {
            let view = &node.read(ReadConsistency::Strong, deadline).await.ok()?.view;
            if !node.leads() || view.is_compacting() {
                return None;
            }
            let shortage = look_at(node, view, space).shortage?;
            let remedy = shortage.remedy(view.size().data_bytes, view.size().history_bytes);
            let Remedy::Compact { history_bytes } = remedy else {
                return None;
            };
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
        let mut space = None;
        loop {
            let has_no_report = views.peek(|latest| latest.view.full_disks().next().is_none());
            if has_no_report && !node.is_disk_full() {
                self.publish(node, Look::default());
                drop(timeout(IDLE_LOOK, views.changed()).await);
            } else {
                self.publish(node, look_at(node, &node.published().view, space));
            }
            sleep(LOOK).await;
            space = self.measure(node, space).await;
        }
    }

    /// Measures a full disk. That can wait for a snapshot, so the looks continue with the `last` measurement meanwhile.
    async fn measure(&self, node: &Node<Store>, last: Option<DiskSpace>) -> Option<DiskSpace> {
        let mut measuring = pin!(node.disk_space(|view| view.size().data_bytes + view.size().history_bytes));
        while node.is_disk_full() {
            if let Ok(space) = timeout(LOOK, &mut measuring).await {
                return space.or(last);
            }
            self.publish(node, look_at(node, &node.published().view, last));
        }
        None
    }

    fn publish(&self, node: &Node<Store>, look: Look) {
        let is_short = look.shortage.is_some();
        // Without a ready node, a load balancer passes no read, no delete, and no write for which the history gives way.
        node.stay_ready_if_full(is_short || !look.is_reported_full);
        self.look
            .send_if_modified(|last| std::mem::replace(last, look) != *last);
        self.is_short.store(is_short, Ordering::Release);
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

fn look_at(node: &Node<Store>, view: &ReadView, space: Option<DiskSpace>) -> Look {
    let status = node.status();
    let space = if status.disk_full { space } else { None };
    let (room, measured_at) = match space {
        Some(space) => (space.room, Some(space.measured_at)),
        None if status.disk_full => (Room::AfterSnapshot, None),
        None => (Room::Free, Some(Instant::now())),
    };
    let free_bytes = match status.disk_stalled_ms {
        Some(_) => Some(0),
        None => space.map(|space| space.free_bytes),
    };
    let reported = Reported::of(view, &status);
    let delay = match view.full_disks().any(|(id, _)| id != status.node_id) {
        true => REPORT_DELAY,
        false => Duration::ZERO,
    };
    Look {
        own: DiskState::of(room, free_bytes, reported),
        is_reported_full: status.disk_full && reported != Reported::NotYet,
        is_any_full: status.disk_full || view.full_disks().next().is_some(),
        space,
        shortage: shortage_of(node, view, &status, room),
        report: correction(view, &status, room),
        as_of: measured_at.and_then(|at| at.checked_sub(delay)),
    }
}

/// This node knows its own disk better than its report does.
fn shortage_of(node: &Node<Store>, view: &ReadView, status: &NodeStatus, own: Room) -> Option<Shortage> {
    let voters = status.voters().map(|voter| VoterDisk {
        node: voter.node_id,
        room: match voter.node_id == status.node_id {
            true => own,
            false => reported_room(view, voter.node_id),
        },
        silence: node.silence_of(voter),
    });
    Shortage::of(&voters.collect::<Vec<_>>(), status.node_id)
}
