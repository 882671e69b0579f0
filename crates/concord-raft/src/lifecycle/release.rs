//! Changes the directory of a stopped node for its next start.

use std::sync::Arc;

use concord_core::machine::Machine;

use super::bootstrap::{Formation, markers, rejoin_state};
use super::decision::epoch::Awaited;
use super::decision::reasons;
use crate::consensus::interface::Consensus as _;
use crate::error::StopReason;
use crate::lifecycle::offline::{self, OfflineError};
use crate::mutants::mutant;
use crate::phase::next_start::{Choice, NewEpoch, NextStart, Place, Restart};
use crate::phase::{Phase, Progress};
use crate::storage::identity::{DataDirectory, RejoinState};
use crate::storage_error::StorageError;

impl<M: Machine> Formation<M> {
    /// Releases the data directory. If the log is closed, it first closes its files, and prepares the restart that the life
    /// cycle has decided. Otherwise the next start decides again.
    pub(crate) async fn release(&self, is_log_closed: bool) {
        let directory = self.directory.write().take();
        let Phase::Restarting(Restart { next, .. }) = self.engine.lifecycle.read(|state| state.phase.clone())
        else {
            if is_log_closed {
                self.engine.log.close_files();
            }
            return;
        };
        let has_writes = match next {
            NextStart::Withdraw(_) => !self.has_only_inherited_writes(),
            NextStart::Discard { .. } => true,
            NextStart::Enter { .. }
            | NextStart::Follow { .. }
            | NextStart::Epoch(_)
            | NextStart::GiveUp(_)
            | NextStart::Recover(_)
            | NextStart::Unchanged => !is_log_closed || self.log_has_writes().await,
        };
        // The next start needs the memory, and the owner of this node may keep it for long.
        self.engine.checksums.cancel();
        self.engine.views().release(M::without_data);
        let Some(directory) = directory.filter(|_| is_log_closed) else {
            return;
        };
        self.engine.log.close_files();
        if let Err(error) = self.prepare_start(directory, next, has_writes).await {
            if matches!(error, OfflineError::BrokenRule { .. }) {
                let reason = error.to_string();
                return self.engine.stop.set(StopReason::Defect { reason });
            }
            let cause = std::error::Error::source(&error).map(tracing::field::display);
            tracing::error!(%error, cause, "cannot prepare the data directory for the next start");
        }
    }

    /// `has_writes`: the directory has writes of clients that forbid this departure, unless the other cluster has its log.
    async fn prepare_start(
        &self,
        directory: Arc<DataDirectory>,
        next: NextStart,
        has_writes: bool,
    ) -> Result<(), OfflineError> {
        let entropy = Arc::clone(&self.entropy);
        let has_caught_up = self.engine.lifecycle.progress() > Progress::New;
        match next {
            NextStart::Unchanged => {}
            NextStart::Discard { was_voter, addresses } => {
                let discard = move || directory.discard(was_voter, addresses, &*entropy);
                self.blocking.run(discard).await?;
            }
            NextStart::Recover(choice) => self.prepare_recovery(directory, choice).await?,
            // I5: a write may have been in flight at the decision.
            NextStart::Withdraw(_) if has_writes => {}
            NextStart::GiveUp(place) | NextStart::Withdraw(place) => {
                let leave = move || {
                    let state = prepare_return(&directory, &place)?;
                    directory.give_up_for(place.cluster_id, state, has_caught_up, &*entropy)
                };
                let kept = self.blocking.run(leave).await?;
                tracing::warn!("{}", reasons::kept_files(&kept));
            }
            NextStart::Epoch(new) => self.prepare_epoch(directory, new).await?,
            NextStart::Follow { place, has_more } => {
                let leave = move || directory.leave_epoch(rejoin_state(&place), has_more, &*entropy);
                if let Some(kept) = self.blocking.run(leave).await? {
                    tracing::warn!("{}", reasons::kept_files(&kept));
                }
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
                    let leave = move || {
                        let state = prepare_return(&directory, &place)?;
                        directory.leave_for(place.cluster_id, state, has_caught_up, &*entropy)
                    };
                    self.blocking.run(leave).await?;
                }
            }
        }
        Ok(())
    }

    async fn prepare_recovery(
        &self,
        directory: Arc<DataDirectory>,
        choice: Option<Choice>,
    ) -> Result<(), OfflineError> {
        let (now, entropy) = (self.clock.now(), Arc::clone(&self.entropy));
        let outcome = match choice {
            Some(_) => "this node continues the cluster that an operator has chosen",
            None => "this node has recovered its cluster. Writes that only the missing voters had are lost",
        };
        let choice = choice.map(|choice| (choice, self.begun_choice().unwrap_or_default()));
        let recover = move || offline::recover_running::<M>(&directory, choice, now, &*entropy);
        let forced = self.blocking.run(move || on_thread(recover)).await?;
        tracing::warn!(
            cluster = format!("{:032x}", forced.identity.cluster_id.unwrap_or_default()),
            saved = %forced.saved.display(),
            "{outcome}"
        );
        Ok(())
    }

    async fn prepare_epoch(&self, directory: Arc<DataDirectory>, new: NewEpoch) -> Result<(), OfflineError> {
        let Some(source) = self.epochs.loaded.lock().take() else {
            return Ok(());
        };
        let (now, entropy) = (self.clock.now(), Arc::clone(&self.entropy));
        let begin = move || {
            let awaited = Awaited::Claim(new.claim);
            let mark = |store_id: u128| {
                markers::write_awaited(directory.disk(), directory.root(), store_id, awaited)
            };
            offline::begin_epoch(&directory, (new, source), now, &*entropy, mark)
        };
        if let Some(saved) = self.blocking.run(move || on_thread(begin)).await? {
            tracing::warn!("the former files of this node are in {}", saved.display());
        }
        Ok(())
    }
}

/// Records that a node asks for no vote, if it was given up. Returns what its next identity needs. Blocks.
fn prepare_return(directory: &DataDirectory, place: &Place) -> Result<RejoinState, StorageError> {
    if place.is_given_up {
        markers::write_no_vote(directory)?;
    }
    Ok(rejoin_state(place))
}

/// Runs work that has a runtime of its own. It needs a thread also where blocking work has none.
fn on_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let done = std::thread::scope(|scope| scope.spawn(work).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
