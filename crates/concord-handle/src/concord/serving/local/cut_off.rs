//! Rejects the calls of remote handles at once while the node is cut off from its cluster.
//!
//! The handle retries until its timeout, and a load balancer can send the retry to another node. A call that waited
//! here would have no time left for that. An election is no reason to reject: the node stays ready during it.

use concord_core::options::ReadPlan;
use tokio::time::Instant;

use super::Local;
use crate::concord::background::Background;
use crate::error::{Error, ErrorKind};
use crate::limits::CUT_OFF_CHECK_INTERVAL;

impl Local {
    /// Fails if the node is cut off, unless it can answer a read with this plan by itself.
    pub(in crate::concord) fn check_can_read(&self, plan: &ReadPlan) -> Result<(), Error> {
        match self.service().node().peek_now(plan, |_| Some(())) {
            Some(()) => Ok(()),
            None => self.check_not_cut_off(),
        }
    }

    /// Fails if the node is a running member that is not ready and has no leader.
    pub(super) fn check_not_cut_off(&self) -> Result<(), Error> {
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
