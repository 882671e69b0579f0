//! Takes the steps by which a node begins an epoch. `decision/epoch.rs` chooses them.

use concord_core::calendar::text_ms;
use concord_core::ids::{LogIndex, Revision, Timestamp};
use concord_core::machine::Machine;

use super::Place;
use super::record::{ClusterRecord, State, Takeover, log_epoch};
use crate::backups::archive::{Archive, Catalog, Mark, Point, Replay};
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

/// Returns the archive with the newest state of the cluster of a record. `None`: no state was ever archived. Blocks.
pub(super) fn find_archive(
    place: &Place,
    record: &ClusterRecord,
) -> Result<Option<(Archive, Catalog)>, String> {
    place.backups.check_keys().map_err(|error| error.with_cause())?;
    // A cluster that has taken over writes a base first. Until then, the archive of the former one counts.
    let former = record.archived.filter(|former| *former != record.cluster_id);
    for cluster_id in std::iter::once(record.cluster_id).chain(former) {
        let archive = Archive::of(&place.backups, cluster_id);
        let catalog = archive.catalog().map_err(|error| error.with_cause())?;
        let found = match record.end {
            Some(end) => Some(catalog.of_history(end.history)).filter(|catalog| catalog.newest().is_some()),
            None => {
                let histories = archive.histories(&catalog).map_err(|error| error.with_cause())?;
                let catalogs = histories.into_iter().map(|(_, catalog)| catalog);
                catalogs.max_by_key(|catalog| catalog.newest().map(|end| (end.at, end.index)))
            }
        };
        if let Some(catalog) = found {
            // A wrong key shows here.
            let (_, base) = catalog.start_for(Point::End).map_err(|error| error.to_string())?;
            archive.open_base(&base).map_err(|error| error.with_cause())?;
            return Ok(Some((archive, catalog)));
        }
    }
    match record.archived {
        None => Ok(None),
        Some(lost) => Err(format!(
            "the cluster record names the archive {}, but that has no base. Bring its files back, or restore a backup \
             with a new place",
            Archive::of(&place.backups, lost).location().display()
        )),
    }
}

/// Returns the newest state that this node can reach, and its position. Blocks.
fn load<M: Machine>(place: &Place, record: &ClusterRecord, own: OwnLog) -> Result<(Source<M>, Mark), String> {
    let own_log = own.map(|(last, applied)| {
        (
            Source::OwnLog,
            Mark {
                index: LogIndex::new(last.index),
                ..applied
            },
        )
    });
    let Some((archive, catalog)) = find_archive(place, record)? else {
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
    let replay =
        Replay::<M>::to(&archive, &catalog, Point::End, u64::MAX).map_err(|error| error.to_string())?;
    let (reached, term) = replay.reached();
    if let Some(end) = record
        .end
        .filter(|end| (end.index, record.revision) != (reached.index.get(), reached.revision.get()))
    {
        return Err(format!(
            "the archive {} ends with entry {} and revision {}, but the cluster has stopped after entry {} and revision \
             {}. Bring its missing files back",
            archive.location().display(),
            reached.index,
            reached.revision,
            end.index,
            record.revision
        ));
    }
    // Entries of an earlier term may never have been committed.
    let has_all = own.is_some_and(|(last, _)| last.index >= newest && last.term >= term.get());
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
        self.on_place(move |place| find_archive(place, &checked).map(drop))
            .await?;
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

    /// Runs long work on the place.
    async fn on_place<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Place) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let place = self.epochs.place.get().map(|(place, _)| place.clone());
        let place = place.ok_or("this node has not started yet")?;
        let done = self.blocking.run(move || work(&place)).await;
        done.map_err(|reason| format!("this node cannot continue from the archive: {reason}"))
    }

    async fn load(&self, record: ClusterRecord) -> Result<(), String> {
        let (engine, is_takeover) = (&self.engine, record.state != State::Closed);
        let has_log = is_takeover && record.names(self.identity().cluster_id, engine.log.last());
        let last = engine
            .log
            .last()
            .filter(|_| has_log && !mutant!("takeover-ignores-the-survivors"));
        let (own, claimed) = (
            last.map(|last| (last, Mark::of::<M>(&engine.views().load()))),
            record.clone(),
        );
        self.epochs.known.lock().is_loading = true;
        let loaded = self.on_place(move |place| load::<M>(place, &claimed, own)).await;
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
        // The keeper may just have renewed the claim.
        for _ in 0..3 {
            let Some(record) = self.epochs.record().filter(|record| record.claim == claim) else {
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
        let (engine, is_claimed) = (&self.engine, before.claim.is_some());
        let (cluster_id, latest) = (
            self.identity().cluster_id.unwrap_or_default(),
            engine.views().load(),
        );
        let is_new_epoch = !is_claimed && (before.state == State::Closed || cluster_id != before.cluster_id);
        let mut record = ClusterRecord {
            epoch: before.epoch + u64::from(is_new_epoch),
            state: State::Open,
            claim: None,
            cluster_id,
            log_epoch: engine.log.last().map(log_epoch),
            revision: M::revision_of(&latest.view).get().max(before.revision),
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
                state_at_ms: M::clock_of(&latest.view).get(),
                is_from_log: true,
            });
        }
        if !self.write_record(record.clone()).await? {
            return Ok(());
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
            "this node has formed a new, empty cluster, because the place of the archive was empty. In production, set \
             cluster.allow_new to false after the first start"
        ),
        None => tracing::info!(
            epoch,
            "this node continues the store after revision {}",
            record.revision
        ),
    }
}
