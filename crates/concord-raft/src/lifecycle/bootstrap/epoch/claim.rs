//! Renews the claim of an instance until the record is open. Other instances take a claim that does not change (I27).
//!
//! ```text
//!   loads the archive ──▶ writes the state, starts again ──▶ opens the record
//!   its keeper renews     the owner of the node does         the next keeper does
//! ```

use concord_core::machine::Machine;

use super::record::ClusterRecord;
use crate::lifecycle::bootstrap::Formation;
use crate::phase::Phase;
use crate::phase::next_start::{NextStart, Restart};

/// The time between two renewals, in longest election timeouts.
const RENEWAL: u32 = 3;

impl<M: Machine> Formation<M> {
    /// Returns the claim with which this node stops and starts again.
    pub(crate) fn restarts_for_claim(&self) -> Option<u128> {
        self.engine.lifecycle.read(|state| {
            let Phase::Restarting(Restart {
                next: NextStart::Epoch(new),
                ..
            }) = &state.phase
            else {
                return None;
            };
            Some(new.claim)
        })
    }

    /// Returns the newest record that this node knows, if it has this claim.
    pub(super) fn claimed_record(&self, claim: Option<u128>) -> Option<ClusterRecord> {
        self.epochs
            .record()
            .filter(|record| claim.is_some() && record.claim == claim)
    }

    /// Writes the claim of this node again if that is due. After a failed load it does not, so that another instance can try.
    pub(super) async fn renew_claim(&self) {
        let epochs = &self.epochs;
        let is_loading = epochs.is_loading();
        let loads = epochs.known.lock().claim.filter(|_| is_loading);
        let claim = loads.or_else(|| self.restarts_for_claim()).or(epochs.own_claim);
        let Ok(_writing) = epochs.claim_writes.try_lock() else {
            return;
        };
        let since = epochs.known.lock().record.as_ref().map(|(_, since)| *since);
        let is_due =
            since.is_some_and(|since| epochs.uptime.now() >= since + self.timing.election_max * RENEWAL);
        if let Some(record) = self.claimed_record(claim).filter(|_| is_due)
            && self.write_record(record).await != Ok(true)
        {
            // A write without an answer may have taken effect.
            self.read_record().await;
        }
    }

    /// Renews the claim of a node that has stopped in order to begin its epoch. Never returns.
    pub(crate) async fn keep_claim(&self) {
        while self.restarts_for_claim().is_some() {
            self.renew_claim().await;
            tokio::time::sleep(self.timing.election_max / 4).await;
        }
        std::future::pending().await
    }
}
