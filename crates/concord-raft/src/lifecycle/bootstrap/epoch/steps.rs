//! Takes the steps by which a node begins an epoch. `decision/epoch.rs` chooses them.

use concord_core::calendar::text_ms;
use concord_core::error::{Error, ErrorKind};
use concord_core::ids::{LogIndex, Revision, Timestamp};
use concord_core::machine::Machine;

use super::record::{ClusterRecord, State, Takeover, log_epoch};
use super::restorable::Restorable;
use super::{Opening, RecordStore};
use crate::backups::archive::{Archive, Catalog, Mark, Point};
use crate::cluster_id::{self, Origin};
use crate::consensus::interface::Consensus as _;
use crate::lifecycle::bootstrap::{Formation, Setback, markers};
use crate::lifecycle::decision::epoch::EpochStep;
use crate::lifecycle::decision::{NextStart, Restart};
use crate::mutants::mutant;
use crate::phase::Phase;
use crate::phase::next_start::{NewEpoch, Source};
use crate::types::LogPosition;

/// The time before a failed load is repeated, in longest election timeouts.
const LOAD_PAUSE: u32 = 5;

/// The log of this node, if the record describes it: its last entry, and the position of the applied state.
type OwnLog = Option<(LogPosition, Mark)>;

/// Does the same as [`list_archive`], and checks that this node can open the newest base.
pub(super) fn find_archive(
    store: &RecordStore,
    record: &ClusterRecord,
) -> Result<Option<(Archive, Catalog)>, Error> {
    let found = list_archive(store, record)?;
    let Some((archive, catalog)) = &found else {
        return Ok(None);
    };
    let is_accepted = record.damage.is_some_and(|damage| damage.is_in(archive, catalog));
    match damage_of_newest_base(archive, catalog)? {
        Some(damage) if !is_accepted => Err(with_way_out(store, damage)),
        Some(_) | None => Ok(found),
    }
}

/// Opens the newest base, and returns its damage. A wrong key shows here as an error. Blocks.
pub(super) fn damage_of_newest_base(archive: &Archive, catalog: &Catalog) -> Result<Option<Error>, Error> {
    let opened = archive.open_base(&catalog.start_for(Point::End)?.1);
    match opened.err().map(Error::from) {
        Some(error) if error.kind() != ErrorKind::Corrupt => Err(error),
        damage => Ok(damage),
    }
}

/// Names the command that continues before the damage of an archive.
fn with_way_out(store: &RecordStore, error: Error) -> Error {
    if error.kind() != ErrorKind::Corrupt {
        return error;
    }
    let message = format!(
        "{error}. Bring the intact file back. If it is lost, run `concord backup continue {}`",
        store.name()
    );
    Error::new(ErrorKind::Corrupt, message)
}

/// Returns the archive with the newest state of the cluster of a record. `None`: no state was ever archived. Blocks.
pub(super) fn list_archive(
    store: &RecordStore,
    record: &ClusterRecord,
) -> Result<Option<(Archive, Catalog)>, Error> {
    store.backups.check_keys()?;
    // A cluster that has taken over writes a base first. Until then, the archive of the former one counts.
    let former = record.archived.filter(|former| *former != record.cluster_id);
    for cluster_id in std::iter::once(record.cluster_id).chain(former) {
        let archive = Archive::of(&store.backups, cluster_id);
        let catalog = archive.catalog()?;
        let found = match record.end {
            Some(end) => Some(catalog.of_history(end.history)).filter(|catalog| catalog.newest().is_some()),
            None => archive.newest_history(&catalog)?,
        };
        if let Some(catalog) = found {
            return Ok(Some((archive, catalog)));
        }
    }
    let Some(lost) = record.archived else {
        return Ok(None);
    };
    let message = format!(
        "the cluster record names the archive {}, but that has no base. Bring its files back, or restore a backup with a \
         new archive location",
        Archive::of(&store.backups, lost).location().display()
    );
    Err(Error::new(ErrorKind::BackupFailed, message))
}

/// I28: rejects an archive that does not end where the closed record says. Only an operator may then continue from it.
pub(super) fn check_end(
    store: &RecordStore,
    record: &ClusterRecord,
    newest: Option<Mark>,
) -> Result<(), String> {
    let ends = record.end.filter(|_| record.state == State::Closed).zip(newest);
    let Some((end, newest)) = ends.filter(|(end, newest)| end.index != newest.index.get()) else {
        return Ok(());
    };
    let cause = match newest.index.get() < end.index {
        true => "Bring its missing files back. If they are lost",
        false => "So it has run without cluster.from_archive since. Start its nodes. If their data is lost",
    };
    Err(format!(
        "the archive ends with entry {} and revision {}, but the cluster has stopped after entry {} and revision {}. \
         {cause}, run `concord backup continue {} --yes`",
        newest.index,
        newest.revision,
        end.index,
        record.revision,
        store.name()
    ))
}

/// Returns the newest state that this node can reach, and its position. Blocks.
fn load<M: Machine>(
    store: &RecordStore,
    record: &ClusterRecord,
    own: OwnLog,
) -> Result<(Source<M>, Mark), String> {
    let own_log = own.map(|(last, applied)| {
        (
            Source::OwnLog,
            Mark {
                index: LogIndex::new(last.index),
                ..applied
            },
        )
    });
    let Some((archive, catalog)) = find_archive(store, record).map_err(|error| error.to_string())? else {
        let machine = M::empty();
        let (index, revision, at) = (
            LogIndex::new(1),
            M::revision_of(&machine.view()),
            Timestamp::new(0),
        );
        return Ok(own_log.unwrap_or((Source::Archive(machine, index), Mark { index, revision, at })));
    };
    let newest = catalog.newest().map_or(0, |newest| newest.index.get());
    let is_ahead = |(_, applied): (LogPosition, Mark)| applied.index.get() >= newest;
    if own.is_some_and(is_ahead) || (own.is_some() && mutant!("takeover-ignores-a-newer-archive")) {
        return own_log.ok_or_else(String::new);
    }
    let accepted = record.damage.filter(|damage| damage.is_in(&archive, &catalog));
    let restorable = Restorable::<M>::within(&archive, &catalog, accepted.map(|damage| damage.intact));
    let replay = restorable
        .map_err(|error| with_way_out(store, error).to_string())?
        .replay;
    let (reached, term) = replay.reached();
    check_end(store, record, Some(reached))?;
    if record.state == State::Closed && record.end.is_some() && record.revision != reached.revision.get() {
        return Err(format!(
            "the archive {} ends with revision {}, but the cluster has stopped after revision {}. Restore a backup with a \
             new archive location",
            archive.location().display(),
            reached.revision,
            record.revision
        ));
    }
    // Entries of an earlier term may never have been committed.
    let has_all = own.is_some_and(|(last, _)| last.index >= reached.index.get() && last.term >= term.get());
    Ok(own_log
        .filter(|_| has_all)
        .unwrap_or_else(|| (Source::Archive(replay.into_machine(), reached.index), reached)))
}

impl<M: Machine> Formation<M> {
    pub(in crate::lifecycle) async fn take_epoch_step(&self, step: EpochStep) -> Result<(), Setback> {
        let taken = match step {
            EpochStep::Claim(record) => self.claim(record.map(|record| *record)).await,
            EpochStep::Load(record) => self.load(*record).await,
            EpochStep::Open(record) => self.open(*record).await,
            EpochStep::Touch(record) => self.write_record(*record).await.map(drop),
        };
        taken.map_err(Setback::Wait)
    }

    async fn claim(&self, record: Option<ClusterRecord>) -> Result<(), String> {
        let mut record = record.unwrap_or_else(|| ClusterRecord {
            state: State::Closed,
            cluster_id: cluster_id::new(Origin::Formed, self.clock.now(), self.draw()),
            ..ClusterRecord::default()
        });
        // A claim ends the former cluster for good, so this node must be able to continue it.
        let checked = record.clone();
        let check = move |store: &RecordStore| {
            let found = find_archive(store, &checked).map_err(|error| error.to_string())?;
            check_end(store, &checked, found.and_then(|(_, catalog)| catalog.newest()))
        };
        self.on_store(check).await?;
        record.name = record.name.or_else(|| self.rules.cluster_name.clone());
        if record.state == State::Open {
            record.state = State::Abandoned;
        }
        (record.claim, record.epoch) = (Some(self.draw()), record.epoch + 1);
        self.epochs.known.lock().claim = record.claim;
        match self.write_record(record.clone()).await? {
            true => self.load(record).await,
            false => Ok(()),
        }
    }

    /// Runs long work on the location.
    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RecordStore) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let store = self.epochs.store.get().map(|(store, _)| store.clone());
        let store = store.ok_or("this node has not started yet")?;
        let done = self.blocking.run(move || work(&store)).await;
        done.map_err(|reason| format!("this node cannot continue from the archive: {reason}"))
    }

    async fn load(&self, record: ClusterRecord) -> Result<(), String> {
        let (engine, is_takeover) = (&self.engine, record.state != State::Closed);
        let has_log = is_takeover && self.is_named_by(&record);
        let last = engine
            .log
            .last()
            .filter(|_| has_log && !mutant!("takeover-ignores-the-survivors"));
        let (own, claimed) = (
            last.map(|last| (last, Mark::of::<M>(&engine.views().load()))),
            record.clone(),
        );
        self.epochs.known.lock().is_loading = true;
        let loaded = self.on_store(move |store| load::<M>(store, &claimed, own)).await;
        self.epochs.known.lock().is_loading = false;
        let (source, mark) = match loaded {
            Ok(loaded) => loaded,
            Err(reason) => {
                self.wait_for(Some(reason.clone()));
                tokio::time::sleep(self.timing.election_max * LOAD_PAUSE).await;
                return Err(reason);
            }
        };
        if is_takeover {
            let takeover = Takeover {
                epoch: record.epoch,
                at_ms: self.clock.now().get(),
                former: record.cluster_id,
                index: mark.index.get(),
                revision: mark.revision.get(),
                state_at_ms: mark.at.get(),
                is_from_log: matches!(source, Source::OwnLog),
            };
            if !self.record_takeover(record.claim, takeover).await? {
                return Ok(());
            }
        }
        *self.epochs.loaded.lock() = Some(source);
        self.restart(Restart {
            reason: format!("this node begins epoch {} of its cluster", record.epoch),
            next: NextStart::Epoch(NewEpoch {
                epoch: record.epoch,
                claim: record.claim.unwrap_or_default(),
                cluster_id: record.cluster_id,
                issued: (is_takeover && !mutant!("takeover-skips-no-revision"))
                    .then(|| Revision::new(record.revision)),
            }),
        });
        Ok(())
    }

    /// Adds the facts of a takeover to the claim of this node. Returns whether it still has that claim.
    async fn record_takeover(&self, claim: Option<u128>, takeover: Takeover) -> Result<bool, String> {
        let _writing = self.epochs.claim_writes.lock().await;
        // A renewal without an answer may have taken effect.
        for _ in 0..3 {
            let Some(record) = self.claimed_record(claim) else {
                break;
            };
            let takeover = Some(takeover);
            if self.write_record(ClusterRecord { takeover, ..record }).await? {
                return Ok(true);
            }
            self.read_record().await;
        }
        Ok(false)
    }

    /// Names the directory of this node in the record, and lets it serve.
    async fn open(&self, before: ClusterRecord) -> Result<(), String> {
        let mut opening = self.epochs.claim_writes.lock().await;
        if *opening == Opening::TooLate {
            return Err("this node stops".to_owned());
        }
        // The keeper may have renewed the claim since the survey.
        let before = self.claimed_record(before.claim).unwrap_or(before);
        let (engine, is_claimed) = (&self.engine, before.claim.is_some());
        let cluster_id = self.identity().cluster_id.unwrap_or_default();
        let revision = engine.views().peek(|latest| M::revision_of(&latest.view));
        let clock = engine.views().peek(|latest| M::clock_of(&latest.view));
        let is_new_epoch = !is_claimed && (before.state == State::Closed || cluster_id != before.cluster_id);
        let mut record = ClusterRecord {
            epoch: before.epoch + u64::from(is_new_epoch),
            state: State::Open,
            claim: None,
            log_claim: before
                .claim
                .filter(|claim| Some(*claim) == self.epochs.own_claim)
                .or(before.log_claim),
            name: self.rules.cluster_name.clone(),
            cluster_id,
            log_epoch: engine.log.last().map(log_epoch),
            revision: revision.get().max(before.revision),
            end: None,
            takeover_after: self.agreed_takeover(before.takeover_after),
            members: self.recorded_addresses(),
            ..before.clone()
        };
        if !is_claimed && cluster_id != before.cluster_id {
            // An operator has recovered the cluster from the log of a node.
            record.takeover = Some(Takeover {
                epoch: record.epoch,
                at_ms: self.clock.now().get(),
                former: before.cluster_id,
                index: self.recovered_upto().map_or(0, |last| last.index),
                revision: before.revision,
                state_at_ms: clock.get(),
                is_from_log: true,
            });
        }
        // I27: if the storage lets this write and a claim both win, the second write conflicts with the next one of that claim.
        for number in [before.number, before.number + 1] {
            let version = ClusterRecord {
                number,
                ..record.clone()
            };
            let written = self.write_record(version).await;
            *opening = written.clone().map_or_else(Opening::Failed, |_| Opening::Allowed);
            if !written? {
                self.read_record().await;
                return Ok(());
            }
        }
        self.unmark(markers::AWAITS_RECORD).await;
        self.switch_phase(|phase| matches!(phase, Phase::AwaitsRecord { .. }), Phase::Member);
        engine.lifecycle.change(|state| state.has_served = true);
        report_opening(&record, &before);
        Ok(())
    }
}

fn report_opening(record: &ClusterRecord, before: &ClusterRecord) {
    let (epoch, cluster) = (record.epoch, format!("{:032x}", record.cluster_id));
    match record.takeover.filter(|takeover| takeover.epoch == epoch) {
        Some(takeover) => tracing::warn!(
            epoch,
            cluster,
            "this node has taken the cluster over. It continues from revision {} ({}) in {}. Later writes are lost",
            takeover.revision,
            text_ms(Timestamp::new(takeover.state_at_ms)),
            if takeover.is_from_log {
                "its log"
            } else {
                "the archive"
            }
        ),
        None if before.state == State::Closed && before.archived.is_none() => tracing::warn!(
            cluster,
            "this node has formed a new, empty cluster, because the archive location was empty. In production, set \
             cluster.allow_new to false after the first start"
        ),
        None => tracing::info!(
            epoch,
            "this node continues the store after revision {}",
            // Keys may have expired since the load.
            if before.state == State::Closed && before.claim.is_some() {
                before.revision
            } else {
                record.revision
            }
        ),
    }
}
