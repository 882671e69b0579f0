//! The phases in which a member serves no client, and the changes to its directory between two starts.

use std::sync::Arc;

use concord_core::machine::Machine;

use super::Formation;
use super::steps::rejoin_state;
use crate::consensus::interface::Consensus as _;
use crate::error::StopReason;
use crate::lifecycle::decision::{Inputs, NextStart, Restart};
use crate::lifecycle::phase::{Phase, Progress};
use crate::mutants::mutant;
use crate::storage::identity::DataDirectory;
use crate::storage::offline::{self, OfflineError};

impl<M: Machine> Formation<M> {
    /// Enters a phase if `is_from` accepts the present one. Returns whether it has.
    pub(crate) fn switch_phase(&self, is_from: impl FnOnce(&Phase) -> bool, next: Phase) -> bool {
        let has_switched = self.engine.lifecycle.enter(is_from, next);
        self.engine.phase_changed();
        has_switched
    }

    /// Lets a member serve, unless its phase has changed since the survey.
    pub(crate) fn serve(&self, inputs: &Inputs) {
        let is_over = |phase: &Phase| match phase {
            Phase::Held { .. } => true,
            Phase::Frozen { since, .. } => inputs.frozen_for.is_some_and(|time| since.elapsed() >= time),
            Phase::Outside | Phase::Entering | Phase::Joining | Phase::Member | Phase::Restarting(_) => false,
        };
        self.switch_phase(is_over, Phase::Member);
        self.engine.lifecycle.change(|state| state.has_served = true);
    }

    /// Keeps clients away from a member.
    pub(crate) fn hold(&self, reason: String) {
        self.switch_phase(
            |phase| !matches!(phase, Phase::Restarting(_)),
            Phase::Held { reason },
        );
    }

    /// Stops the node. Its shutdown prepares the directory for the next start.
    pub(crate) fn restart(&self, restart: Restart) {
        self.restart_from(|phase| !matches!(phase, Phase::Restarting(_)), restart);
    }

    /// Does the same if `is_from` accepts the present phase. Returns whether it has.
    pub(crate) fn restart_from(&self, is_from: impl FnOnce(&Phase) -> bool, restart: Restart) -> bool {
        let reason = restart.reason.clone();
        let is_due =
            self.engine.stop.reason().is_none() && self.switch_phase(is_from, Phase::Restarting(restart));
        if is_due {
            self.engine.stop.set(StopReason::Restart { reason });
        }
        is_due
    }

    /// Releases the data directory. If the log is closed, it first prepares the restart that the life cycle has decided.
    /// Otherwise the next start decides again.
    pub(crate) async fn release(&self, is_log_closed: bool) {
        let directory = self.directory.write().take();
        let Phase::Restarting(Restart { next, .. }) = self.engine.lifecycle.read(|state| state.phase.clone())
        else {
            return;
        };
        let has_writes = self.has_writes();
        // The next start needs the memory, and the owner of this node may keep it for long.
        self.engine.checksums.cancel();
        self.engine.views().release(M::without_data);
        let Some(directory) = directory.filter(|_| is_log_closed) else {
            return;
        };
        if let Err(error) = self.prepare_start(directory, next, has_writes).await {
            let cause = std::error::Error::source(&error).map(tracing::field::display);
            tracing::error!(%error, cause, "cannot prepare the data directory for the next start");
        }
    }

    async fn prepare_start(
        &self,
        directory: Arc<DataDirectory>,
        next: NextStart,
        has_writes: bool,
    ) -> Result<(), OfflineError> {
        let entropy = Arc::clone(&self.entropy);
        match next {
            NextStart::Unchanged => {}
            NextStart::Recover => {
                let now = self.clock.now();
                // The work runs a runtime of its own, so it needs a thread also where blocking work has none.
                let recover = move || {
                    let work = || offline::recover_running::<M>(&directory, now, &*entropy);
                    let done = std::thread::scope(|scope| scope.spawn(work).join());
                    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                };
                let forced = self.blocking.run(recover).await?;
                tracing::warn!(
                    cluster = format!("{:032x}", forced.identity.cluster_id.unwrap_or_default()),
                    saved = %forced.saved.display(),
                    "this node has recovered its cluster. Writes that only the missing voters had are lost"
                );
            }
            NextStart::Enter { node_id, place, .. } if self.identity().cluster_id.is_none() => {
                let prepare = move || directory.begin_return(node_id, place.cluster_id, rejoin_state(&place));
                self.blocking.run(prepare).await?;
            }
            NextStart::Enter { place, kept_upto, .. } => {
                // I5: a write may have been in flight at the decision.
                let is_kept = kept_upto.map_or(!has_writes, |kept| self.engine.log.last() <= Some(kept));
                if is_kept
                    || mutant!("sole-voter-gives-up-its-writes")
                    || mutant!("later-log-follows-a-recovery")
                {
                    let has_caught_up = self.engine.lifecycle.progress() > Progress::New;
                    let state = rejoin_state(&place);
                    let leave =
                        move || directory.leave_for(place.cluster_id, state, has_caught_up, &*entropy);
                    self.blocking.run(leave).await?;
                }
            }
        }
        Ok(())
    }
}
