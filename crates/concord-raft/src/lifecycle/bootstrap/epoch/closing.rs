//! Closes the cluster record when the last voter stops.
//!
//! ```text
//!   stop acknowledging ──▶ upload the rest ──▶ end the log ──▶ mark the directory ──▶ write the record
//! ```
//!
//! The mark comes before the write, because that may take effect although it has failed. A directory with the mark serves
//! only after a further write.

use std::time::Duration;

use concord_core::ids::LogIndex;
use concord_core::machine::Machine;
use tokio::time::{Instant, timeout};

use super::record::{ClusterRecord, End, State};
use crate::consensus::interface::Consensus as _;
use crate::lifecycle::bootstrap::{Formation, markers};
use crate::lifecycle::decision::epoch::Awaited;
use crate::mutants::mutant;
use crate::phase::Phase;

/// For how long a failed step is repeated, in longest election timeouts.
const RETRIES: u32 = 6;
/// The longest upload. It may include a base.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(5 * 60);

impl<M: Machine> Formation<M> {
    /// Stops acknowledging, if this node is the only voter of the cluster of the record. Returns whether it is.
    pub(crate) async fn begin_closing(&self) -> bool {
        let (engine, lifecycle) = (&self.engine, &self.engine.lifecycle);
        if !self.rules.from_archive || !engine.is_sole_voter() || engine.stop.reason().is_some() {
            return false;
        }
        let opens = matches!(
            self.awaited_record(),
            Some(Awaited::Claim(_) | Awaited::Closed) | None
        );
        let settled = async {
            // The write that opens the record may be in flight.
            lifecycle
                .until(|state| state.phase == Phase::Member || !opens)
                .await;
            engine.until(|_| engine.sole_voter.decides()).await;
        };
        drop(timeout(self.timing.election_max * 2, settled).await);
        self.switch_phase(|phase| *phase == Phase::Member, Phase::Closing)
    }

    /// Waits until the archive has the whole log, and returns its end. No proposer may run.
    pub(crate) async fn upload_rest(&self) -> Result<End, String> {
        if mutant!("record-is-closed-before-the-upload") {
            let (index, store_id) = (
                self.engine.log.last().map_or(0, |last| last.index),
                self.identity().store_id,
            );
            return Ok(End {
                history: 1,
                index,
                store_id,
            });
        }
        let (_, upload) = self.epochs.place.get().ok_or("this node has not started")?;
        let (engine, began) = (&self.engine, Instant::now());
        if !engine.is_sole_voter() {
            return Err("another node has just got a vote".to_owned());
        }
        loop {
            let index = engine.log.last().map_or(0, |last| last.index);
            let uploading = async {
                engine
                    .until(|now| now.last_applied.is_some_and(|id| id.index >= index))
                    .await;
                let lost = async {
                    loop {
                        tokio::time::sleep(self.timing.election_max).await;
                        if let Err(reason) = self.check_place().await {
                            break Err(reason);
                        }
                    }
                };
                tokio::select! {
                    biased; // an upload that has ended counts
                    uploaded = upload(LogIndex::new(index)) => uploaded,
                    lost = lost => lost,
                }
            };
            let uploaded = timeout(UPLOAD_TIMEOUT, uploading).await;
            let store_id = self.identity().store_id;
            match uploaded.unwrap_or_else(|_| Err("the last upload has timed out".to_owned())) {
                Ok(history) if engine.log.last().is_some_and(|last| last.index == index) => {
                    return Ok(End {
                        history,
                        index,
                        store_id,
                    });
                }
                Ok(_) => {}
                Err(reason) if began.elapsed() >= self.timing.election_max * RETRIES => return Err(reason),
                Err(_) => tokio::time::sleep(self.timing.heartbeat).await,
            }
        }
    }

    /// Fails if the place has lost the record. The archive is not written then.
    async fn check_place(&self) -> Result<(), String> {
        match self.epochs.is_place_in_doubt() && !self.read_record().await {
            true => Err(self.epochs.error().unwrap_or_default()),
            false => Ok(()),
        }
    }

    /// Closes the record. Consensus has ended.
    pub(crate) async fn close_record(&self, end: End) -> Result<(), String> {
        if self.engine.log.last().is_none_or(|last| last.index != end.index) {
            return Err("the log has grown after the last upload".to_owned());
        }
        if !mutant!("closed-directory-has-no-mark") {
            self.await_record(Awaited::Closed).await?;
        }
        let began = Instant::now();
        loop {
            let failure = match self.try_closing(end).await {
                Ok(true) => return Ok(()),
                Ok(false) => self
                    .epochs
                    .error()
                    .unwrap_or_else(|| "other nodes write the record".to_owned()),
                Err(reason) => reason,
            };
            if began.elapsed() >= self.timing.election_max * RETRIES {
                return Err(failure);
            }
            tokio::time::sleep(self.timing.heartbeat).await;
            self.read_record().await;
        }
    }

    async fn try_closing(&self, end: End) -> Result<bool, String> {
        let (engine, cluster_id) = (&self.engine, self.identity().cluster_id.unwrap_or_default());
        let error = || {
            self.epochs
                .error()
                .unwrap_or_else(|| "there is no record yet".to_owned())
        };
        let record = self.epochs.record().ok_or_else(error)?;
        let is_own = record.names(Some(cluster_id), engine.log.last());
        // An earlier attempt has taken effect, and the next instance may have continued already.
        if record.cluster_id == cluster_id && (record.state == State::Closed || !is_own) {
            return Ok(true);
        }
        if !is_own || record.claim.is_some() {
            return Err(format!(
                "another instance has taken the cluster over, in epoch {}",
                record.epoch
            ));
        }
        let revision = M::revision_of(&engine.views().load().view);
        let closed = ClusterRecord {
            epoch: record.epoch.max(1),
            state: State::Closed,
            log_epoch: engine.log.last().map(super::record::log_epoch),
            revision: revision.get(),
            archived: Some(cluster_id),
            end: Some(end),
            members: Vec::new(),
            ..record
        };
        let is_closed = self.write_record(closed).await?;
        if is_closed {
            tracing::info!("closed the cluster record after revision {revision}: the archive has all writes");
        }
        Ok(is_closed)
    }

    /// Records durably that this directory serves only when the record names it.
    pub(crate) async fn await_record(&self, awaited: Awaited) -> Result<(), String> {
        let marked = self
            .try_mark(markers::AWAITS_RECORD, &markers::awaited_text(awaited))
            .await;
        marked.map_err(|error| error.with_cause())
    }
}
