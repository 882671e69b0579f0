//! The cluster record: one file in the archive location that says who may form or continue the cluster (ADR 91).
//!
//! ```text
//!   keeper ── reads ──▶ Seen ──▶ decide ──▶ claim ──▶ load ──▶ restart ──▶ open ──▶ serve ──▶ close
//!      └── as the leader, renews the record and its addresses
//! ```
//!
//! An *epoch* is the time from one claim or opening of the record to the next. The decisions are in `decision/epoch.rs`.

mod access;
mod claim;
mod closing;
mod keeper;
mod operator;
pub(crate) mod record;
mod restorable;
mod steps;
mod store;

use std::sync::OnceLock;
use std::time::Duration;

use concord_core::error::Error;
use concord_core::ids::LogIndex;
use concord_core::machine::Machine;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use self::closing::Attempts;
pub(crate) use self::keeper::keep;
pub use self::operator::Continuation;
use self::record::ClusterRecord;
pub(crate) use self::store::RecordStore;
use super::Formation;
use crate::lifecycle::decision::epoch::{EpochInputs, Seen};
use crate::mutants::mutant;
use crate::phase::lease::{self, Uptime};
use crate::phase::next_start::Source;
use crate::storage_error::StorageError;

/// Waits until the archive can restore the state after an entry. Returns the history that has it.
pub(crate) type Upload = Box<dyn Fn(LogIndex) -> BoxFuture<'static, Result<u64, String>> + Send + Sync>;

/// How long a request to the location may take. A node with a lease gives up earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a start waits for the first answer of the location. Counted in longest election timeouts.
const FIRST_ANSWER: u32 = 3;

/// What a node knows of the cluster record.
pub(crate) struct Epochs<M> {
    pub(crate) store: OnceLock<(RecordStore, Upload)>,
    known: Mutex<Known>,
    /// Makes the keeper read the record now.
    pub(crate) wake: Notify,
    uptime: Uptime,
    /// The claim for which the directory was made, if this start is its first.
    pub(super) own_claim: Option<u128>,
    /// Held while this node writes a version that follows its claim, so that a renewal conflicts with no other write.
    claim_writes: tokio::sync::Mutex<Opening>,
    /// The state with which the next start begins.
    pub(crate) loaded: Mutex<Option<Source<M>>>,
    /// Why this node has stopped without closing the record.
    pub(crate) unclosed: Mutex<Option<String>>,
}

#[derive(Default)]
struct Known {
    /// The result of the last request. `None`: none has ended yet.
    outcome: Option<Result<(), Failure>>,
    /// The last record that was read or written, and when this node first saw it.
    record: Option<(ClusterRecord, Duration)>,
    /// The number of the first version that it has seen.
    first_number: Option<u64>,
    /// When a node without a cluster last asked it.
    asked_at: Option<Instant>,
    /// Whether it can open the newest base of the archive. `None`: it has not tried yet.
    access: Option<Result<(), Error>>,
    /// Counts the writes of this node. A read that overlaps one may be outdated.
    writes: u64,
    /// The id of the last claim that this node has tried.
    claim: Option<u128>,
    /// Whether it loads the archive.
    is_loading: bool,
    /// Whether the last answer of the location lacked a record that this node had seen there.
    is_lost: bool,
    /// Whether the last request has ended long after its timeout, because this process was paused.
    was_paused: bool,
}

/// The state of the writes by which a node opens the record.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Opening {
    Allowed,
    /// The last one has failed for this reason, and may still take effect.
    Failed(String),
    /// The node stops, and could not close the record again.
    TooLate,
}

/// Why the location is of no use.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Failure {
    Error(String),
    /// The server ignores the conditions of writes.
    Unconditional(String),
}

impl<M> Epochs<M> {
    pub(crate) fn new(uptime: Uptime, own_claim: Option<u128>) -> Self {
        Self {
            store: OnceLock::new(),
            // The start that made the claim has read the archive.
            known: Mutex::new(Known {
                access: own_claim.map(|_| Ok(())),
                ..Known::default()
            }),
            own_claim,
            claim_writes: tokio::sync::Mutex::new(Opening::Allowed),
            wake: Notify::new(),
            uptime,
            loaded: Mutex::new(None),
            unclosed: Mutex::new(None),
        }
    }

    /// Returns the last record that this node has seen.
    pub(crate) fn record(&self) -> Option<ClusterRecord> {
        self.known.lock().record.clone().map(|(record, _)| record)
    }

    /// Returns the id by which a new node checks that it reads the same location as this one.
    pub(super) fn stated_record(&self) -> Option<u128> {
        let known = self.known.lock();
        let (record, _) = known.record.as_ref().filter(|_| known.outcome == Some(Ok(())))?;
        (record.number > 0).then_some(record.write_id)
    }

    /// Makes the keeper read the record often for a moment, because a new node may wait for that.
    pub(super) fn note_new_node(&self) {
        self.known.lock().asked_at = Some(Instant::now());
    }

    /// Returns why the last request to the location has failed.
    pub(crate) fn error(&self) -> Option<String> {
        let (Failure::Error(reason) | Failure::Unconditional(reason)) =
            self.known.lock().outcome.clone()?.err()?;
        Some(reason)
    }

    /// Returns whether the last request has failed, and a pause of this process does not explain that.
    pub(crate) fn has_location_failed(&self) -> bool {
        let known = self.known.lock();
        matches!(known.outcome, Some(Err(_))) && !known.was_paused
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.known.lock().is_loading
    }

    /// Returns whether the location may be another one than that of the record, such as an empty mount point.
    pub(crate) fn may_be_elsewhere(&self) -> bool {
        let known = self.known.lock();
        known.is_lost || known.outcome.is_none()
    }

    fn note(&self, record: Option<ClusterRecord>) {
        let (now, mut known) = (self.uptime.now(), self.known.lock());
        known
            .first_number
            .get_or_insert(record.as_ref().map_or(0, |record| record.number));
        let same = known
            .record
            .take()
            .filter(|(before, _)| Some(before) == record.as_ref());
        known.record = same.or(record.map(|record| (record, now)));
        if matches!(known.outcome.replace(Ok(())), Some(Err(_))) {
            tracing::info!("the cluster record can be used again");
        }
    }

    fn note_failure(&self, failure: Failure) {
        if mutant!("error-counts-as-an-empty-place") {
            return self.note(None);
        }
        let before = self.known.lock().outcome.replace(Err(failure));
        if let Some(error) = self.error().filter(|_| !matches!(before, Some(Err(_)))) {
            tracing::warn!(%error, "cannot use the cluster record");
        }
    }
}

impl<M: Machine> Formation<M> {
    /// Returns the inputs from the record, if the settings name one.
    pub(crate) fn epoch_inputs(&self) -> Option<EpochInputs> {
        if !self.rules.from_archive {
            return None;
        }
        let (awaits, location) = (self.awaited_record(), self.location());
        let has_followed_record = self.has_followed_record();
        let (now, known) = (self.epochs.uptime.now(), self.epochs.known.lock());
        let seen = match (&known.outcome, &known.record) {
            (None, _) if self.started.elapsed() < self.timing.election_max * FIRST_ANSWER => Seen::Unread,
            (None, _) => Seen::Failed(format!("{location} has not answered yet")),
            (Some(Err(Failure::Error(reason))), _) => Seen::Failed(reason.clone()),
            (Some(Err(Failure::Unconditional(reason))), _) => Seen::Refused(reason.clone()),
            (Some(Ok(())), None) => Seen::Empty,
            (Some(Ok(())), Some((record, since))) => Seen::Found {
                record: Box::new(record.clone()),
                unchanged_for: now.saturating_sub(*since),
            },
        };
        Some(EpochInputs {
            seen,
            awaits,
            members: known
                .record
                .iter()
                .flat_map(|(record, _)| record.members.clone())
                .collect(),
            claim: known.claim,
            first_number: known.first_number.unwrap_or(0),
            has_followed_record,
            location,
            election_max: self.timing.election_max,
        })
    }

    fn location(&self) -> String {
        let store = self.epochs.store.get();
        store.map_or_else(|| "the archive location".to_owned(), |(store, _)| store.name())
    }

    /// Runs a request to the location, with a timeout that leaves time for another one before the lease ends.
    async fn ask_store<T: Send + 'static>(
        &self,
        request: impl FnOnce(&RecordStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, String> {
        let limit = self
            .rules
            .takeover_after
            .map_or(REQUEST_TIMEOUT, |after| REQUEST_TIMEOUT.min(after / 3));
        self.ask_store_within(limit, request).await
    }

    /// Runs a request to the location. A request that has timed out may still take effect.
    async fn ask_store_within<T: Send + 'static>(
        &self,
        limit: Duration,
        request: impl FnOnce(&RecordStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, String> {
        let (store, _) = self.epochs.store.get().ok_or("this node has not started yet")?;
        let (own, sent) = (store.clone(), self.epochs.uptime.now());
        let answer = tokio::time::timeout(limit, self.blocking.run(move || request(&own))).await;
        let taken = self.epochs.uptime.now().saturating_sub(sent);
        self.epochs.known.lock().was_paused = taken > limit * 3 / 2;
        match answer {
            Ok(answer) => answer.map_err(|error| error.with_cause()),
            Err(_) => Err(format!(
                "{} has not answered within {} s",
                store.name(),
                limit.as_secs()
            )),
        }
    }

    /// Reads the record. Returns whether the location has answered.
    async fn read_record(&self) -> bool {
        let (epochs, sent) = (&self.epochs, self.epochs.uptime.now());
        let writes = epochs.known.lock().writes;
        let seen = epochs.record().map_or(0, |record| record.number);
        match self
            .ask_store(RecordStore::read)
            .await
            .and_then(|found| self.check_not_lost(found, seen))
        {
            Ok(_) if epochs.known.lock().writes != writes => {}
            Ok(record) => {
                // No instance takes such a record over by itself.
                if record
                    .as_ref()
                    .is_none_or(|record| record.takeover_after.is_none() && self.is_open_here(record))
                {
                    self.extend_lease(sent, None);
                }
                epochs.note(record);
            }
            Err(reason) => {
                epochs.note_failure(Failure::Error(reason));
                return false;
            }
        }
        true
    }

    /// Rejects a location that has lost the record. It may be an empty mount point, beside the real location.
    fn check_not_lost(
        &self,
        found: Option<ClusterRecord>,
        seen: u64,
    ) -> Result<Option<ClusterRecord>, String> {
        let (number, store) = (found.as_ref().map_or(0, |record| record.number), self.location());
        let is_lost = number < seen.max(self.has_seen_record_in(&store).into());
        self.epochs.known.lock().is_lost = is_lost;
        if !is_lost {
            return Ok(found);
        }
        Err(format!(
            "{store} lacks the cluster record that this node has seen there. Check that it is mounted. If it was emptied \
             for good, stop this node, delete the file `record-place` in its data directory, and start it again"
        ))
    }

    /// Writes the record that follows the one with the number of `record`. Returns `false` if another node has done so.
    async fn write_record(&self, mut record: ClusterRecord) -> Result<bool, String> {
        let (epochs, sent) = (&self.epochs, self.epochs.uptime.now());
        (record.number, record.write_id) = (record.number.saturating_add(1), self.draw());
        let next = record.clone();
        let written = self.ask_store(move |store| store.write(&next)).await;
        match &written {
            Ok(true) => {
                if self.is_open_here(&record) {
                    self.extend_lease(sent, record.takeover_after);
                }
                epochs.known.lock().writes += 1;
                epochs.note(Some(record));
            }
            Ok(false) => epochs.wake.notify_one(),
            Err(reason) => epochs.note_failure(Failure::Error(reason.clone())),
        }
        written
    }

    /// Returns whether a record lets the directory of this node serve.
    fn is_open_here(&self, record: &ClusterRecord) -> bool {
        record.is_open() && self.is_named_by(record)
    }

    /// Returns whether a record describes the log of this node.
    fn is_named_by(&self, record: &ClusterRecord) -> bool {
        record.names(
            self.identity().cluster_id,
            self.engine.log.last(),
            self.epochs.own_claim,
        )
    }

    fn extend_lease(&self, from: Duration, of_record: Option<Duration>) {
        if let (Some(lease), Some(own)) = (self.engine.lifecycle.lease(), self.rules.takeover_after) {
            lease.extend(from, lease::length(of_record.map_or(own, |after| after.min(own))));
        }
    }

    /// Gives this node the location of its record.
    pub(crate) fn use_store(&self, store: RecordStore, upload: Upload) -> bool {
        self.rules.from_archive && self.epochs.store.set((store, upload)).is_ok()
    }
}
