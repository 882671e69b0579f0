//! Reads and writes the cluster record. All calls block.
//!
//! Each version is a file with the next number, which is only created if it does not exist. That needs less of a server than
//! a conditional replacement. The file with the highest number is the record.

use std::io;
use std::sync::{Arc, Barrier};

use concord_core::ids::NodeId;
use parking_lot::Mutex;

use super::record::{BYTES_MAX, ClusterRecord};
use crate::backups::archive::Archive;
use crate::backups::backup::{BackupName, BackupRepository, BackupTarget};
use crate::mutants::mutant;
use crate::storage::log::Host;
use crate::storage_error::StorageError;

const FOLDER: &str = "cluster-record";
const RECORD: &str = ".record";
/// The number of digits with which each name begins.
const DIGITS: usize = 20;
/// The number of versions that stay. A writer whose number is among them has not created a removed one again.
const KEPT: u64 = 8;
/// The number of concurrent writes of a probe. SeaweedFS takes up to a second for each.
const PROBE_WRITES: u8 = 4;
/// How far the number of a probe is ahead, so that no writer of the record removes its file while it runs.
const PROBE_AHEAD: u64 = 64;
/// The file with the number of a recent version, and the number of versions between two writes of it.
const HINT: &str = "hint";
const HINT_EVERY: u64 = 256;

/// The directory or bucket with the record and the archive.
#[derive(Clone, Debug)]
pub(crate) struct RecordStore {
    pub(super) backups: BackupRepository,
    /// The highest number of the last listing.
    listed: Arc<Mutex<Option<u64>>>,
    /// Held by a probe. One that has timed out may still remove the file of the next one.
    probing: Arc<Mutex<()>>,
}

fn number_of(name: &str) -> Option<u64> {
    name.get(..DIGITS)?.parse().ok()
}

fn newest(names: &[String]) -> Option<u64> {
    let records = names.iter().filter(|name| name.get(DIGITS..) == Some(RECORD));
    records.filter_map(|name| number_of(name)).max()
}

fn file(number: u64, ending: &str) -> BackupName {
    BackupName::in_folder(FOLDER, &format_args!("{number:0DIGITS$}{ending}"))
}

/// Makes a request up to three times. MinIO closes a connection after a refused write, so the next request on it fails.
fn repeated<T>(request: impl Fn() -> Result<T, StorageError>) -> Result<T, StorageError> {
    request().or_else(|_| request()).or_else(|_| request())
}

impl RecordStore {
    pub(crate) fn new(backups: BackupRepository) -> Self {
        Self {
            backups,
            listed: Arc::default(),
            probing: Arc::default(),
        }
    }

    pub(super) fn name(&self) -> String {
        self.backups.location().display().to_string()
    }

    fn target(&self) -> &Arc<dyn BackupTarget> {
        self.backups.plain_target()
    }

    /// Lists the recent versions. A bucket with versioning would read a delete marker for each earlier one.
    fn names(&self) -> Result<Vec<String>, StorageError> {
        let listed = *self.listed.lock();
        let after = listed
            .or_else(|| self.hint())
            .unwrap_or(0)
            .saturating_sub(2 * KEPT);
        let mut names = Vec::new();
        if after > 0 {
            names = self
                .target()
                .names_in_folder(FOLDER, &format!("{after:0DIGITS$}"))?;
        }
        if newest(&names).is_none() {
            names = self.target().names_in_folder(FOLDER, "")?;
        }
        *self.listed.lock() = Some(newest(&names).unwrap_or(0));
        Ok(names)
    }

    /// A missing or wrong hint only makes the first listing slower.
    fn hint(&self) -> Option<u64> {
        let file = self
            .target()
            .source(&BackupName::in_folder(FOLDER, &HINT))
            .open()
            .ok()?;
        let mut digits = [0; DIGITS];
        file.read_at(&mut digits, 0).ok()?;
        number_of(str::from_utf8(&digits).ok()?)
    }

    fn write_hint(&self, number: u64) -> Result<(), StorageError> {
        let mut writer = self
            .target()
            .draft_in_folder(&BackupName::in_folder(FOLDER, &HINT), NodeId::new(1))?;
        writer.append(format!("{number:0DIGITS$}\n").as_bytes())?;
        writer.land()
    }

    /// Returns the record. An archive without one counts as an open record with the number 0. `None`: the location has neither.
    pub(super) fn read(&self) -> Result<Option<ClusterRecord>, StorageError> {
        if let Some(number) = newest(&self.names()?) {
            return self.read_version(number).map(Some);
        }
        let mut latest = None;
        for archive in Archive::all(&self.backups)? {
            let end = archive.catalog()?.end();
            latest = latest.max(end.map(|(_, end)| (end.at, end.revision, archive.cluster_id())));
        }
        Ok(latest.map(|(_, revision, cluster_id)| ClusterRecord {
            cluster_id,
            revision: revision.get(),
            archived: Some(cluster_id),
            ..ClusterRecord::default()
        }))
    }

    fn read_version(&self, number: u64) -> Result<ClusterRecord, StorageError> {
        let source = self.target().source(&file(number, RECORD));
        let (path, mut bytes) = (source.location(), vec![0; BYTES_MAX]);
        let length = source.open()?.read_at(&mut bytes, 0);
        bytes.truncate(length.map_err(|error| StorageError::io("read", path, 0, error))?);
        let record = ClusterRecord::decode(&bytes).and_then(|record| match record.number == number {
            true => Ok(record),
            false => Err(format!("it is a copy of version {}", record.number)),
        });
        record.map_err(|what| {
            let what = format!("{what}. See \"A damaged record\" in docs/operations/without-disks.md");
            StorageError::corrupt(path, 0, what)
        })
    }

    /// Writes a version. Returns `false` if another writer has taken its number, or the location lacks the one before it.
    pub(super) fn write(&self, record: &ClusterRecord) -> Result<bool, StorageError> {
        // An empty mount point would accept any number.
        let previous = record.number.saturating_sub(1);
        if newest(&self.names()?).unwrap_or(0) < previous {
            return Ok(false);
        }
        let created = self
            .target()
            .create_in_folder(&file(record.number, RECORD), &record.encode());
        // After a lost answer, a repetition conflicts with its own first attempt.
        let is_own = || {
            let found = self.read_version(record.number);
            found.is_ok_and(|found| found.write_id == record.write_id || mutant!("any-record-counts-as-own"))
        };
        if !matches!(created, Ok(true)) && !is_own() {
            return created;
        }
        let names = self.names()?;
        let removed_upto = newest(&names).unwrap_or(0).saturating_sub(KEPT);
        for name in names
            .iter()
            .filter(|name| number_of(name).is_some_and(|number| number <= removed_upto))
        {
            // The next write tries again. Number 0 belongs to probes of release 0.5.0 that may still run.
            if removed_upto > 0 {
                drop(self.target().remove(&BackupName::in_folder(FOLDER, name)));
            }
        }
        if record.number.is_multiple_of(HINT_EVERY) {
            drop(self.write_hint(record.number));
        }
        Ok(record.number > removed_upto || mutant!("removed-version-counts-as-won"))
    }

    /// Returns whether at most one of several concurrent writes of a new name succeeds.
    pub(super) fn honours_conditions(&self, random: u128, host: Host) -> Result<bool, StorageError> {
        let _probing = self.probing.lock();
        let name = file(
            newest(&self.names()?).unwrap_or(0).saturating_add(PROBE_AHEAD),
            &format!("-{random:032x}.probe"),
        );
        // Real records, because a fault of the storage can depend on the bytes.
        let create = |writer: u8| {
            let record = ClusterRecord {
                write_id: random ^ u128::from(writer),
                ..ClusterRecord::default()
            };
            self.target().create_in_folder(&name, &record.encode())
        };
        let ready = Barrier::new(PROBE_WRITES.into());
        // A write that first opens its connection would miss the race.
        let race = |writer: u8| {
            drop(self.target().names_in_folder(FOLDER, HINT));
            ready.wait();
            create(writer)
        };
        let answers: Vec<Result<bool, StorageError>> = match host {
            Host::Task => (0..PROBE_WRITES).map(create).collect(),
            Host::Thread => std::thread::scope(|scope| {
                let start = |writer: u8| scope.spawn(move || race(writer));
                let writers: Vec<_> = (0..PROBE_WRITES).map(start).collect();
                writers
                    .into_iter()
                    .filter_map(|writer| writer.join().ok())
                    .collect()
            }),
        };
        let winners = answers.iter().filter(|answer| matches!(answer, Ok(true))).count();
        // The name exists by now, or this write is its first.
        let later = repeated(|| create(PROBE_WRITES));
        let removed = repeated(|| self.target().remove(&name));
        let is_unsupported = matches!(&later, Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::Unsupported);
        if is_unsupported || winners + usize::from(matches!(later, Ok(true))) > 1 {
            return Ok(false);
        }
        later.and(removed).map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::storage::sim_disk::SimDisk;

    fn version(number: u64, write_id: u128) -> ClusterRecord {
        ClusterRecord {
            number,
            write_id,
            ..ClusterRecord::default()
        }
    }

    #[test]
    fn each_number_has_one_winner_also_after_its_file_was_removed() {
        let store = RecordStore::new(BackupRepository::directory(
            Path::new("/store"),
            Arc::new(SimDisk::new(1)),
        ));
        assert_eq!(store.read().unwrap(), None);
        assert!(
            !store.write(&version(2, 1)).unwrap(),
            "the location has lost the record"
        );
        assert!(store.honours_conditions(5, Host::Thread).unwrap());
        for number in 1..=1_000 {
            assert!(store.write(&version(number, 1)).unwrap());
            assert!(store.write(&version(number, 1)).unwrap(), "a repetition");
            assert!(!store.write(&version(number, 2)).unwrap());
        }
        assert!(!store.write(&version(3, 2)).unwrap(), "a paused writer");
        assert_eq!(store.read().unwrap(), Some(version(1_000, 1)));
        assert_eq!(store.names().unwrap().len() as u64, KEPT + 1);
        assert_eq!(store.hint(), Some(768));
    }

    /// The mount can vanish between the listing and the write.
    #[test]
    fn only_the_first_version_creates_the_folder() {
        let disk = SimDisk::new(1);
        let store = RecordStore::new(BackupRepository::directory(
            Path::new("/store"),
            Arc::new(disk.clone()),
        ));
        let create = |number| {
            store
                .target()
                .create_in_folder(&file(number, RECORD), &version(number, 1).encode())
        };
        assert!(create(2).unwrap_err().with_cause().contains("is mounted"));
        assert!(disk.paths().is_empty());
        assert!(create(1).unwrap() && create(2).unwrap());
    }

    #[test]
    fn of_concurrent_writers_in_a_directory_exactly_one_wins() {
        let directory = tempfile::tempdir().unwrap();
        let start = std::sync::Barrier::new(4);
        let write = |number, writer| {
            let backups = BackupRepository::directory(directory.path(), Arc::new(crate::os::OsDisk));
            start.wait();
            RecordStore::new(backups).write(&version(number, writer)).unwrap()
        };
        for number in 1..=50 {
            let won = std::thread::scope(|scope| {
                let writers = [1, 2, 3, 4].map(|writer| scope.spawn(move || write(number, writer)));
                writers.map(|writer| writer.join().unwrap())
            });
            assert_eq!(won.iter().filter(|won| **won).count(), 1, "version {number}");
        }
    }
}
