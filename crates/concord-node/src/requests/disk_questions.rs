//! The two questions to the leader about full disks: for a compaction, and for the return of a member that is too small.
//!
//! Not here: the answers (`disks`).

use std::time::Duration;

use concord_raft::MemberStatus;
use concord_raft::tasks::spawn_alone;
use futures::FutureExt as _;
use tokio::time::{Instant, sleep, sleep_until};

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
