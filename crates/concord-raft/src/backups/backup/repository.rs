//! Creates, lists, opens and removes the backups in one place.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use concord_core::ids::Timestamp;
use concord_core::machine::Machine;
use parking_lot::Mutex;

use super::checked::Checked;
use super::directory::Directory;
use super::encryption::{EncryptionKeys, KeyUsage, Layer};
use super::retention;
use super::{BackupFile, BackupHeader, BackupName, BackupTarget, Retention, Verified};
use crate::blocking::standing_back;
use crate::ports::Disk;
use crate::storage_error::StorageError;

/// The backups in one place.
#[derive(Clone, Debug)]
pub struct BackupRepository {
    /// The same as `layer`.
    target: Arc<dyn BackupTarget>,
    layer: Arc<Layer>,
    checked: Arc<Checked>,
    /// The only cluster whose backups have an age and may be removed by a clean-up. `None`: those of all clusters.
    cluster_id: Option<u128>,
    /// The other clusters that a warning has named.
    strangers: Arc<Mutex<BTreeSet<u128>>>,
}

/// A file whose name is a valid backup name.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The name of the file.
    pub name: BackupName,
    /// The file, or the damage found in it. The header is always checked; the rest only if it was read before.
    pub file: Result<BackupFile, StorageError>,
}

/// The result of [`BackupRepository::newest_intact`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NewestBackup {
    /// When the newest usable backup was made.
    pub created_at: Option<Timestamp>,
    /// Why a newer file cannot be restored.
    pub damage: Option<StorageError>,
}

/// The result of a clean-up.
#[derive(Clone, Debug, Default)]
pub struct Cleaned {
    /// The removed backups, oldest first.
    pub removed: Vec<BackupName>,
    /// The remaining backups, oldest first. Those whose key is missing come first: they stay and do not count.
    pub kept: Vec<BackupName>,
    /// Files that are not intact backups. They are never removed and do not count as backups.
    pub damaged: Vec<BackupName>,
    /// Backups of other clusters, oldest first: see [`BackupRepository::of_cluster`]. They stay and do not count.
    pub other_clusters: Vec<BackupName>,
}

impl BackupRepository {
    /// Returns the backups of a target, without keys: see [`BackupRepository::with_keys`].
    pub fn new(target: Arc<dyn BackupTarget>) -> Self {
        let layer = Arc::new(Layer::new(target, EncryptionKeys::none()));
        Self {
            target: Arc::<Layer>::clone(&layer),
            layer,
            checked: Arc::default(),
            cluster_id: None,
            strangers: Arc::default(),
        }
    }

    /// Returns the same place with these keys, for its backups and its archives. The first key encrypts new files, and
    /// all decrypt. Plain files stay readable. The target must support [`BackupTarget::draft_in_folder`].
    ///
    /// The first encrypted file marks the place. Writers without its key then get [`StorageError::MissingKey`].
    #[must_use]
    pub fn with_keys(&self, keys: EncryptionKeys) -> Self {
        let layer = Arc::new(Layer::new(Arc::clone(self.plain_target()), keys));
        Self {
            target: Arc::<Layer>::clone(&layer),
            layer,
            checked: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns the keys.
    pub fn keys(&self) -> &EncryptionKeys {
        &self.layer.keys
    }

    /// Checks that the place is not marked with a key that is missing. Reads one small file, and writes nothing.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::MissingKey`], [`StorageError::Version`] or [`StorageError::Io`].
    pub fn check_keys(&self) -> Result<(), StorageError> {
        self.layer.check_keys()
    }

    /// Lists the backups and archives, and reads the header of each new file for [`BackupRepository::key_usage`].
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn survey_keys(&self) -> Result<(), StorageError> {
        self.layer.survey()
    }

    /// Returns what [`BackupRepository::survey_keys`] has found so far. Does not wait for the place.
    pub fn key_usage(&self) -> KeyUsage {
        self.layer.key_usage()
    }

    /// Returns the target below the encryption, for files without data of users.
    #[doc(hidden)]
    pub fn plain_target(&self) -> &Arc<dyn BackupTarget> {
        &self.layer.plain
    }

    /// Returns the same place for one cluster. [`BackupRepository::newest_at`] and [`BackupRepository::clean_up`] then
    /// ignore the backups of other clusters, and the log names each of these clusters once. All other methods are the
    /// same for every cluster.
    #[must_use]
    pub fn of_cluster(&self, cluster_id: u128) -> Self {
        Self {
            cluster_id: Some(cluster_id),
            ..self.clone()
        }
    }

    /// Returns the backups in `directory`, which need not exist yet.
    pub fn directory(directory: &Path, disk: Arc<dyn Disk>) -> Self {
        let directory = directory.to_path_buf();
        Self::new(Arc::new(Directory::new(directory, disk)))
    }

    /// Does the same for a directory inside the data directory, which it never creates. That may have been moved.
    #[doc(hidden)]
    pub fn inside(data_dir: &Path, directory: &Path, disk: Arc<dyn Disk>) -> Self {
        let mut target = Directory::new(directory.to_path_buf(), disk);
        target.data_dir = Some(data_dir.to_path_buf());
        Self::new(Arc::new(target))
    }

    pub(crate) const fn target(&self) -> &Arc<dyn BackupTarget> {
        &self.target
    }

    /// Returns the location, for messages.
    pub fn location(&self) -> &Path {
        self.target.location()
    }

    /// Makes a backup of a view.
    ///
    /// It first removes what an interrupted backup of the same node left, so a node must make only one backup at a
    /// time. Names are unique: if a name is taken, the time of the new backup is increased until its name is free.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`], [`StorageError::TooLarge`] or [`StorageError::Io`]. In these cases there is no
    /// new backup.
    pub fn create<M: Machine>(
        &self,
        header: &BackupHeader,
        view: &M::View,
    ) -> Result<(BackupName, BackupFile), StorageError> {
        self.create_from(header, M::snapshot(view).map(Ok))
    }

    /// Like [`Self::create`], from the chunks of a snapshot. An error in place of a chunk ends it without a backup.
    #[doc(hidden)]
    pub fn create_from<E: From<StorageError> + Send>(
        &self,
        header: &BackupHeader,
        chunks: impl Iterator<Item = Result<Bytes, E>> + Send,
    ) -> Result<(BackupName, BackupFile), E> {
        let (name, header) = self.vacant(header)?;
        let source = self.target.source(&name);
        let mut draft = self.target.draft_of(header.cluster_id, &name, header.node_id)?;
        // A backup is not urgent, but many callers wait for the log. It therefore runs at low priority.
        standing_back(|| super::write(&mut *draft, source.location(), &header, chunks))?;
        draft.land()?;
        let file = BackupFile::of(source)?;
        self.checked.note(&name, &file, None);
        Ok((name, file))
    }

    fn vacant(&self, header: &BackupHeader) -> Result<(BackupName, BackupHeader), StorageError> {
        let mut header = header.clone();
        loop {
            let name = BackupName::of(&header);
            if !self.target.contains(&name)? {
                return Ok((name, header));
            }
            header.created_at = Timestamp::new(header.created_at.get() + 1);
        }
    }

    /// Lists the backups, oldest first by name. Reads only the headers, and includes damage that is already known.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`] if the place cannot be read.
    pub fn list(&self) -> Result<Vec<Listed>, StorageError> {
        let names = self.names()?;
        self.checked.retain(&names);
        let files = self.open_all(&names);
        let listed = names.into_iter().zip(files).map(|(name, file)| Listed {
            file: file.and_then(|file| self.checked.damage(&name, &file).map_or(Ok(file), Err)),
            name,
        });
        Ok(listed.collect())
    }

    /// Opens backups, several at once if the place answers slowly.
    fn open_all(&self, names: &[BackupName]) -> Vec<Result<BackupFile, StorageError>> {
        super::concurrently(&*self.target, names, |name| self.open(name))
    }

    /// Returns the names, oldest first.
    pub(crate) fn names(&self) -> Result<Vec<BackupName>, StorageError> {
        let names = self.target.names()?;
        let mut names: Vec<_> = names
            .iter()
            .filter_map(|name| BackupName::parse(name).ok())
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Returns whether a backup belongs to the cluster of this repository.
    fn is_own(&self, header: &BackupHeader) -> bool {
        let Some(own) = self.cluster_id.filter(|own| *own != header.cluster_id) else {
            return true;
        };
        if self.strangers.lock().insert(header.cluster_id) {
            tracing::warn!(
                location = %self.location().display(),
                other_cluster = format!("{:032x}", header.cluster_id),
                this_cluster = format!("{own:032x}"),
                "there are backups of another cluster in the same place: this cluster neither counts nor removes them; \
                 if the other cluster still runs, give it a place of its own"
            );
        }
        false
    }

    /// Returns the time of the newest backup made before `now` that is not known to be damaged. Only names that
    /// contain a time count. Usually reads one header.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupRepository::list`].
    pub fn newest_at(&self, now: Timestamp) -> Result<Option<Timestamp>, StorageError> {
        Ok(self.newest(now, false)?.created_at)
    }

    /// Does the same, but checks every byte of that backup, unless this process has made or checked the same file.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupRepository::list`].
    pub fn newest_intact(&self, now: Timestamp) -> Result<NewestBackup, StorageError> {
        self.newest(now, true)
    }

    fn newest(&self, now: Timestamp, reads_all: bool) -> Result<NewestBackup, StorageError> {
        let mut names = self.names()?;
        self.checked.retain(&names);
        names.retain(BackupName::is_dated);
        names.reverse();
        let mut found = NewestBackup::default();
        // The first one usually decides. After a restore, many backups of the former cluster may follow.
        let (first, others) = names.split_at(names.len().min(1));
        for names in std::iter::once(first).chain(others.chunks(self.target.opened_at_once().max(1))) {
            for (name, file) in names.iter().zip(self.open_all(names)) {
                let checked = match file {
                    Ok(file) if !self.is_own(file.header()) || file.header().created_at > now => continue,
                    Ok(file) => self.intact(name, file, reads_all),
                    Err(error) => Err(error),
                };
                match checked {
                    Ok(file) => {
                        found.created_at = Some(file.header().created_at);
                        return Ok(found);
                    }
                    // The file was removed after the names were listed, or is not a backup.
                    Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
                    Err(error @ (StorageError::Io { .. } | StorageError::Closed)) => return Err(error),
                    Err(damage) => found.damage = found.damage.or(Some(damage)),
                }
            }
        }
        Ok(found)
    }

    /// Returns a backup unless it is known to be damaged.
    fn intact(
        &self,
        name: &BackupName,
        file: BackupFile,
        reads_all: bool,
    ) -> Result<BackupFile, StorageError> {
        if reads_all && self.checked.known(name, &file).is_none() {
            standing_back(|| self.checked.verify(name, &file, |_| {}))?;
        }
        self.checked.damage(name, &file).map_or(Ok(file), Err)
    }

    /// Reads the whole backup and checks every byte: see [`BackupFile::verify`]. The result is remembered.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::open`] and [`BackupFile::verify`].
    pub fn verify(&self, name: &BackupName) -> Result<(BackupFile, Verified), StorageError> {
        let file = self.open(name)?;
        let verified = self.checked.verify(name, &file, |_| {})?;
        Ok((file, verified))
    }

    /// Returns whether a file with this name exists.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn contains(&self, name: &BackupName) -> Result<bool, StorageError> {
        self.target.contains(name)
    }

    /// Opens one backup.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::open`].
    pub fn open(&self, name: &BackupName) -> Result<BackupFile, StorageError> {
        BackupFile::of(self.target.source(name))
    }

    /// Removes one backup. The removal is durable when this returns.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn remove(&self, name: &BackupName) -> Result<(), StorageError> {
        self.target.remove(name)
    }

    /// Cancels all current and future calls that wait for the place, so that a node can stop.
    pub fn close(&self) {
        self.target.close();
    }

    /// Removes the backups that `retention` does not keep at `now`.
    ///
    /// It never removes the newest intact backup, a damaged file, one whose key is missing, one that a person has named, or
    /// one of another cluster ([`BackupRepository::of_cluster`]). Only intact backups count, so it reads each backup before
    /// it counts or removes it. Before a removal, it reads those that count again. With `dry_run` it removes nothing and
    /// only returns the result.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`]. Some backups may have been removed.
    pub fn clean_up(
        &self,
        retention: Retention,
        now: Timestamp,
        dry_run: bool,
    ) -> Result<Cleaned, StorageError> {
        let mut cleaned = Cleaned::default();
        let (mut backups, mut unread) = (Vec::new(), Vec::new());
        for listed in self.list()? {
            match listed.file {
                Ok(file) if !self.is_own(file.header()) => cleaned.other_clusters.push(listed.name),
                // A person has chosen this name, so the file neither counts nor is removed.
                Ok(file) if listed.name != BackupName::of(file.header()) => unread.push(listed.name),
                Ok(file) => backups.push((listed.name, file)),
                // The file was removed after the names were listed, or cannot be read now.
                Err(StorageError::Io { .. }) => {}
                Err(StorageError::MissingKey { .. }) => unread.push(listed.name),
                Err(_) => cleaned.damaged.push(listed.name),
            }
        }
        let headers: Vec<_> = backups.iter().map(|(_, file)| file.header()).collect();
        let dates = retention::dates(&headers, now);
        let mut backups: Vec<_> = dates.into_iter().zip(backups).collect();
        backups.sort_by_key(|(date, (_, file))| std::cmp::Reverse((*date, file.header().revision)));
        let mut ranks = backups.iter().enumerate().skip(1);
        let may_remove = ranks.any(|(newer, (date, _))| !retention.keeps(newer, *date, now));
        let mut newer = 0;
        for (date, (name, file)) in backups {
            let stays = newer == 0 || retention.keeps(newer, date, now);
            let must_count = newer == 0 || retention.keep_count.is_some();
            let is_whole = match (stays, must_count) {
                // It is kept anyway, and affects no other.
                (true, false) => true,
                // It is a reason to remove an older one.
                (true, true) if may_remove => self.checked.is_still_whole(&name, &file)?,
                (true, true) | (false, _) => self.checked.is_whole(&name, &file)?,
            };
            if !is_whole {
                cleaned.damaged.push(name);
                continue;
            }
            newer += 1;
            if stays {
                cleaned.kept.push(name);
                continue;
            }
            if !dry_run {
                self.remove(&name)?;
            }
            cleaned.removed.push(name);
        }
        cleaned.kept.extend(unread.into_iter().rev());
        cleaned.kept.reverse();
        cleaned.removed.reverse();
        cleaned.damaged.sort_unstable();
        Ok(cleaned)
    }
}
