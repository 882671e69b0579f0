//! Keeps a node from forming an empty cluster beside backups, which may have the data that it has lost.
//!
//! The location is read only when the node is about to form a cluster or to promise one. So a join never waits for it.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::machine::Machine;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::Formation;
use crate::backups::archive::Archive;
use crate::backups::backup::BackupRepository;
use crate::lifecycle::decision::reasons;
use crate::storage_error::StorageError;

/// How long a node waits for the location. A search that takes longer continues, and a later round gets its result.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the result of a search holds. A node without a cluster has several rounds a second.
const RESULT_AGE_MAX: Duration = Duration::from_secs(2);

/// When a search has ended, and why it forbids a new cluster.
type Search = (Instant, Result<(), String>);

/// The location that must have no data before a node forms a cluster.
#[derive(Default)]
pub(crate) struct BackupCheck {
    pub(crate) backups: OnceLock<BackupRepository>,
    /// Locked during a search, so that a location that hangs blocks only one thread.
    last: Arc<Mutex<Option<Search>>>,
}

impl<M: Machine> Formation<M> {
    /// Fails with the reason if the location of the backups has data, or cannot be read.
    pub(crate) async fn check_no_backups(&self) -> Result<(), String> {
        let Some(backups) = self.backup_check.backups.get() else {
            return Ok(());
        };
        let search = async {
            let mut last = Arc::clone(&self.backup_check.last).lock_owned().await;
            if let Some((ended, result)) = &*last
                && ended.elapsed() < RESULT_AGE_MAX
            {
                return result.clone();
            }
            let backups = backups.clone();
            let work = move || {
                let result = match find_data(&backups) {
                    Ok(None) => Ok(()),
                    Ok(Some((path, revision))) => Err(reasons::beside_backups(&path, revision)),
                    Err(error) => Err(reasons::backups_unread(backups.location(), &error.to_string())),
                };
                *last = Some((Instant::now(), result.clone()));
                result
            };
            self.blocking.run(work).await
        };
        let searched = timeout(SEARCH_TIMEOUT, search).await;
        searched.unwrap_or_else(|_| Err(reasons::backups_unread(backups.location(), "it does not answer")))
    }
}

/// Returns an archive or a backup that has more than an empty store, with its revision.
fn find_data(backups: &BackupRepository) -> Result<Option<(PathBuf, Revision)>, StorageError> {
    for archive in Archive::all(backups)? {
        let catalog = archive.catalog()?;
        let newest = catalog.series().iter().map(|series| series.end.revision).max();
        if let Some(revision) = newest
            && revision > Revision::EMPTY
        {
            return Ok(Some((archive.location(), revision)));
        }
    }
    for name in backups.names()?.iter().rev() {
        let revision = backups.open(name)?.header().revision;
        if revision > Revision::EMPTY {
            return Ok(Some((backups.location().join(name.as_str()), revision)));
        }
    }
    Ok(None)
}
