//! Repairs of a small directory on a simulated disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;

use super::*;
use crate::generation;
use crate::os::OsEntropy;
use crate::ports::{DiskFile, DiskLock, OpenMode, PeerIdentity};
use crate::storage::identity::{ANY_CLUSTER, DataDirectory};
use crate::storage::log::{self, Host, LogOptions};
use crate::storage::sim_disk::SimDisk;
use crate::storage::snapshot_store::{SnapshotHeader, SnapshotStore};
use crate::types::{EncodedBatch, Entry, Membership, Payload, Peer, StoredMembership, Vote, log_id};

const ROOT: &str = "/data";
const SEGMENT: &str = "/data/log/0000000000000001.wal";
const IDENTITY: &str = "/data/identity";
const CLUSTER: u128 = 7 << 70;
const OWN: NodeId = NodeId::new(1);
/// The last entry of the snapshot, and of the log.
const COVERED: u64 = 5;
const LAST: u64 = 8;
const SETTINGS: Settings = Settings {
    node_id: Some(OWN),
    knows_others: true,
};

fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn open(disk: &SimDisk) -> DataDirectory {
    DataDirectory::open(Path::new(ROOT), Some(OWN), shared(disk), &OsEntropy).unwrap()
}

fn value(index: u64) -> String {
    format!("the value of entry {index}")
}

/// Makes the directory that of a member among this number of voters. Its last vote is between two covered entries.
async fn fill(disk: &SimDisk, voters: u64) -> PeerIdentity {
    let directory = open(disk);
    let mut options = LogOptions::new(directory.stored().identity.store_id, 16 << 10);
    options.host = Host::Task;
    let (mut log, mut handle) = log::open(&directory.log(), options, shared(disk)).unwrap();
    directory.join_cluster(CLUSTER).unwrap();
    let identity = directory.identity().current();
    let peer = |id: u64| Peer {
        address: format!("node-{id}:1"),
        store_id: if id == OWN.get() {
            identity.store_id
        } else {
            id.into()
        },
    };
    let nodes: BTreeMap<_, _> = (1..=voters).map(|id| (id, peer(id))).collect();
    let membership = Membership::new(vec![(1..=voters).collect::<BTreeSet<_>>()], nodes).unwrap();
    for index in 0..=LAST {
        if let 0 | 3 = index {
            log.set_vote(Vote::new(index + 1, voters)).await.unwrap();
        }
        let payload = match index {
            0 => Payload::Membership(membership.clone()),
            _ => Payload::Normal(EncodedBatch::new(Bytes::from(value(index)))),
        };
        let (log_id, (done, synced)) = (log_id(1, index), tokio::sync::oneshot::channel());
        let done = Box::new(move |result: io::Result<()>| done.send(result).unwrap());
        log.append_entries(vec![Entry { log_id, payload }], done)
            .await
            .unwrap();
        synced.await.unwrap().unwrap();
        log.set_committed(Some(log_id)).await.unwrap();
    }
    drop(log);
    handle.closed().await;
    let store = SnapshotStore::open(&directory.snapshots(), shared(disk)).unwrap();
    let header = SnapshotHeader {
        cluster_id: CLUSTER,
        last_log_id: Some(log_id(1, COVERED)),
        membership: StoredMembership::new(Some(log_id(1, 0)), membership),
    };
    let mut writer = store.create(header).unwrap();
    writer.write(b"the state").unwrap();
    writer.finish().unwrap();
    identity
}

async fn member(voters: u64) -> (SimDisk, PeerIdentity) {
    let disk = SimDisk::new(1);
    let identity = fill(&disk, voters).await;
    (disk, identity)
}

fn files(disk: &SimDisk) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let read = |path: PathBuf| (path.clone(), disk.contents(&path));
    disk.paths().into_iter().map(read).collect()
}

fn place_of(disk: &SimDisk, index: u64) -> u64 {
    let (content, value) = (disk.contents(Path::new(SEGMENT)).unwrap(), value(index));
    content
        .windows(value.len())
        .position(|part| part == value.as_bytes())
        .unwrap() as u64
}

fn damage_entry(disk: &SimDisk, index: u64) {
    assert!(disk.flip(Path::new(SEGMENT), place_of(disk, index), 1));
}

/// Returns the vote, and the entries from `first` on, as a start would read them.
fn remembered(disk: &SimDisk, first: u64) -> (Option<Vote>, Vec<Entry>) {
    let directory_id = open(disk).stored().identity.store_id;
    let log = log::survey(Path::new("/data/log"), directory_id, &shared(disk)).unwrap();
    let pieces = log.reader.pieces_blocking(first..log.last.unwrap().index + 1);
    (log.vote, pieces.flat_map(Result::unwrap).collect())
}

/// Returns a copy of the disk after each of the changes that `work` makes, with a power cut at that moment.
fn images(disk: &SimDisk, work: impl FnOnce()) -> Vec<SimDisk> {
    let images = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&images);
    disk.observe(move |image| seen.lock().push(image));
    work();
    let images = std::mem::take(&mut *images.lock());
    images.into_iter().inspect(SimDisk::power_cut).collect()
}

/// I13: whichever byte or sector is damaged, a rewritten log has the vote and every entry after the snapshot.
#[tokio::test]
async fn a_log_is_rewritten_only_if_it_has_lost_nothing() {
    let (disk, _) = member(3).await;
    let (before, segment) = (remembered(&disk, COVERED + 1), Path::new(SEGMENT));
    let content = disk.contents(segment).unwrap();
    let written = content.iter().rposition(|byte| *byte != 0).unwrap();
    let is_rewritten = |damaged: Vec<u8>, what: String| {
        let disk = disk.fork(2);
        disk.set_contents(segment, &damaged);
        let as_found = files(&disk);
        let is_rewritten = rewrite(Path::new(ROOT), &shared(&disk)).unwrap();
        if is_rewritten {
            assert_eq!(remembered(&disk, COVERED + 1), before, "{what}");
        } else {
            assert!(files(&disk) == as_found, "{what}");
        }
        is_rewritten
    };
    let flipped = |place: usize| {
        let mut damaged = content.clone();
        damaged[place] ^= 1;
        is_rewritten(damaged, format!("byte {place}"))
    };
    // Five has no divisor in common with the sizes of headers, so each of their fields is hit in some frame.
    assert!((512..written).step_by(5).filter(|place| flipped(*place)).count() > 50);
    for index in 1..=LAST {
        let place = usize::try_from(place_of(&disk, index)).unwrap();
        assert_eq!(flipped(place), index <= COVERED, "entry {index}");
    }
    assert!(flipped(20), "the header of the segment");
    // The last hundred bytes are what the log wrote last. It cannot tell their loss from a torn write.
    for start in (512..written - 200).step_by(40) {
        let mut damaged = content.clone();
        damaged[start..start + 100].fill(0);
        is_rewritten(damaged, format!("zeros from {start}"));
    }
}

#[tokio::test]
async fn an_interrupted_rewrite_continues() {
    let (disk, _) = member(3).await;
    let before = remembered(&disk, COVERED + 1);
    damage_entry(&disk, 4);
    let images = images(&disk, || {
        assert!(rewrite(Path::new(ROOT), &shared(&disk)).unwrap())
    });
    assert!(images.len() > 5);
    for image in images {
        assert!(rewrite(Path::new(ROOT), &shared(&image)).unwrap());
        assert_eq!(remembered(&image, COVERED + 1), before);
    }
}

#[tokio::test]
async fn a_damaged_identity_or_snapshot_is_replaced_by_what_other_files_have() {
    let (disk, identity) = member(3).await;
    let before = remembered(&disk, 0);
    assert!(disk.flip(Path::new(IDENTITY), 25, 4));
    assert!(rewrite(Path::new(ROOT), &shared(&disk)).unwrap());
    assert_eq!(open(&disk).identity().current(), identity);

    let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "snap");
    assert!(disk.flip(&disk.paths().into_iter().find(is_snapshot).unwrap(), 30, 1));
    assert!(rewrite(Path::new(ROOT), &shared(&disk)).unwrap());
    assert!(!disk.paths().iter().any(is_snapshot));
    assert_eq!(remembered(&disk, 0), before);
}

/// A disk that cannot read some bytes of the first segment.
#[derive(Debug)]
struct Bad<T>(T, Range<u64>);

impl Disk for Bad<SimDisk> {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let bad = if path == Path::new(SEGMENT) {
            self.1.clone()
        } else {
            0..0
        };
        Ok(Box::new(Bad(self.0.open(path, mode)?, bad)))
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.0.lock(path)
    }
}

impl DiskFile for Bad<Box<dyn DiskFile>> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset < self.1.end && self.1.start < offset + buffer.len() as u64 {
            return Err(crate::os::codes::UNREADABLE.error());
        }
        self.0.read_at(buffer, offset)
    }
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
}

/// I13: a block that cannot be read must not look like the end of the log.
#[tokio::test]
async fn an_unreadable_block_is_harmless_only_where_the_log_has_no_data() {
    let (disk, _) = member(3).await;
    let before = remembered(&disk, COVERED + 1);
    let with_entries: Arc<dyn Disk> = Arc::new(Bad(disk.fork(2), 0..4_096));
    assert!(!rewrite(Path::new(ROOT), &with_entries).unwrap());
    set_aside_with(SETTINGS, Path::new(ROOT), &with_entries, &OsEntropy).unwrap();

    let unused: Arc<dyn Disk> = Arc::new(Bad(disk.clone(), 8_192..12_288));
    assert!(rewrite(Path::new(ROOT), &unused).unwrap());
    assert_eq!(disk.contents(Path::new(SEGMENT)), None);
    assert_eq!(remembered(&disk, COVERED + 1), before);
}

/// I14. The repair is interrupted after each of its steps.
#[tokio::test]
async fn the_new_node_may_join_only_the_cluster_of_the_old_one() {
    let (disk, old) = member(3).await;
    damage_entry(&disk, 7);
    let log = disk.contents(Path::new(SEGMENT));
    let repair = |disk: &SimDisk| set_aside(Path::new(ROOT), &shared(disk), &OsEntropy).unwrap();
    for image in images(&disk, || drop(repair(&disk))) {
        let saved = repair(&image);
        assert_eq!(image.contents(&saved.join("log/0000000000000001.wal")), log);
        let directory = open(&image);
        let (new, stored) = (directory.identity().current(), directory.stored());
        assert_eq!((new.node_id, new.cluster_id), (old.node_id, None));
        assert_eq!(
            (generation::of(new.store_id), stored.returns_to),
            (1, Some(CLUSTER))
        );
        assert_eq!(stored.rejoin_state.unwrap().addresses, ["node-2:1", "node-3:1"]);
        assert_eq!(image.contents(Path::new(SEGMENT)), None);
        assert!(matches!(
            directory.join_cluster(CLUSTER + 1),
            Err(StorageError::OtherCluster { .. })
        ));
    }
}

#[tokio::test]
async fn each_repair_replaces_the_data_of_the_one_before() {
    let (disk, _) = member(3).await;
    let mut counts = Vec::new();
    for number in 1..=3 {
        damage_entry(&disk, 7);
        let log = disk.contents(Path::new(SEGMENT));
        let saved = set_aside(Path::new(ROOT), &shared(&disk), &OsEntropy).unwrap();
        // Damage before the node has received anything does not cost the data that was set aside.
        assert!(disk.flip(Path::new(IDENTITY), 25, 4));
        set_aside(Path::new(ROOT), &shared(&disk), &OsEntropy).unwrap();
        assert_eq!(disk.contents(&saved.join("log/0000000000000001.wal")), log);
        assert_eq!(generation::of(fill(&disk, 3).await.store_id), number);
        counts.push(disk.paths().len());
    }
    assert_eq!(counts, [counts[0]; 3]);
}

#[tokio::test]
async fn the_configured_id_outlives_the_identity_and_the_snapshot() {
    let (disk, _) = member(3).await;
    for path in disk.paths().iter().filter(|path| !path.starts_with("/data/log")) {
        disk.lose(path);
    }
    set_aside_with(SETTINGS, Path::new(ROOT), &shared(&disk), &OsEntropy).unwrap();
    assert_eq!(open(&disk).stored().returns_to, Some(ANY_CLUSTER));
}

#[tokio::test]
async fn data_stays_in_place_unless_the_other_voters_are_a_majority() {
    for voters in [1, 2] {
        let (disk, _) = member(voters).await;
        damage_entry(&disk, 7);
        let before = files(&disk);
        let refused = set_aside(Path::new(ROOT), &shared(&disk), &OsEntropy).unwrap_err();
        assert!(matches!(refused, RepairError::OnlyCopy { .. }), "{refused}");
        assert!(files(&disk) == before);
    }
}

#[test]
fn data_without_a_cluster_and_data_in_use_stay_in_place() {
    let disk = SimDisk::new(1);
    let repair = || set_aside(Path::new(ROOT), &shared(&disk), &OsEntropy).unwrap_err();
    let directory = open(&disk);
    assert!(matches!(
        repair(),
        RepairError::Storage(StorageError::Locked { .. })
    ));
    drop(directory);
    assert!(matches!(repair(), RepairError::NoMember { .. }));
}
