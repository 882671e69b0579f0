//! The continuous archive of a cluster: its committed log entries, on top of backups.
//!
//! ```text
//!   series   base ─ part ─ part ─ part ─ part          gap          base ─ part ─ part ─ …
//!                                  └ base                       (a new series)
//!   state at a revision or time = the newest base before it + the entries up to it
//! ```
//!
//! Apply is deterministic, so entries give the whole state, whatever it contains. Committed entries are equal on all
//! nodes, so any node may write any part, and parts may overlap. A file is removed only after another one contains it,
//! or when it is too old. Writers therefore need no lock. This module does not decide who writes, or when. All calls
//! block. The format is in `docs/internals/archive-format.md`.

mod catalog;
mod chain;
#[doc(hidden)]
pub mod index;
mod lineage;
mod maintenance;
mod name;
mod neighbours;
mod part;
mod proof;
mod read_ahead;
mod replay;
mod retention;
mod search;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use concord_core::error::{Error, ErrorKind};
use concord_core::ids::{LogIndex, NodeId};
use concord_core::machine::Machine;

pub use self::catalog::{Catalog, Series};
pub use self::name::{Base, Mark, Part, SeriesId};
pub use self::part::PART_BYTES;
pub use self::proof::Verified;
pub use self::replay::{Point, Replay};
pub(crate) use self::search::Logged;
#[doc(hidden)]
pub use self::{chain::Link, lineage::OwnLog, proof::LiveState, proof::Witness, retention::Usage};
use crate::backups::backup::{self, BackupFile, BackupHeader, BackupName, BackupRepository, BackupTarget};
use crate::backups::backup::{ARCHIVE_FOLDER, cluster_of_folder};
use crate::storage_error::StorageError;

/// How often a listing or a read is repeated because a writer has merged files meanwhile.
const ATTEMPTS: usize = 5;

/// The archive of one cluster, in a folder beside its backups.
#[derive(Clone, Debug)]
pub struct Archive {
    target: Arc<dyn BackupTarget>,
    cluster_id: u128,
    is_closed: Arc<AtomicBool>,
}

impl Archive {
    /// Returns the archive of a cluster. It need not exist yet.
    pub fn of(backups: &BackupRepository, cluster_id: u128) -> Self {
        Self {
            target: Arc::clone(backups.target()),
            cluster_id,
            is_closed: Arc::default(),
        }
    }

    /// Returns the archives of all clusters beside these backups.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn all(backups: &BackupRepository) -> Result<Vec<Self>, StorageError> {
        let mut folders = backups.target().folders()?;
        folders.sort_unstable();
        let clusters = folders.iter().filter_map(|folder| Self::cluster_of(folder));
        Ok(clusters.map(|cluster_id| Self::of(backups, cluster_id)).collect())
    }

    /// Returns the cluster whose archive has a folder with this name.
    pub fn cluster_of(folder: &str) -> Option<u128> {
        cluster_of_folder(folder)
    }

    /// Returns the id of the cluster.
    pub const fn cluster_id(&self) -> u128 {
        self.cluster_id
    }

    /// Returns the location, for messages.
    pub fn location(&self) -> PathBuf {
        self.target.location().join(self.folder())
    }

    /// Ends all current and future replays, so that a node can stop.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Lists all files. Reads only their names.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn catalog(&self) -> Result<Catalog, StorageError> {
        let mut catalog = self.catalog_after("")?;
        // A listing is not atomic. During a merge it can miss both the new file and the old ones.
        for _ in 0..ATTEMPTS {
            let missing = catalog.holes();
            if missing.is_empty() {
                break;
            }
            catalog = self.catalog_after("")?;
            if catalog.holes() == missing {
                break;
            }
        }
        Ok(catalog)
    }

    /// Lists only the files that end with this entry of a series or later, and those of later series.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn tail(&self, series: SeriesId, first: LogIndex) -> Result<Catalog, StorageError> {
        self.catalog_after(&name::prefix(series, first))
    }

    /// Writes a base: the state after the entry that the header names.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupRepository::create`].
    pub fn write_base<M: Machine>(
        &self,
        series: SeriesId,
        header: &BackupHeader,
        view: &M::View,
    ) -> Result<(), StorageError> {
        self.write_base_from(series, header, M::snapshot(view).map(Ok))
    }

    /// Like [`Self::write_base`], from the chunks of a snapshot. An error in place of a chunk ends it without a base.
    #[doc(hidden)]
    pub fn write_base_from<E: From<StorageError>>(
        &self,
        series: SeriesId,
        header: &BackupHeader,
        chunks: impl Iterator<Item = Result<Bytes, E>>,
    ) -> Result<(), E> {
        let mark = Mark {
            index: header.applied,
            revision: header.revision,
            at: header.created_at,
        };
        let name = self.file(&Base { series, mark });
        let mut draft = self.target.draft_in_folder(&name, header.node_id)?;
        backup::write(&mut *draft, self.target.source(&name).location(), header, chunks)?;
        Ok(draft.land()?)
    }

    /// Opens a base and reads its header.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::open`].
    pub fn open_base(&self, base: &Base) -> Result<BackupFile, StorageError> {
        let file = BackupFile::of(self.target.source(&self.file(base)))?;
        let header = file.header();
        if (header.cluster_id, header.applied, header.revision)
            != (self.cluster_id, base.mark.index, base.mark.revision)
        {
            return Err(StorageError::corrupt(file.path(), 0, part::MISNAMED));
        }
        Ok(file)
    }

    fn catalog_after(&self, after: &str) -> Result<Catalog, StorageError> {
        let mut names = self.target.names_in_folder(&self.folder(), after)?;
        names.retain(|name| name.as_str() > after);
        Ok(Catalog::new(self.location(), names))
    }

    fn write_note(&self, writer: NodeId, note: &name::Note) -> Result<(), StorageError> {
        let mut draft = self.target.draft_in_folder(&self.file(note), writer)?;
        // Some servers take an empty object for a folder.
        draft.append(b"\n")?;
        draft.land()
    }

    fn folder(&self) -> String {
        format!("{ARCHIVE_FOLDER}{:032x}", self.cluster_id)
    }

    fn file(&self, name: &impl std::fmt::Display) -> BackupName {
        BackupName::in_folder(&self.folder(), name)
    }

    fn check_open(&self) -> Result<(), Error> {
        match self.is_closed.load(Ordering::Relaxed) {
            true => Err(Error::new(ErrorKind::ShuttingDown, "the node is shutting down")),
            false => Ok(()),
        }
    }
}

/// Returns whether a file was removed after it was listed.
fn is_gone(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
}
