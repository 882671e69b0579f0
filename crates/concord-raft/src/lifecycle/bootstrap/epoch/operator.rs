//! Lets an operator declare that the cluster of an open record is lost, so that the next instance continues from the archive.

use concord_core::error::{Error, ErrorKind};

use super::RecordStore;
use super::record::{ClusterRecord, State};
use super::steps::{check_end, find_archive};
use crate::backups::archive::Mark;
use crate::backups::backup::BackupRepository;
use crate::ports::Entropy;
use crate::storage::identity::random_id;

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
        let found = find_archive(&store, &record);
        let found = found.map_err(|error| Error::new(ErrorKind::BackupFailed, error.to_string()))?;
        let newest = found.and_then(|(_, catalog)| catalog.newest());
        Ok(Self {
            epoch: record.epoch,
            cluster_id: record.cluster_id,
            members: record.members.clone(),
            newest,
            is_awaited: record.is_open() || check_end(&store, &record, newest).is_err(),
            store,
            record,
        })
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
        let abandoned = ClusterRecord {
            number: self.record.number + 1,
            write_id: random_id(entropy),
            state: State::Abandoned,
            claim: None,
            end: None,
            ..self.record.clone()
        };
        if self.is_awaited && !self.store.write(&abandoned)? {
            let message = "a node has just written the cluster record, so the cluster may still run: nothing was changed";
            return Err(Error::new(ErrorKind::ConditionFailed, message));
        }
        Ok(())
    }
}
