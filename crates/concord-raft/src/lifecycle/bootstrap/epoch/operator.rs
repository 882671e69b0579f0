//! Lets an operator declare that the cluster of an open record is lost, so that the next instance continues from the archive.

use concord_core::error::{Error, ErrorKind};
use concord_core::machine::Machine;

use super::RecordStore;
use super::record::{ClusterRecord, Damage, State};
use super::restorable::Restorable;
use super::steps::{check_end, damage_of_newest_base, list_archive};
use crate::backups::archive::{Archive, Catalog, Mark};
use crate::backups::backup::BackupRepository;
use crate::ports::Entropy;
use crate::storage::identity::random_id;

/// How often a confirmation is written while an instance renews its claim.
const ATTEMPTS: usize = 5;

/// What the instances of a cluster would continue with, after all of them have ended without closing the cluster record.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Continuation {
    /// The epoch of the record; 0 for an archive without one.
    pub epoch: u64,
    /// The id of its cluster.
    pub cluster_id: u128,
    /// The peer addresses of the last known members.
    pub members: Vec<String>,
    /// The newest state in the archive. Later writes are lost. `None`: the cluster has archived nothing.
    pub newest: Option<Mark>,
    /// Whether instances wait for [`Continuation::confirm`]: the record is open, or the archive does not end where a closed
    /// one says. Otherwise they continue by themselves.
    pub is_awaited: bool,
    /// Whether an operator or a takeover has given the cluster up already.
    pub is_given_up: bool,
    /// The damage that [`Continuation::replayed`] has found. [`Continuation::newest`] is then the state before it.
    pub damage: Option<String>,
    archive: Option<(Archive, Catalog)>,
    store: RecordStore,
    record: ClusterRecord,
}

impl Continuation {
    /// Reads the record and lists the archive. Changes nothing. Blocks.
    ///
    /// # Errors
    ///
    /// `not_found` if the location has neither; `corrupt` or `backup_failed` if they cannot be read.
    pub fn of(backups: &BackupRepository) -> Result<Self, Error> {
        let store = RecordStore::new(backups.clone());
        let missing = || format!("{} has neither a cluster record nor an archive", store.name());
        let record = store
            .read()?
            .ok_or_else(|| Error::new(ErrorKind::NotFound, missing()))?;
        let found = list_archive(&store, &record).and_then(|found| match &found {
            // The replay reports damage.
            Some((archive, catalog)) => damage_of_newest_base(archive, catalog).map(|_| found),
            None => Ok(None),
        });
        let found = found.map_err(|error| Error::new(ErrorKind::BackupFailed, error.to_string()))?;
        let newest = found.as_ref().and_then(|(_, catalog)| catalog.newest());
        Ok(Self {
            epoch: record.epoch,
            cluster_id: record.cluster_id,
            members: record.members.clone(),
            newest,
            is_awaited: record.is_open() || check_end(&store, &record, newest).is_err(),
            is_given_up: record.state == State::Abandoned,
            damage: None,
            archive: found,
            store,
            record,
        })
    }

    /// Replays the archive in memory, as an instance will. If that finds damage, [`Continuation::confirm`] lets the instances
    /// continue before it. Blocks.
    ///
    /// # Errors
    ///
    /// `corrupt` if no state can be restored; `backup_failed` or `unsupported` if the archive cannot be read.
    pub fn replayed<M: Machine>(mut self) -> Result<Self, Error> {
        let Some((archive, catalog)) = self.archive.take() else {
            return Ok(self);
        };
        let Restorable { replay, damage } = Restorable::<M>::within(&archive, &catalog, Some(0))?;
        let (intact, _) = replay.reached();
        let Some(damage) = damage else {
            return Ok(self);
        };
        let accepted = Damage {
            cluster_id: archive.cluster_id(),
            end: catalog.newest().map_or(0, |end| end.index.get()),
            intact: intact.index.get(),
        };
        self.is_awaited |= !self.is_given_up || self.record.damage != Some(accepted);
        self.record.damage = Some(accepted);
        self.newest = Some(intact);
        self.damage = Some(damage.to_string());
        Ok(self)
    }

    /// Declares that the location is an older copy. [`Continuation::confirm`] then also gives up the cluster of a closed
    /// record, so that the next instance skips the revisions which the original has issued since.
    #[must_use]
    pub fn of_older_copy(mut self) -> Self {
        self.is_awaited |= self.record.state == State::Closed;
        self
    }

    /// Declares the cluster lost. A leader that still has a quorum and reaches the location takes that back. Blocks.
    ///
    /// # Errors
    ///
    /// `condition_failed` if a node has written the record meanwhile; `backup_failed`.
    pub fn confirm(&self, entropy: &dyn Entropy) -> Result<(), Error> {
        if !self.is_awaited {
            return Ok(());
        }
        let mut before = self.record.clone();
        for _ in 0..ATTEMPTS {
            let abandoned = ClusterRecord {
                number: before.number + 1,
                write_id: random_id(entropy),
                state: State::Abandoned,
                claim: None,
                end: None,
                damage: self.record.damage,
                ..before
            };
            if self.store.write(&abandoned)? {
                return Ok(());
            }
            match self.store.read()? {
                Some(found) if self.has_only_been_claimed(&found) => before = found,
                Some(_) | None => break,
            }
        }
        let message =
            "a node has just written the cluster record, so the cluster may still run: nothing was changed";
        Err(Error::new(ErrorKind::ConditionFailed, message))
    }

    /// Returns whether a later version only shows the claims of instances that fail at the damage of the archive.
    fn has_only_been_claimed(&self, later: &ClusterRecord) -> bool {
        let log = |record: &ClusterRecord| {
            (
                record.cluster_id,
                record.log_epoch,
                record.log_claim,
                record.revision,
                record.end,
            )
        };
        self.damage.is_some() && later.claim.is_some() && log(later) == log(&self.record)
    }
}
