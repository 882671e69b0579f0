//! Backup files after crashes and damage, and directories of them.
//!
//! A file with the name of a backup is complete. Damage is reported with file and offset, before a chunk is used (D-BAK-4,
//! D-SEC-12). An interrupted backup changes no other one. A clean-up removes backups beyond either of its limits (D-BAK-5).

#![expect(clippy::unwrap_used, reason = "a test stops where its assumptions do")]

mod archive;
mod encryption;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use concord_core::batch::{Batch, Group};
use concord_core::ids::{LogIndex, Millis, NodeId, Revision, SessionId, Term, Timestamp};
use concord_core::machine::{Machine, Meta};
use concord_core::{Command, Key, Lifetime, Store, Value};
use concord_raft::backup::{
    BackupDraft, BackupFile, BackupHeader, BackupName, BackupRepository, BackupSource, BackupTarget,
    Retention,
};
use concord_raft::offline;
use concord_raft::os::OsEntropy;
use concord_raft::ports::{Disk, OpenMode, ReadAt};
use concord_raft::sim_disk::{Operation, SimDisk};
use concord_raft::{DataDirectory, StorageError};

const DIRECTORY: &str = "/backups";
const DAY: u64 = 86_400_000;

fn as_dyn(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn directory(disk: &SimDisk) -> BackupRepository {
    BackupRepository::directory(Path::new(DIRECTORY), as_dyn(disk))
}

fn store(keys: usize) -> Store {
    let put = |n: usize| {
        let command = Command::Put {
            key: Key::try_from(format!("key/{n:04}").as_str()).unwrap(),
            value: Value::text("a value").into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        };
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        bytes.into()
    };
    let mut store = Store::empty();
    let session = SessionId::new(1);
    for (index, requests) in [(1, Vec::new()), (2, (0..keys).map(put).collect())] {
        let group = Group {
            session,
            first_sequence: 1,
            acked_below: 1,
            opens: index == 1,
            requests,
        };
        let batch = Batch {
            proposed_at: Timestamp::new(1_000),
            groups: vec![group],
        };
        let meta = Meta {
            index: LogIndex::new(index),
            term: Term::new(1),
        };
        store.apply(meta, &batch);
    }
    store
}

fn header(store: &Store, created_at: u64) -> BackupHeader {
    BackupHeader {
        cluster_id: 9,
        node_id: NodeId::new(3),
        term: Term::new(1),
        applied: LogIndex::new(2),
        revision: Store::revision_of(&store.view()),
        created_at: Timestamp::new(created_at),
        product: "0.1.0".to_owned(),
        counts: vec![("keys".to_owned(), 5)],
    }
}

fn write(disk: &SimDisk, created_at: u64) -> Result<BackupName, StorageError> {
    let store = store(5);
    let made = directory(disk).create::<Store>(&header(&store, created_at), &store.view());
    made.map(|(name, _)| name)
}

fn path(name: &BackupName) -> PathBuf {
    Path::new(DIRECTORY).join(name.as_str())
}

fn names(disk: &SimDisk) -> Vec<String> {
    let listed = directory(disk).list().unwrap();
    listed.iter().map(|listed| listed.name.to_string()).collect()
}

/// D-BAK-2, D-BAK-3: a backup names its revision, and restores exactly the state at that revision.
#[test]
fn d_bak_2_a_backup_restores_the_state_of_its_revision() {
    let disk = SimDisk::new(1);
    let store = store(700);
    let (name, file) = directory(&disk)
        .create::<Store>(&header(&store, 1_795_000_000_000), &store.view())
        .unwrap();
    assert_eq!(name.as_str(), "20261118T110640.000Z-r701-n3.backup");
    assert_eq!(file.header(), &header(&store, 1_795_000_000_000));
    assert_eq!(file.header().revision, Revision::new(701));
    let mut progress = Vec::new();
    let back = file.machine::<Store>(|bytes| progress.push(bytes)).unwrap();
    let chunks = |store: &Store| Store::snapshot(&store.view()).collect::<Vec<_>>();
    assert_eq!(chunks(&back), chunks(&store));
    assert!(progress.is_sorted() && progress.last().is_some_and(|last| *last < file.file_bytes()));
    let verified = file.verify(|_| {}).unwrap();
    assert_eq!(verified.chunks, 1);
}

/// D-BAK-4, D-SEC-12: a damaged file is rejected as a whole.
#[test]
fn d_bak_4_every_flipped_bit_and_every_cut_is_refused_with_file_and_offset() {
    let disk = SimDisk::new(1);
    let name = write(&disk, 5).unwrap();
    let bytes = disk.contents(&path(&name)).unwrap();
    let mut images = 0;
    let mut refuse = |damaged: &[u8], what: String| {
        let image = disk.fork(1);
        image.set_contents(&path(&name), damaged);
        let read = BackupFile::open(as_dyn(&image), &path(&name));
        match read.and_then(|file| file.verify(|_| {})) {
            Err(StorageError::Corrupt { file, offset, .. }) => {
                assert!(file == path(&name) && offset <= damaged.len() as u64, "{what}");
            }
            other => panic!("{what}: {other:?}"),
        }
        images += 1;
    };
    for offset in 0..bytes.len() {
        for bit in [offset % 8, (offset + 3) % 8] {
            let mut damaged = bytes.clone();
            if let Some(byte) = damaged.get_mut(offset) {
                *byte ^= 1 << bit;
            }
            refuse(&damaged, format!("bit {bit} of byte {offset}"));
        }
        refuse(
            bytes.get(..offset).unwrap_or_default(),
            format!("cut to {offset} bytes"),
        );
    }
    refuse(&[&bytes[..], &[0]].concat(), "a byte too many".to_owned());
    println!("{images} images of a backup, all refused");
    assert!(images >= 600);
}

/// A snapshot is not accepted as a backup. For a backup of a newer release, the error says so.
#[test]
fn foreign_and_newer_files_are_refused_by_name() {
    let disk = SimDisk::new(1);
    let name = write(&disk, 5).unwrap();
    let bytes = disk.contents(&path(&name)).unwrap();
    let foreign = disk.fork(1);
    foreign.set_contents(&path(&name), b"CNCRDsnp and so on, long enough for a header");
    let error = BackupFile::open(as_dyn(&foreign), &path(&name)).unwrap_err();
    assert!(
        error.to_string().contains("does not have the header of a backup"),
        "{error}"
    );

    let mut newer = bytes;
    newer.splice(8..12, 2_u32.to_le_bytes());
    let body_bytes = newer
        .get(12..16)
        .unwrap()
        .try_into()
        .map(u32::from_le_bytes)
        .unwrap();
    let body = 20..20 + usize::try_from(body_bytes).unwrap();
    let checksum = crc32c(&[newer.get(..16).unwrap(), newer.get(body).unwrap()].concat());
    newer.splice(16..20, checksum.to_le_bytes());
    disk.set_contents(&path(&name), &newer);
    let error = BackupFile::open(as_dyn(&disk), &path(&name)).unwrap_err();
    assert!(
        matches!(
            error,
            StorageError::Version {
                found: 2,
                supported: 1,
                ..
            }
        ),
        "{error}"
    );
}

/// An independent implementation, bit by bit.
fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    let byte = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc));
    !bytes.iter().fold(!0, byte)
}

/// D-BAK-4: after a crash at any point, every file with the name of a backup is complete. The next backup removes the
/// temporary file.
#[test]
fn d_bak_4_an_interrupted_backup_leaves_no_incomplete_one() {
    let mut images = 0;
    for seed in 0..20 {
        for changes in 0.. {
            let disk = SimDisk::new(seed);
            let first = write(&disk, 10).unwrap();
            disk.stop_after(changes);
            let finished = write(&disk, 20).is_ok();
            disk.power_cut();
            for name in names(&disk) {
                let file = BackupFile::open(as_dyn(&disk), &Path::new(DIRECTORY).join(name)).unwrap();
                file.verify(|_| {}).unwrap();
            }
            assert!(names(&disk).contains(&first.to_string()));
            let third = write(&disk, 30).unwrap();
            let expected = if finished { 3 } else { 2 };
            assert!(names(&disk).len() >= expected, "seed {seed} changes {changes}");
            assert!(names(&disk).contains(&third.to_string()));
            let whole = |path: &PathBuf| path.extension().is_some_and(|e| e == "backup");
            assert!(disk.paths().iter().all(whole), "{:?}", disk.paths());
            images += 1;
            if finished {
                break;
            }
        }
    }
    println!("{images} power cuts while a backup was written");
    assert!(images >= 100);
}

/// I13: a restore that is interrupted at any point leaves a complete directory, or one that no node starts with. The
/// error then names the restore, not damage.
#[test]
fn an_interrupted_restore_is_named_when_a_node_starts() {
    let (disk, root) = (SimDisk::new(1), Path::new("/data"));
    let name = write(&disk, 5).unwrap();
    let mut named = 0;
    for changes in 0.. {
        let image = disk.fork(changes);
        let file = BackupFile::open(as_dyn(&image), &path(&name)).unwrap();
        let restore = || {
            let (now, disk) = (Timestamp::new(5), as_dyn(&image));
            offline::restore::<Store>(&file, root, None, now, &disk, &OsEntropy, |_| {})
        };
        image.stop_after(changes);
        let is_finished = restore().is_ok();
        image.power_cut();
        match DataDirectory::open(root, None, as_dyn(&image), &OsEntropy) {
            // Nothing was written yet, or the identity, which comes last.
            Ok(directory) => {
                let is_member = directory.identity().current().cluster_id.is_some();
                assert!(is_member || named == 0 && !is_finished, "after {changes} changes");
                assert!(!image.paths().contains(&root.join("restoring")));
            }
            Err(StorageError::HalfRestored { directory }) => {
                assert!(directory == root && !is_finished, "after {changes} changes");
                let again = restore().unwrap_err().to_string();
                assert!(again.contains("delete the directory"), "{again}");
                named += 1;
            }
            Err(error) => panic!("after {changes} changes: {error}"),
        }
        if is_finished {
            break;
        }
    }
    assert!(named > 10, "{named}");
}

/// If the disk is full or fails, only the new backup fails.
#[test]
fn a_disk_that_fails_leaves_no_backup() {
    for operation in [Operation::Create, Operation::Write, Operation::Sync] {
        let disk = SimDisk::new(1);
        let first = write(&disk, 10).unwrap();
        disk.fail(operation, 0, 1, io::ErrorKind::StorageFull);
        assert!(write(&disk, 20).unwrap_err().is_full(), "{operation:?}");
        assert_eq!(names(&disk), [first.to_string()], "{operation:?}");
    }
}

/// D-BAK-5: each limit applies by itself. The newest intact backup and damaged ones are never removed.
#[test]
fn d_bak_5_a_clean_up_keeps_what_satisfies_both_bounds_and_the_newest() {
    let disk = SimDisk::new(1);
    let made: Vec<String> = (1..=5)
        .map(|day| write(&disk, day * DAY).unwrap().to_string())
        .collect();
    let clean = |count: Option<usize>, days: Option<u64>, now: u64, dry_run: bool| {
        let retention = Retention {
            keep_count: count,
            keep_for: days.map(|days| Millis::new(days * DAY)),
        };
        directory(&disk)
            .clean_up(retention, Timestamp::new(now * DAY), dry_run)
            .unwrap()
    };
    let cleaned = clean(Some(3), None, 5, true);
    assert_eq!((cleaned.removed.len(), cleaned.kept.len()), (2, 3));
    assert_eq!(names(&disk), made, "a dry run removes nothing");

    let cleaned = clean(Some(4), Some(2), 5, false);
    assert_eq!(
        cleaned.removed.iter().map(BackupName::as_str).collect::<Vec<_>>(),
        made[..2]
    );
    assert_eq!(
        names(&disk),
        made[2..],
        "the limit of days applies, although the count allows more"
    );
    let cleaned = clean(Some(2), Some(100), 5, false);
    assert_eq!((cleaned.removed.len(), names(&disk)), (1, made[3..].to_vec()));

    // The newest backup is damaged, so it does not count, and the one before it is kept.
    let newest = Path::new(DIRECTORY).join(&made[4]);
    let middle = disk.contents(&newest).unwrap().len() as u64 / 2;
    assert!(disk.flip(&newest, middle, 1));
    let cleaned = clean(Some(0), Some(1), 1_000, false);
    assert_eq!(cleaned.damaged.len(), 1);
    assert_eq!(
        cleaned.kept.iter().map(BackupName::as_str).collect::<Vec<_>>(),
        [&made[3]]
    );
    assert_eq!(names(&disk), made[3..]);
}

/// This disk has no modification times, so nothing but the bytes shows the damage.
#[test]
fn a_backup_that_has_rotted_since_it_was_read_removes_no_older_one() {
    for rotted in [1, 2] {
        let disk = SimDisk::new(1);
        let made: Vec<BackupName> = (1..=3).map(|day| write(&disk, day * DAY).unwrap()).collect();
        let backups = directory(&disk);
        for name in &made {
            backups.verify(name).unwrap();
        }
        let middle = disk.contents(&path(&made[rotted])).unwrap().len() as u64 / 2;
        assert!(disk.flip(&path(&made[rotted]), middle, 1));
        let retention = Retention {
            keep_count: Some(2),
            keep_for: None,
        };
        let cleaned = backups
            .clean_up(retention, Timestamp::new(5 * DAY), false)
            .unwrap();
        assert_eq!(
            (cleaned.removed, cleaned.damaged),
            (vec![], vec![made[rotted].clone()])
        );
    }
}

/// Damaged backups do not count, and are kept. A damaged one is read once.
#[test]
fn a_clean_up_counts_only_intact_backups() {
    let disk = SimDisk::new(1);
    let made: Vec<BackupName> = (1..=4).map(|day| write(&disk, day * DAY).unwrap()).collect();
    for damaged in [&made[0], &made[2]] {
        let middle = disk.contents(&path(damaged)).unwrap().len() as u64 / 2;
        assert!(disk.flip(&path(damaged), middle, 1));
    }
    let backups = directory(&disk);
    let clean = |count| {
        let retention = Retention {
            keep_count: Some(count),
            keep_for: None,
        };
        backups
            .clean_up(retention, Timestamp::new(5 * DAY), false)
            .unwrap()
    };
    assert!(backups.list().unwrap().iter().all(|listed| listed.file.is_ok()));
    let cleaned = clean(2);
    assert_eq!(cleaned.removed, []);
    assert_eq!(cleaned.kept, [made[1].clone(), made[3].clone()]);
    let cleaned = clean(1);
    assert_eq!(cleaned.removed, [made[1].clone()]);
    assert_eq!(cleaned.damaged, [made[0].clone(), made[2].clone()]);
    // The list contains the results. The files are not read again: this disk has no modification times, so a repaired file
    // looks unchanged.
    let middle = disk.contents(&path(&made[0])).unwrap().len() as u64 / 2;
    assert!(disk.flip(&path(&made[0]), middle, 1));
    let listed = backups.list().unwrap();
    let is_whole: Vec<bool> = listed.iter().map(|listed| listed.file.is_ok()).collect();
    assert_eq!(is_whole, [false, false, true]);
    assert!(directory(&disk).verify(&made[0]).is_ok());
}

/// A place on another machine. It answers only when several backups are opened at once.
#[derive(Debug)]
struct Remote {
    disk: SimDisk,
    opened: Arc<(Mutex<usize>, Condvar)>,
}

const AT_ONCE: usize = 4;

impl BackupTarget for Remote {
    fn location(&self) -> &Path {
        Path::new(DIRECTORY)
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        Ok(names(&self.disk))
    }

    fn contains(&self, _: &BackupName) -> Result<bool, StorageError> {
        Err(StorageError::Closed)
    }

    fn source(&self, name: &BackupName) -> Arc<dyn BackupSource> {
        Arc::new(RemoteFile {
            disk: self.disk.clone(),
            path: path(name),
            opened: Arc::clone(&self.opened),
        })
    }

    fn draft(&self, _: &BackupName, _: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        Err(StorageError::Closed)
    }

    fn remove(&self, _: &BackupName) -> Result<(), StorageError> {
        Err(StorageError::Closed)
    }

    fn opened_at_once(&self) -> usize {
        AT_ONCE
    }
}

#[derive(Debug)]
struct RemoteFile {
    disk: SimDisk,
    path: PathBuf,
    opened: Arc<(Mutex<usize>, Condvar)>,
}

impl BackupSource for RemoteFile {
    fn location(&self) -> &Path {
        &self.path
    }

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        let (opened, more) = &*self.opened;
        let mut opened = opened.lock().unwrap();
        *opened += 1;
        more.notify_all();
        let waited = more.wait_timeout_while(opened, Duration::from_secs(20), |opened| *opened < AT_ONCE);
        let is_alone = waited.unwrap().1.timed_out();
        assert!(!is_alone, "the backups are opened one after the other");
        let file = self.disk.open(&self.path, OpenMode::Read);
        Ok(Box::new(
            file.map_err(|e| StorageError::io("open", &self.path, 0, e))?,
        ))
    }
}

#[test]
fn headers_in_a_distant_place_are_read_at_once_and_stay_in_order() {
    let disk = SimDisk::new(1);
    let made: Vec<BackupName> = (1..=8).map(|day| write(&disk, day * DAY).unwrap()).collect();
    let remote = BackupRepository::new(Arc::new(Remote {
        disk,
        opened: Arc::default(),
    }));
    let listed = remote.list().unwrap();
    let days: Vec<u64> = listed
        .iter()
        .map(|listed| listed.file.as_ref().unwrap().header().created_at.get() / DAY)
        .collect();
    assert_eq!(days, (1..=8).collect::<Vec<_>>());
    assert!(listed.iter().map(|listed| &listed.name).eq(&made));
}

/// Clusters that use one directory, with nodes of the same id, leave the backups of each other alone.
#[test]
fn a_cluster_neither_counts_nor_removes_backups_of_another_one() {
    let disk = SimDisk::new(1);
    let store = store(5);
    let make = |cluster_id: u128, day: u64| {
        let header = BackupHeader {
            cluster_id,
            ..header(&store, day * DAY)
        };
        let made = directory(&disk).create::<Store>(&header, &store.view());
        made.unwrap().0
    };
    let own = [1, 2, 3].map(|day| make(9, day));
    let others = [4, 5, 6].map(|day| make(8, day));
    let now = Timestamp::new(10 * DAY);
    let newest = |cluster| directory(&disk).of_cluster(cluster).newest_at(now).unwrap();
    let days = [9, 8, 7].map(|cluster| newest(cluster).map(|at| at.get() / DAY));
    assert_eq!(days, [Some(3), Some(6), None]);

    // The header of one backup cannot be read, so its cluster is unknown.
    assert!(disk.flip(&path(&own[0]), 30, 1));
    let retention = Retention {
        keep_count: Some(1),
        keep_for: Some(Millis::new(DAY)),
    };
    let cleaned = directory(&disk)
        .of_cluster(9)
        .clean_up(retention, now, false)
        .unwrap();
    assert_eq!(cleaned.removed, [own[1].clone()]);
    assert_eq!(cleaned.kept, [own[2].clone()]);
    assert_eq!(cleaned.damaged, [own[0].clone()]);
    assert_eq!(cleaned.other_clusters, others);
    assert_eq!(names(&disk).len(), 5);

    // A backup that the other cluster has begun continues. Unfinished ones of this cluster go, also of release 0.1.
    let begun = |cluster: &str| Path::new(DIRECTORY).join(format!("{}{cluster}.tmp", others[0]));
    let [of_other, of_own, of_old] = [format!(".{:032x}", 8), format!(".{:032x}", 9), String::new()];
    for cluster in [&of_other, &of_own, &of_old] {
        disk.set_contents(&begun(cluster), b"begun");
    }
    make(9, 7);
    let left = [&of_other, &of_own, &of_old].map(|cluster| disk.contents(&begun(cluster)).is_some());
    assert_eq!(left, [true, false, false]);
}

/// Two backups of the same millisecond get different names. The newest intact one determines when the next is due.
#[test]
fn backups_of_one_millisecond_have_different_names() {
    let disk = SimDisk::new(1);
    let (first, second) = (write(&disk, DAY).unwrap(), write(&disk, DAY).unwrap());
    assert_eq!(names(&disk), [first.to_string(), second.to_string()]);
    let backups = directory(&disk);
    let newest = |now| backups.newest_at(Timestamp::new(now)).unwrap();
    assert_eq!(newest(2 * DAY), Some(Timestamp::new(DAY + 1)));
    assert_eq!(
        newest(DAY),
        Some(Timestamp::new(DAY)),
        "a backup from the future does not count"
    );
    let middle = disk.contents(&path(&second)).unwrap().len() as u64 / 2;
    disk.flip(&path(&second), middle, 1);
    backups.verify(&second).unwrap_err();
    assert_eq!(newest(2 * DAY), Some(Timestamp::new(DAY)));
}

/// Committed bytes of version 1 are read. They are not compared with new ones, because another release of zstd may compress
/// differently.
#[test]
fn format_1_is_read() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/backup/format-1.backup");
    let disk: Arc<dyn Disk> = Arc::new(concord_raft::os::OsDisk);
    let store = store(5);
    if std::env::var_os("CONCORD_WRITE_TESTDATA").is_some() {
        let beside = BackupRepository::directory(path.parent().unwrap(), Arc::clone(&disk));
        let (_, made) = beside.create::<Store>(&header(&store, 7), &store.view()).unwrap();
        std::fs::rename(made.path(), &path).unwrap();
    }
    let file = BackupFile::open(disk, &path).unwrap();
    assert_eq!(file.header(), &header(&store, 7));
    let back = file.machine::<Store>(|_| {}).unwrap();
    assert_eq!(back.view().revision(), Revision::new(6));
    assert_eq!(back.view().statistics().usage.keys, 5);
}
