//! Finds out that the node is cut off from its cluster. An election does not count: the node stays ready during it.
//!
//! The calls of remote handles are rejected at once then. The handle retries until its timeout, and a load balancer can send
//! the retry to another node. A call that waited here would have no time left for that.

use concord_core::mutant;
use concord_core::options::{ReadConsistency, ReadPlan};
use tokio::time::Instant;

use super::Local;
use crate::concord::background::Background;
use crate::error::{Error, ErrorKind};
use crate::limits::{CUT_OFF_CHECK_INTERVAL, OUTAGE_PROBE_TIMEOUT};

impl Local {
    /// Fails if the node is not ready, and no leader confirms its state. A node with a full disk, for example, is not ready
    /// either, but it still receives all changes.
    pub(in crate::concord) async fn check_has_cluster(&self) -> Result<(), Error> {
        let Some(reason) = self.reason_to_ask_leader() else {
            return Ok(());
        };
        let confirmed = ReadPlan::new(ReadConsistency::Leader, OUTAGE_PROBE_TIMEOUT);
        let deadline = Instant::now() + confirmed.timeout;
        if self.service().node().read(&confirmed, deadline).await.is_err() {
            return Err(Error::new(ErrorKind::NotReady, format!("not ready: {reason}")));
        }
        *self.handle_state::<Background>().current_at.lock() = Some(Instant::now());
        Ok(())
    }

    /// Returns why the node is not ready, if only a leader can tell whether it has its cluster.
    pub(super) fn reason_to_ask_leader(&self) -> Option<String> {
        let node = self.service().node();
        let confirmed = ReadPlan::new(ReadConsistency::Leader, OUTAGE_PROBE_TIMEOUT);
        if node.peek_now(&confirmed, |_| Some(())).is_some() || mutant!("cut-off-node-keeps-clients-waiting")
        {
            return None;
        }
        // The status costs more than a wait, so a good result counts for a while.
        let current_at = &self.handle_state::<Background>().current_at;
        if current_at
            .lock()
            .is_some_and(|at| at.elapsed() < CUT_OFF_CHECK_INTERVAL)
        {
            return None;
        }
        if let Some(reason) = self.readiness().reason() {
            return Some(reason);
        }
        *current_at.lock() = Some(Instant::now());
        None
    }

    /// Fails if the node is cut off, unless it can answer a read with this plan by itself.
    pub(in crate::concord) fn check_can_read(&self, plan: &ReadPlan) -> Result<(), Error> {
        match self.service().node().peek_now(plan, |_| Some(())) {
            Some(()) => Ok(()),
            None => self.check_not_cut_off(),
        }
    }

    /// Fails if the node is a running member that is not ready and has no leader.
    pub(in crate::concord) fn check_not_cut_off(&self) -> Result<(), Error> {
        // The status costs more than a call, so a good result counts for a while.
        let connected_at = &self.handle_state::<Background>().connected_at;
        if connected_at
            .lock()
            .is_some_and(|at| at.elapsed() < CUT_OFF_CHECK_INTERVAL)
        {
            return Ok(());
        }
        let status = self.service().node().status();
        if let (Some(reason), None, None) = (&status.unready, status.leader, &status.stopped)
            && status.is_member()
        {
            let message = format!("this node is cut off from a majority of the voters: {reason}");
            let error = Error::new(ErrorKind::NoQuorum, message);
            return Err(self.service().error_for(self.caller(), error));
        }
        *connected_at.lock() = Some(Instant::now());
        Ok(())
    }
}
