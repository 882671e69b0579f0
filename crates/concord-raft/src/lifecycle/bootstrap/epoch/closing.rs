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
use tokio::time::{Instant, timeout, timeout_at};

use super::record::{ClusterRecord, End, State, log_epoch};
use super::{FIRST_ANSWER, Opening};
use crate::consensus::interface::Consensus as _;
use crate::lifecycle::bootstrap::{Formation, markers};
use crate::lifecycle::decision::epoch::Awaited;
use crate::mutants::mutant;
use crate::phase::Phase;

/// The default of [`StartRules::close_timeout`](crate::config::StartRules::close_timeout). The last upload may include a base.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The attempts of the last voter, which end only at the deadline. Its disk may vanish with its process.
pub(crate) struct Attempts {
    deadline: Instant,
    has_failed: bool,
}

impl Attempts {
    /// Waits before the next attempt. Returns the failure if the deadline has passed.
    async fn repeat(&mut self, failure: String, pause: Duration) -> Result<(), String> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left <= pause {
            return Err(failure);
        }
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::warn!(
                error = failure,
                "cannot close the cluster record yet: trying again for {} s",
                left.as_secs()
            );
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

impl<M: Machine> Formation<M> {
    /// Stops acknowledging, if this node is the only voter of the cluster of the record. Returns whether it is. Fails
    /// if it does not serve yet, and the record may be open for its log.
    pub(crate) async fn begin_closing(&self) -> Result<bool, String> {
        let (engine, lifecycle) = (&self.engine, &self.engine.lifecycle);
        if !self.rules.from_archive || !engine.is_sole_voter() || engine.stop.reason().is_some() {
            return Ok(false);
        }
        let opens = matches!(
            self.awaited_record(),
            Some(Awaited::Claim(_) | Awaited::Closed) | None
        );
        let settled = async {
            // It may still have to read or to open the record.
            lifecycle
                .until(|state| state.phase == Phase::Member || !opens)
                .await;
            engine.until(|_| engine.sole_voter.decides()).await;
        };
        drop(timeout(self.timing.election_max * (FIRST_ANSWER + 1), settled).await);
        // On a slow location, the writes that open the record are still in flight.
        let mut opening = timeout(self.close_timeout(), self.epochs.claim_writes.lock())
            .await
            .map_err(|_| "a write of the record has not ended".to_owned())?;
        let opening = std::mem::replace(&mut *opening, Opening::TooLate);
        if self.switch_phase(|phase| *phase == Phase::Member, Phase::Closing) {
            return Ok(true);
        }
        if !opens || !lifecycle.read(|state| matches!(state.phase, Phase::AwaitsRecord { .. })) {
            return Ok(false);
        }
        if let Opening::Failed(cause) = opening {
            return Err(cause);
        }
        match self.epochs.record() {
            Some(record) if self.is_open_here(&record) => Err("it has not served yet".to_owned()),
            None if self.awaited_record().is_none() => Err(format!("{} has not answered", self.location())),
            Some(_) | None => Ok(false),
        }
    }

    fn close_timeout(&self) -> Duration {
        self.rules.close_timeout.unwrap_or(CLOSE_TIMEOUT)
    }

    /// Waits until the archive has the whole log, and returns its end. No proposer may run.
    pub(crate) async fn upload_rest(&self) -> Result<(End, Attempts), String> {
        let (_, upload) = self.epochs.store.get().ok_or("this node has not started")?;
        let (engine, store_id) = (&self.engine, self.identity().store_id);
        let mut attempts = Attempts {
            deadline: Instant::now() + self.close_timeout(),
            has_failed: false,
        };
        if !engine.is_sole_voter() {
            return Err("another node has just got a vote".to_owned());
        }
        loop {
            let last = engine.log.last();
            let (index, term) = (last.map_or(0, |last| last.index), last.map(|last| last.term));
            let end = |history: u64| End {
                history,
                index,
                store_id,
                term,
            };
            if mutant!("record-is-closed-before-the-upload") {
                return Ok((end(1), attempts));
            }
            let uploading = async {
                engine
                    .until(|now| now.last_applied.is_some_and(|id| id.index >= index))
                    .await;
                let lost = async {
                    loop {
                        tokio::time::sleep(self.timing.election_max).await;
                        if let Err(reason) = self.check_location().await {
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
            let uploaded = timeout_at(attempts.deadline, uploading).await;
            let timed_out = || {
                self.epochs
                    .error()
                    .unwrap_or_else(|| "the last upload has timed out".to_owned())
            };
            match uploaded.unwrap_or_else(|_| Err(timed_out())) {
                Ok(history) if engine.log.last() == last => return Ok((end(history), attempts)),
                Ok(_) => {}
                Err(failure) => attempts.repeat(failure, self.timing.election_max / 4).await?,
            }
        }
    }

    /// Fails if the location has lost the record. The archive is not written then.
    async fn check_location(&self) -> Result<(), String> {
        match self.epochs.may_be_elsewhere() && !self.read_record().await {
            true => Err(self.epochs.error().unwrap_or_default()),
            false => Ok(()),
        }
    }

    /// Closes the record. Consensus has ended.
    pub(crate) async fn close_record(&self, end: End, mut attempts: Attempts) -> Result<(), String> {
        if self.engine.log.last().is_none_or(|last| last.index != end.index) {
            return Err("the log has grown after the last upload".to_owned());
        }
        if !mutant!("closed-directory-has-no-mark") {
            self.await_record(Awaited::Closed).await?;
        }
        loop {
            let failure = match self.epochs.record() {
                Some(record) if self.is_closed(&record, end)? => return Ok(()),
                Some(record) => match self.write_closed(record, end).await {
                    Ok(true) => return Ok(()),
                    written => written.err(),
                },
                None => Some(
                    self.epochs
                        .error()
                        .unwrap_or_else(|| "there is no record yet".to_owned()),
                ),
            };
            let failure = failure.or_else(|| self.epochs.error());
            let failure = failure.unwrap_or_else(|| "other nodes write the record".to_owned());
            attempts.repeat(failure, self.timing.election_max / 4).await?;
            self.read_record().await;
        }
    }

    /// Returns whether an earlier attempt has taken effect. The next instance may have continued already.
    fn is_closed(&self, record: &ClusterRecord, end: End) -> Result<bool, String> {
        let (is_own, is_same) = (
            self.is_named_by(record),
            Some(record.cluster_id) == self.identity().cluster_id,
        );
        let is_later = record.log_epoch > self.engine.log.last().map(log_epoch);
        if is_same && ((is_own && record.end.is_some_and(|closed| closed.index == end.index)) || is_later) {
            return Ok(true);
        }
        match is_own && record.claim.is_none() {
            true => Ok(false),
            false => Err(format!(
                "another instance has taken the cluster over, in epoch {}",
                record.epoch
            )),
        }
    }

    async fn write_closed(&self, record: ClusterRecord, end: End) -> Result<bool, String> {
        let (engine, cluster_id) = (&self.engine, record.cluster_id);
        let revision = M::revision_of(&engine.views().load().view);
        let closed = ClusterRecord {
            epoch: record.epoch.max(1),
            state: State::Closed,
            log_epoch: engine.log.last().map(log_epoch),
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
