//! Reads the clocks of other members: that of the leader for jobs, and all of them for the health check.

use std::time::Duration;

use concord_core::ids::Timestamp;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::wire_structs;
use tokio::time::Instant;

use super::{Question, ask};
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::LocalNode;

/// How long one question may take. After that, another node may lead.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before the next question.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The clocks of one member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clocks {
    pub(super) wall: Timestamp,
    /// The replicated clock, with the time since the last entry.
    pub(super) cluster: Timestamp,
    pub(super) leads: bool,
}

wire_structs! {
    Clocks { wall, cluster, leads }
}

pub(super) fn clocks(node: &LocalNode) -> Clocks {
    let service = node.service();
    Clocks {
        wall: service.wall_clock(),
        cluster: service.present(&service.node().published().view),
        leads: service.node().leads(),
    }
}

impl LocalNode {
    /// Returns a time that the wall clock of the leader has shown during this call. If the release of the leader cannot
    /// tell it, returns that of this node.
    ///
    /// # Errors
    ///
    /// `unauthorized`; otherwise those of a linearizable read.
    pub async fn leader_wall_clock(&self, timeout: Duration) -> Result<Timestamp, Error> {
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        self.service().authenticate(self.caller(), timeout).await?;
        loop {
            if let Some(time) = self.ask_leader(left().min(ANSWER_TIMEOUT)).await {
                return Ok(time);
            }
            // A read waits for a leader, and names the cause if there is none.
            let plan = ReadPlan::new(ReadConsistency::Leader, left());
            self.service().node().read(&plan, deadline).await?;
            if left() <= RETRY_PAUSE {
                return Err(Error::new(ErrorKind::Timeout, "the leader has not told its time"));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn ask_leader(&self, timeout: Duration) -> Option<Timestamp> {
        let service = self.service();
        if service.node().leads() {
            return Some(service.wall_clock());
        }
        let status = service.node().status();
        let mut members = status.members.iter();
        let leader = members.find(|member| Some(member.node_id) == status.leader)?;
        let clocks = ask::<Clocks>(self, leader, &Question::Clocks, timeout)
            .await
            .ok()?;
        clocks.leads.then_some(clocks.wall)
    }
}

#[cfg(test)]
mod tests {
    use concord_core::wire::Wire as _;

    use super::*;

    #[test]
    fn the_question_and_its_answer_keep_the_bytes_of_release_0_7() {
        assert_eq!(Question::Clocks.to_wire(), vec![40]);
        let bytes = vec![0xAC, 2, 7, 1].into();
        let clocks = Clocks::from_wire(&bytes).unwrap();
        assert_eq!((clocks.wall.get(), clocks.cluster.get()), (300, 7));
        assert!(clocks.leads);
        assert_eq!(clocks.to_wire(), bytes);
    }
}
