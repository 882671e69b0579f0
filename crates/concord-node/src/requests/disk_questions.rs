//! The questions to other voters about full disks: for a compaction, for the return of a member that is too small, and whether
//! the voters with space still answer.
//!
//! Not here: the answers (`disks`).

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_raft::MemberStatus;
use concord_raft::tasks::spawn_alone;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::disks::{Disks, SmallMember};
use crate::lifecycle::local::{LocalNode, WeakNode};
use crate::limits::REQUEST_TIMEOUT;
use crate::observability::inquiry::{Question, ask, ask_each};

/// The pause between two demands for a compaction.
const DEMAND_PAUSE: Duration = Duration::from_millis(50);
/// How long a member cannot free its disk before it asks to return, and between two such questions.
const STUCK_FOR: Duration = Duration::from_secs(10);
/// The shortest time between two returns. A node that starts again more often stops.
const RETURN_PAUSE: Duration = Duration::from_secs(90);

/// The pause between two questions to the voters with space, and how long new data passes without their answers.
const PROBE_PAUSE: Duration = Duration::from_millis(100);
const PROBE_TIME: Duration = Duration::from_millis(200);

/// Asks these questions when they are due, until the node stops.
pub(crate) fn spawn(node: &LocalNode) {
    let (weak, disks) = (node.downgrade(), node.service().disks().clone());
    let mut stopped = node.service().node().stopped();
    let pause = if node.service().node().has_returned() {
        RETURN_PAUSE
    } else {
        Duration::ZERO
    };
    let earliest = Instant::now() + pause;
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            _ = forward_demands(&weak, &disks).boxed() => {}
            _ = return_when_possible(&weak, &disks, earliest).boxed() => {}
            _ = protect_full_voters(&weak, &disks).boxed() => {}
        }
    });
}

async fn forward_demands(weak: &WeakNode, disks: &Disks) -> Option<()> {
    loop {
        disks.demanded().await;
        let node = weak.upgrade()?;
        let status = node.service().node().status();
        if let Some(leader) = status.voters().find(|voter| Some(voter.node_id) == status.leader) {
            // The write demands it again while it waits.
            drop(ask::<bool>(&node, leader, &Question::Compaction, REQUEST_TIMEOUT).await);
        }
        drop(node);
        sleep(DEMAND_PAUSE).await;
    }
}

/// Holds new data back as soon as a quorum needs a full voter. A voter counts as silent only after seconds, in which the log of
/// the full one would take the space of its snapshot. No compaction could free that disk then.
async fn protect_full_voters(weak: &WeakNode, disks: &Disks) -> Option<()> {
    loop {
        disks.until_any_is_full(true).await;
        tokio::select! {
            biased; // the answers no longer matter
            () = disks.until_any_is_full(false) => disks.hold(false),
            ended = keep_probing(weak, disks) => return ended,
        }
    }
}

async fn keep_probing(weak: &WeakNode, disks: &Disks) -> Option<()> {
    let mut confirmed = None;
    loop {
        let node = weak.upgrade()?;
        // An idle cluster asks nothing.
        let applied = Some(node.service().node().published().applied);
        if applied != confirmed {
            let must_hold = probe(&node, disks).await;
            disks.hold(must_hold);
            confirmed = if must_hold { None } else { applied };
        }
        drop(node);
        sleep(PROBE_PAUSE).await;
    }
}

/// Returns whether the voters that answer are a majority only with a full one. It holds new data while answers are late.
async fn probe(node: &LocalNode, disks: &Disks) -> bool {
    let raft = node.service().node().clone();
    let status = raft.status();
    // A disk can get space while a silent voter is awaited.
    let has_space = |voter: NodeId| match voter == status.node_id {
        true => !raft.is_disk_full(),
        false => raft.published().view.full_disks().all(|(id, _)| id != voter),
    };
    let majority = status.voters().count() / 2 + 1;
    let ask_voter = async |voter: &MemberStatus| {
        // Any cheap question will do.
        let answer = ask::<bool>(node, voter, &Question::RequiresTokens, REQUEST_TIMEOUT).await;
        answer.is_ok().then_some(voter.node_id)
    };
    let mut answers: FuturesUnordered<_> = status.voters().map(ask_voter).collect();
    let mut late_at = Instant::now() + PROBE_TIME;
    let mut answering: Vec<NodeId> = Vec::new();
    while answering.iter().filter(|voter| has_space(**voter)).count() < majority {
        match timeout_at(late_at, answers.next()).await {
            Ok(Some(answer)) => answering.extend(answer),
            // Without a quorum, the disks are not the cause.
            Ok(None) => return answering.len() >= majority,
            Err(_) => {
                disks.hold(answering.len() >= majority);
                late_at = Instant::now() + PROBE_PAUSE;
            }
        }
    }
    false
}

async fn return_when_possible(weak: &WeakNode, disks: &Disks, earliest: Instant) -> Option<()> {
    loop {
        disks.until_stuck(true).await;
        let status = weak.upgrade()?.service().node().status();
        let was_voter = status.voters().any(|voter| voter.node_id == status.node_id);
        let released = async {
            sleep_until(earliest.max(Instant::now() + STUCK_FOR)).await;
            while !is_released(&weak.upgrade()?, disks).await {
                sleep(STUCK_FOR / 2).await;
            }
            Some(())
        };
        tokio::select! {
            biased; // I13: a member that has had space meanwhile may have got its vote back
            () = disks.until_stuck(false) => {}
            released = released => {
                released?;
                weak.upgrade()?.service().node().discard_files(was_voter);
            }
        }
    }
}

/// Asks all other voters, because a node that cannot store a new term does not learn who leads.
async fn is_released(node: &LocalNode, disks: &Disks) -> bool {
    let raft = node.service().node().clone();
    let status = raft.status();
    let others: Vec<&MemberStatus> = status
        .voters()
        .filter(|voter| voter.node_id != status.node_id)
        .collect();
    if others.is_empty() || !raft.may_discard_files().await {
        return false;
    }
    let Some(space) = disks.space() else {
        return false;
    };
    let member = SmallMember::new(&status, space.total_bytes);
    let questions = Vec::from_iter(
        others
            .into_iter()
            .map(|voter| (voter.clone(), Question::Release(member))),
    );
    ask_each::<bool>(node, &questions, REQUEST_TIMEOUT)
        .await
        .contains(&Ok(true))
}
