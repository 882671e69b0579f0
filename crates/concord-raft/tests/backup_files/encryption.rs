//! Encrypted backups and archives: their format, changed files, missing keys, and places that also have plain files.

use std::collections::BTreeSet;
use std::fs;

use concord_core::error::{Error, ErrorKind};
use concord_raft::archive::{Archive, Point};
use concord_raft::backup::EncryptionKeys;
use concord_raft::os::OsDisk;
use tempfile::TempDir;

use super::archive::{archive, revision_at};
use super::*;

const CHUNK: usize = 64 << 10;
const TAG: usize = 16;
const MARKER: &str = "encrypted.marker";
const KEEP_ONE: Retention = Retention {
    keep_count: Some(1),
    keep_for: None,
};

fn keys(bytes: &[u8]) -> EncryptionKeys {
    EncryptionKeys::new(&bytes.iter().map(|byte| [*byte; 32]).collect::<Vec<_>>())
}

fn place(root: &Path, with: &[u8]) -> BackupRepository {
    BackupRepository::directory(root, Arc::new(OsDisk)).with_keys(keys(with))
}

fn back_up(backups: &BackupRepository, created_at: u64) -> Result<BackupName, StorageError> {
    let store = store(5);
    let made = backups.create::<Store>(&header(&store, created_at), &store.view());
    made.map(|(name, _)| name)
}

/// Returns a backup header with further bytes, up to this size.
fn content(len: usize) -> Vec<u8> {
    let (_, mut bytes) = concord_raft::backup::BackupEncoder::start(&header(&store(0), 1)).unwrap();
    bytes.extend((bytes.len()..len).map(|at| u8::try_from(at % 251).unwrap()));
    bytes
}

fn encrypted(plain: &[u8]) -> Vec<u8> {
    let mut stored = Vec::new();
    keys(&[1]).encrypt_download(plain, &mut stored).unwrap();
    stored
}

fn open(stored: &[u8]) -> Result<BackupFile, StorageError> {
    let (disk, path) = (SimDisk::new(1), Path::new("/download"));
    disk.open(path, OpenMode::Create)
        .unwrap()
        .write_all_at(stored, 0)
        .unwrap();
    keys(&[1]).open_file(as_dyn(&disk), path)
}

#[track_caller]
fn assert_damaged(stored: &[u8]) {
    let read = open(stored).and_then(|file| file.bytes()?.read_at(0, stored.len()));
    let read = read.map(|bytes| bytes.len());
    assert!(matches!(read, Err(StorageError::Corrupt { .. })), "{read:?}");
}

#[track_caller]
fn assert_needs<T: std::fmt::Debug>(result: Result<T, StorageError>, key: u8) {
    let (error, needed) = (result.unwrap_err(), keys(&[key]).ids().remove(0));
    assert!(
        matches!(&error, StorageError::MissingKey { key_id, .. } if *key_id == needed),
        "{error}"
    );
    assert!(error.to_string().contains(&needed.to_string()), "{error}");
}

/// Returns all files below a directory with their bytes.
fn files(root: &Path) -> BTreeSet<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path());
    let of = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => [(path.clone(), fs::read(path).unwrap())].into(),
    };
    paths.flat_map(of).collect()
}

#[test]
fn every_range_of_every_size_reads_back() {
    for len in [200, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK, 3 * CHUNK + 77] {
        let plain = content(len);
        let file = open(&encrypted(&plain)).unwrap();
        assert_eq!(file.file_bytes(), len as u64);
        let bytes = file.bytes().unwrap();
        for offset in [len + CHUNK, len, len - 1, 2 * CHUNK, CHUNK, CHUNK - 1, 1, 0] {
            for wanted in [0, 1, 2, CHUNK, 4 * CHUNK] {
                let expected = &plain[offset.min(len)..(offset + wanted).min(len)];
                let read = bytes.read_at(offset as u64, wanted).unwrap();
                assert!(read == expected, "{len} {offset} {wanted}");
            }
        }
    }
}

#[test]
fn every_changed_byte_and_every_cut_is_damage() {
    let stored = encrypted(&content(200));
    for at in 0..stored.len() {
        let mut changed = stored.clone();
        changed[at] ^= 1;
        assert_damaged(&changed);
        assert_damaged(&stored[..at]);
    }
    assert_damaged(&[&stored[..], &[0]].concat());
}

#[test]
fn chunks_cannot_be_dropped_moved_or_taken_from_another_file() {
    let plain = content(3 * CHUNK);
    let (stored, again) = (encrypted(&plain), encrypted(&plain));
    let start = stored.len() - 3 * (CHUNK + TAG) - TAG;
    let chunks: Vec<&[u8]> = stored[start..].chunks(CHUNK + TAG).collect();
    let of = |order: &[usize]| {
        let pieces = order.iter().map(|number| chunks[*number]);
        [&stored[..start]]
            .into_iter()
            .chain(pieces)
            .collect::<Vec<_>>()
            .concat()
    };
    assert!(of(&[0, 1, 2, 3]) == stored);
    for order in [
        &[0, 2, 1, 3][..],
        &[0, 1, 1, 3],
        &[0, 1, 2],
        &[0, 1, 3],
        &[0, 1, 2, 2, 3],
    ] {
        assert_damaged(&of(order));
    }
    // The same bytes under the same name get another key, so no nonce is used twice.
    let second = start + CHUNK + TAG;
    assert_ne!(stored[start..start + 32], again[start..start + 32]);
    assert_damaged(&[&stored[..second], &again[second..]].concat());
    let cut = open(&stored[..second + 100]).unwrap().bytes().unwrap();
    let after_the_end = cut.read_at(2 * CHUNK as u64, 1);
    assert!(matches!(after_the_end, Err(StorageError::Corrupt { .. })));
}

#[test]
fn a_file_is_valid_only_with_its_name() {
    let root = TempDir::new().unwrap();
    let backups = place(root.path(), &[1]);
    let [old, new] = [1_000, 2_000].map(|at| back_up(&backups, at).unwrap());
    let path = |name: &str| root.path().join(name);
    let open_file = |name: &str| keys(&[1]).open_file(Arc::new(OsDisk), &path(name));
    for copy in [new.as_str(), "upload"] {
        fs::copy(path(old.as_str()), path(copy)).unwrap();
    }
    for opened in [backups.open(&new), open_file(new.as_str())] {
        let error = opened.unwrap_err();
        assert!(matches!(&error, StorageError::Corrupt { what, .. } if what.contains(old.as_str())));
    }
    for name in [old.as_str(), "upload"] {
        open_file(name).unwrap().verify(|_| {}).unwrap();
    }
    fs::write(path(new.as_str()), encrypted(&content(200))).unwrap();
    assert!(matches!(backups.open(&new), Err(StorageError::Corrupt { .. })));

    let (archive, parts) = archive(&backups, &[(2, 3), (3, 4)]);
    fs::copy(&parts[0], &parts[1]).unwrap();
    let damaged = archive.verify().unwrap().damaged;
    assert!(matches!(&damaged[..], [error] if error.to_string().contains("under the name")));
}

#[test]
fn the_first_format_is_read() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/encrypted");
    let backups = place(&root, &[2, 1]);
    if std::env::var_os("CONCORD_WRITE_TESTDATA").is_some() {
        back_up(&place(&root, &[1]), 1_000).unwrap();
        archive(&place(&root, &[1]), &[(2, 4)]);
    }
    let file = backups.list().unwrap().remove(0).file.unwrap();
    let restored = file.machine::<Store>(|_| {}).unwrap();
    assert_eq!(restored.view().statistics().usage.keys, 5);
    assert_eq!(revision_at(&Archive::of(&backups, 9), Point::End).unwrap(), 10);
    assert_needs(place(&root, &[]).check_keys(), 1);
    assert_eq!(format!("{:?}", keys(&[1])), "EncryptionKeys([4ec50be563368755])");
}

/// The readers of release 0.4 must find a newer version. They would repair damage with plain files.
#[test]
fn a_reader_without_the_layer_finds_a_newer_version() {
    let root = TempDir::new().unwrap();
    let backups = place(root.path(), &[1]);
    let name = back_up(&backups, 1_000).unwrap();
    let error = BackupFile::of(backups.plain_target().source(&name)).unwrap_err();
    assert!(
        matches!(error, StorageError::Version { found: 1001, .. }),
        "{error}"
    );
    let (_, parts) = archive(&backups, &[(2, 3)]);
    assert!(fs::read(&parts[0]).unwrap().starts_with(b"CNCRDarc\xe9\x03\0\0"));
}

#[test]
fn without_the_key_nothing_is_damaged_written_or_removed() {
    let root = TempDir::new().unwrap();
    let owner = place(root.path(), &[1]);
    let names = [1_000, 2_000].map(|at| back_up(&owner, at).unwrap());
    let (written, _) = archive(&owner, &[(2, 3), (3, 4)]);
    let (catalog, before) = (written.catalog().unwrap(), files(root.path()));
    let (series, node) = (&catalog.series()[0], NodeId::new(3));
    for other in [&[][..], &[2]] {
        let backups = place(root.path(), other);
        let archive = Archive::of(&backups, 9);
        assert_needs(backups.check_keys(), 1);
        assert_needs(backups.verify(&names[0]), 1);
        assert_needs(back_up(&backups, 3_000), 1);
        assert_needs(archive.verify(), 1);
        assert_needs(archive.merge(node, series, &mut BTreeSet::new()), 1);
        assert_needs(archive.begin_history(node, 2, series.end), 1);
        let cleaned = backups.clean_up(KEEP_ONE, Timestamp::new(DAY), false).unwrap();
        assert_eq!((cleaned.kept, cleaned.damaged), (names.to_vec(), Vec::new()));
        let error: Error = revision_at(&archive, Point::End).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::BackupFailed);
        assert!(error.details().any(|(name, _)| name == StorageError::MISSING_KEY));
    }
    assert!(files(root.path()) == before);
}

#[test]
fn a_new_key_encrypts_and_the_old_one_still_decrypts() {
    let root = TempDir::new().unwrap();
    let old = back_up(&place(root.path(), &[1]), 1_000).unwrap();
    let both = place(root.path(), &[2, 1]);
    let new = back_up(&both, 2_000).unwrap();
    both.verify(&old).unwrap();
    both.survey_keys().unwrap();
    let counted = keys(&[1, 2]).ids().into_iter().map(|id| (id, 1));
    assert_eq!(both.key_usage().encrypted_files, counted.collect());
    assert_needs(back_up(&place(root.path(), &[1]), 3_000), 2);
    let only_new = place(root.path(), &[2]);
    only_new.verify(&new).unwrap();
    assert_needs(only_new.verify(&old), 1);
    let newest = back_up(&only_new, 3_000).unwrap();
    let cleaned = only_new.clean_up(KEEP_ONE, Timestamp::new(DAY), false).unwrap();
    assert_eq!((cleaned.kept, cleaned.removed), (vec![old, newest], vec![new]));
}

#[test]
fn plain_files_are_read_and_counted_until_they_are_gone() {
    let root = TempDir::new().unwrap();
    let (plain, keyed) = (place(root.path(), &[]), place(root.path(), &[1]));
    let name = back_up(&plain, 1_000).unwrap();
    archive(&plain, &[(2, 3)]);
    let count = || {
        keyed.survey_keys().unwrap();
        keyed.key_usage().plain_files
    };
    assert!(!keyed.key_usage().is_complete);
    assert_eq!(count(), 3);
    // This also replaces the base.
    let (archive, _) = archive(&keyed, &[(3, 4)]);
    assert_eq!((count(), revision_at(&archive, Point::End).unwrap()), (2, 10));
    keyed.verify(&name).unwrap();
    assert_needs(back_up(&plain, 2_000), 1);
    let catalog = archive.catalog().unwrap();
    archive
        .merge(NodeId::new(3), &catalog.series()[0], &mut BTreeSet::new())
        .unwrap();
    back_up(&keyed, 2_000).unwrap();
    keyed.clean_up(KEEP_ONE, Timestamp::new(DAY), false).unwrap();
    assert_eq!((count(), revision_at(&archive, Point::End).unwrap()), (0, 10));
}

#[test]
fn a_damaged_marker_still_stops_plain_files_and_is_written_again() {
    let root = TempDir::new().unwrap();
    let (plain, keyed) = (place(root.path(), &[]), place(root.path(), &[1]));
    back_up(&keyed, 1_000).unwrap();
    fs::write(root.path().join(MARKER), "").unwrap();
    let error = back_up(&plain, 2_000).unwrap_err().with_cause();
    assert!(error.contains("set backup.encryption_key_file"), "{error}");
    back_up(&keyed, 2_000).unwrap();
    assert_needs(plain.check_keys(), 1);
}

/// A place that denies every read, as a bucket does for a missing object if its policy limits listings to a prefix.
#[derive(Clone, Debug)]
struct Denying(Arc<dyn BackupTarget>);

impl BackupSource for Denying {
    fn location(&self) -> &Path {
        self.0.location()
    }

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        let denied = io::ErrorKind::PermissionDenied.into();
        Err(StorageError::io("open", self.0.location(), 0, denied))
    }
}

impl BackupTarget for Denying {
    fn location(&self) -> &Path {
        self.0.location()
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        self.0.names()
    }

    fn contains(&self, name: &BackupName) -> Result<bool, StorageError> {
        self.0.contains(name)
    }

    fn source(&self, _: &BackupName) -> Arc<dyn BackupSource> {
        Arc::new(self.clone())
    }

    fn draft(&self, name: &BackupName, node_id: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        self.0.draft(name, node_id)
    }

    fn remove(&self, name: &BackupName) -> Result<(), StorageError> {
        self.0.remove(name)
    }
}

#[test]
fn a_marker_that_cannot_be_read_is_absent_only_if_the_listing_lacks_it() {
    let root = TempDir::new().unwrap();
    let keyed = place(root.path(), &[1]);
    let denied = BackupRepository::new(Arc::new(Denying(Arc::clone(keyed.plain_target()))));
    denied.check_keys().unwrap();
    back_up(&keyed, 1_000).unwrap();
    assert!(matches!(denied.check_keys(), Err(StorageError::Io { .. })));
    back_up(&denied, 2_000).unwrap_err();
    assert_eq!(keyed.list().unwrap().len(), 1);
}
