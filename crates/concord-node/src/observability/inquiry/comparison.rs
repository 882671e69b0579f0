//! Compares the state of the members by checksums, and stops this node if it differs from a majority (ADR 76).
//!
//! ```text
//!   a start, the schedule, a health check ──▶ the leader appends a marker ──▶ every member computes its checksum,
//!                                                                             asks the others, and checks its own
//! ```
//!
//! A node stops only itself, and only if most voters have one other checksum at the same log entry.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::wire_structs;
use concord_raft::checksum::StateChecksum;
use concord_raft::tasks::spawn_alone;
use concord_raft::{MemberStatus, Role};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Question, ask, ask_each};
use crate::lifecycle::local::comparisons::Comparison;
use crate::lifecycle::local::running::Running;
use crate::lifecycle::local::{LocalNode, WeakNode};

/// The time between two regular comparisons.
const INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How often a node checks whether a comparison is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The shortest time between two comparisons, however often they are requested.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The same as a multiple of the time for one checksum. Comparisons therefore take at most 2 % of one processor.
const PAUSE_FACTOR: u32 = 50;
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The first pause before a node asks again for missing checksums. It doubles up to [`CHECK_INTERVAL`].
const POLL_PAUSE: Duration = Duration::from_millis(20);

/// What a member knows about its checksum at one entry.
#[derive(Debug)]
pub(super) struct Answer {
    checksum: Option<u64>,
    is_pending: bool,
}

wire_structs! {
    Answer { checksum, is_pending }
}

impl Running {
    /// Returns the age of the latest comparison of the members' states, and how many members differed in it.
    pub fn latest_comparison(&self) -> Option<(Duration, usize)> {
        let latest = self.comparisons.latest.borrow();
        latest
            .as_ref()
            .map(|found| (found.began.elapsed(), found.differing().len()))
    }
}

/// Answers a member that asks for the checksum at an entry.
pub(super) fn own(node: &LocalNode, index: u64) -> Answer {
    let raft = node.service().node();
    // Read first: a checksum begins before its entry is published.
    let is_behind = raft.published().applied.get() < index;
    let latest = raft.checksum().borrow().filter(|own| own.index.get() == index);
    Answer {
        checksum: latest.and_then(|own| own.value),
        is_pending: latest.map_or(is_behind, |own| own.value.is_none()),
    }
}

/// Starts a comparison on the leader, unless the latest one is recent. Returns the log index of the latest one.
pub(super) async fn start(node: &LocalNode) -> Option<u64> {
    let (raft, starting) = (node.service().node(), &node.running().comparisons.starting);
    let latest = || *raft.checksum().borrow();
    let is_recent = |own: StateChecksum| {
        own.value.is_none() || own.began.elapsed() < PAUSE_MIN.max(own.took * PAUSE_FACTOR)
    };
    let started = timeout(ASK_TIMEOUT, async {
        let _alone = starting.lock().await;
        latest().is_some_and(is_recent) || raft.status().is_ready() && raft.request_checksums().await
    });
    let is_started = started.await.unwrap_or(false);
    latest().filter(|_| is_started).map(|own| own.index.get())
}

/// Asks the leader for a comparison. Returns its log index.
async fn request(node: &LocalNode) -> Option<u64> {
    let status = node.service().node().status();
    let leader = status
        .members
        .iter()
        .find(|member| Some(member.node_id) == status.leader);
    let leader = leader.filter(|_| status.members.len() > 1)?;
    ask(node, leader, &Question::StartComparison, ASK_TIMEOUT * 2)
        .await
        .ok()?
}

/// Requests a comparison, and returns it. After `wait`, returns the latest one instead.
pub(super) async fn fresh(node: &LocalNode, wait: Duration) -> Option<Comparison> {
    let mut latest = node.running().comparisons.latest.subscribe();
    let waiting = async {
        let index = request(node).await?;
        // A node that has started after the marker takes no part in that comparison.
        Some(own(node, index)).filter(|own| own.is_pending || own.checksum.is_some())?;
        let is_done = |found: &Comparison| found.index.get() >= index && !found.is_pending;
        latest
            .wait_for(|found| found.as_ref().is_some_and(is_done))
            .await
            .ok()
            .map(drop)
    };
    // The result shows its own age and the missing members.
    let _ = timeout(wait, waiting).await;
    latest.borrow().clone()
}

/// Requests the comparisons that are due, and takes part in all, until the node stops.
pub(super) fn spawn(node: &LocalNode) {
    let (weak, raft) = (node.downgrade(), node.service().node());
    let (mut stopped, checksums) = (raft.stopped(), raft.checksum());
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            _ = take_part(&weak, checksums) => {}
            _ = schedule(&weak) => {}
        }
    });
}

/// A node may have started with other data than it had, so it requests comparisons until it has been compared once.
async fn schedule(weak: &WeakNode) -> Option<()> {
    loop {
        sleep(CHECK_INTERVAL).await;
        let node = weak.upgrade()?;
        let status = node.service().node().status();
        let is_due = |(age, _)| status.role == Role::Leader && age >= INTERVAL;
        if status.is_ready() && node.running().latest_comparison().is_none_or(is_due) {
            request(&node).await;
        }
    }
}

async fn take_part(weak: &WeakNode, mut checksums: watch::Receiver<Option<StateChecksum>>) -> Option<()> {
    let mut pause = POLL_PAUSE;
    loop {
        let own = checksums.borrow_and_update().filter(|own| own.value.is_some());
        let is_pending = match own {
            Some(own) => compare(&weak.upgrade()?, own).await,
            None => false,
        };
        pause = tokio::select! {
            biased;
            changed = checksums.changed() => changed.map(|()| POLL_PAUSE).ok()?,
            () = sleep(pause), if is_pending => CHECK_INTERVAL.min(pause * 2),
        };
    }
}

/// Compares this node's checksum with those of the others. Returns whether to ask them again.
async fn compare(node: &LocalNode, own: StateChecksum) -> bool {
    let (raft, index) = (node.service().node(), own.index);
    let status = raft.status();
    let question = |member: &MemberStatus| (member.clone(), Question::Checksum(index.get()));
    let questions: Vec<_> = status.members.iter().map(question).collect();
    let answers = ask_each::<Answer>(node, &questions, ASK_TIMEOUT).await;
    // While the voters change, most of them together need not be a quorum.
    let is_pending = status.changing_members || answers.iter().flatten().any(|answer| answer.is_pending);
    let checksums = answers.into_iter().map(|answer| answer.ok()?.checksum);
    let found = Comparison {
        index,
        began: own.began,
        members: status.members.into_iter().zip(checksums).collect(),
        is_pending,
    };
    let (majority, differing) = (found.majority(), found.differing());
    if majority.is_some() || !differing.is_empty() {
        node.running().comparisons.latest.send_replace(Some(found));
    }
    // I9: a replica that differs does not serve.
    if majority.is_some() && majority != own.value && !status.changing_members {
        let reason = format!(
            "the state in {} differs from that of most voters at log entry {index}. This node must not serve it, and \
             keeps its files: see docs/operations/damaged-data.md, \"Members with different data\"",
            node.running().data_dir().display()
        );
        raft.reject_state(reason).await;
    } else if !differing.is_empty() && !is_pending {
        let nodes: Vec<_> = differing.into_iter().map(NodeId::get).collect();
        tracing::error!(?nodes, %index, "members have different states: run `concord health`");
    }
    is_pending
}
