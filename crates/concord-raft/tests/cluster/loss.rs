//! Damage that no other member can repair: the list of what is lost, and the recovery of the rest.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::Store;
use concord_core::ids::{LogIndex, Revision, Timestamp};
use concord_raft::offline::{self, Forced, Loss, OfflineError, Survivor};
use concord_raft::os::OsEntropy;
use concord_raft::sim_disk::SimDisk;
use concord_raft::{StartMode, StorageError};

use crate::cluster::harness::Cluster;

const ROOT: &str = "/data";
/// The writes fill more than two segments.
const WRITES: usize = 40;
const VALUE_BYTES: usize = 4_000;
/// The number of revisions that a recovery skips.
const SKIPPED: u64 = 1_000;
const NOW: Timestamp = Timestamp::new(1_700_000_000_000);

/// A stopped node that is a cluster of its own, with the log index and the revision of each of its writes.
struct Alone {
    cluster: Cluster,
    written: Vec<(LogIndex, Revision)>,
}

fn value(write: usize) -> String {
    format!("{:.<VALUE_BYTES$}", format!("value {write}:"))
}

impl Alone {
    /// Takes a snapshot after this number of writes, if given.
    async fn new(snapshot_after: Option<usize>, log_entries_kept: u64) -> Self {
        let mut cluster = Cluster::new(1);
        cluster.nodes[0].config.snapshot.log_entries_kept = log_entries_kept;
        cluster.start(0).await.unwrap();
        cluster.node(0).form(StartMode::Alone).await.unwrap();
        let mut written = Vec::new();
        for write in 0..WRITES {
            if snapshot_after == Some(write) {
                cluster.node(0).snapshot_now().await.unwrap();
            }
            let revision = cluster.put(0, &format!("k{write}"), &value(write)).await;
            written.push((cluster.node(0).published().view.applied(), revision));
        }
        cluster.stop(0).await;
        Self { cluster, written }
    }

    fn disk(&self) -> SimDisk {
        self.cluster.nodes[0].disk.fork(1)
    }

    /// Returns the segment and the offset of a write's value.
    fn place(&self, write: usize) -> (PathBuf, usize) {
        let (disk, text) = (self.disk(), format!("value {write}:"));
        let find = |path: PathBuf| {
            let bytes = disk.contents(&path)?;
            let offset = bytes
                .windows(text.len())
                .position(|part| part == text.as_bytes())?;
            Some((path, offset))
        };
        files(&disk, "wal").into_iter().find_map(find).unwrap()
    }

    fn damage(&self, disk: &SimDisk, write: usize) {
        let (path, offset) = self.place(write);
        assert!(disk.flip(&path, offset as u64, 1));
    }

    /// Returns the entries from one write to another.
    fn entries(&self, first: usize, last: usize) -> std::ops::RangeInclusive<LogIndex> {
        self.written[first].0..=self.written[last].0
    }

    /// Recovers a disk, and checks that a node then has exactly the first writes.
    async fn recover(&mut self, disk: SimDisk, kept: usize) {
        let saved = recover(&disk).unwrap().saved;
        assert!(
            disk.contents(&saved.join("terms")).is_some(),
            "the terms of lost entries must not stay"
        );
        self.check_recovered(disk, kept).await;
    }

    /// Checks that a node with a recovered disk has exactly the first writes.
    async fn check_recovered(&mut self, disk: SimDisk, kept: usize) {
        let cluster = &mut self.cluster;
        cluster.nodes[0].disk = disk;
        cluster.start(0).await.unwrap();
        cluster.node(0).form(StartMode::Alone).await.unwrap();
        for write in 0..WRITES {
            let expected = (write < kept).then(|| value(write));
            assert_eq!(cluster.get(0, &format!("k{write}")).await, expected, "{write}");
        }
        let revision = cluster.put(0, "new", "v").await;
        assert_eq!(revision.get(), self.written[kept - 1].1.get() + SKIPPED + 1);
    }
}

/// Recovers a disk up to its damage, or resumes its recovery.
fn recover(disk: &SimDisk) -> Result<Forced, OfflineError> {
    let root = Path::new(ROOT);
    let recovery = || match Survivor::<Store>::open_up_to_damage(root, Arc::new(disk.clone())) {
        Err(OfflineError::Storage(StorageError::HalfRecovered { .. })) => {
            offline::resume_recovery(root, disk, NOW)
        }
        opened => {
            let (mut survivor, _) = opened?;
            survivor.skip_revisions(SKIPPED);
            survivor.force_new_cluster(NOW, &OsEntropy)
        }
    };
    // The recovery has a runtime of its own.
    std::thread::scope(|scope| scope.spawn(recovery).join().unwrap())
}

fn files(disk: &SimDisk, extension: &str) -> Vec<PathBuf> {
    let mut paths = disk.paths();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths
}

fn loss(disk: &SimDisk) -> Loss {
    let changes = disk.counts().changes;
    let loss = offline::loss::<Store>(Path::new(ROOT), Arc::new(disk.clone())).unwrap();
    assert_eq!(disk.counts().changes, changes);
    loss
}

#[tokio::test(start_paused = true)]
async fn the_loss_names_each_damaged_entry_and_the_last_intact_revision() {
    let mut alone = Alone::new(None, 1_000).await;
    assert!(loss(&alone.disk()).is_empty());
    for write in 1..WRITES {
        let disk = alone.disk();
        alone.damage(&disk, write);
        let loss = loss(&disk);
        assert_eq!(
            loss.intact.unwrap().revision,
            alone.written[write - 1].1,
            "{loss}"
        );
        assert_eq!(loss.unreadable, [alone.entries(write, write)], "{loss}");
        assert_eq!(loss.stranded_requests, (WRITES - 1 - write) as u64, "{loss}");
        assert_eq!(loss.is_end_lost, write == WRITES - 1, "{loss}");
    }
    let disk = alone.disk();
    for write in [7, 8, 30] {
        alone.damage(&disk, write);
    }
    let [(before, revision), (first, _), (second, _), (third, _), (last, _)] =
        [6, 7, 8, 30, WRITES - 1].map(|write| alone.written[write]);
    assert_eq!(
        loss(&disk).to_string(),
        format!(
            "the writes after revision {revision} (entry {before}) are lost; unreadable entries: {first} to {second}, \
             {third}; readable entries that depend on them: 30 up to entry {last}, with 30 requests"
        )
    );
    alone.recover(disk, 7).await;
}

#[tokio::test(start_paused = true)]
async fn lost_sectors_and_segments_are_listed_by_their_entries() {
    let alone = Alone::new(None, 1_000).await;
    let disk = alone.disk();
    // From the middle of one entry to the middle of the second one after it, with the frame headers between them.
    let ((path, from), (_, to)) = (alone.place(3), alone.place(5));
    let mut bytes = disk.contents(&path).unwrap();
    bytes[from..to].fill(0);
    disk.set_contents(&path, &bytes);
    assert_eq!(loss(&disk).unreadable, [alone.entries(3, 5)]);

    let segments = files(&disk, "wal");
    let first_in = |segment| {
        (0..WRITES)
            .find(|write| alone.place(*write).0 == segments[segment])
            .unwrap()
    };
    let disk = alone.disk();
    disk.lose(&segments[1]);
    let middle = loss(&disk);
    assert_eq!(middle.unreadable, [alone.entries(first_in(1), first_in(2) - 1)]);
    assert!(!middle.is_end_lost);

    let disk = alone.disk();
    for segment in &segments[2..] {
        disk.lose(segment);
    }
    let end = loss(&disk);
    assert_eq!(end.intact.unwrap().revision, alone.written[first_in(2) - 1].1);
    assert!(end.is_end_lost && !end.is_empty(), "{end}");
}

/// The snapshot and the log can stand in for each other. The identity and the headers of segments hold no writes.
#[tokio::test(start_paused = true)]
async fn damage_costs_no_write_if_another_file_has_it() {
    let damages: [fn(&Alone, &SimDisk); 4] = [
        |alone, disk| alone.damage(disk, 3),
        |_, disk| assert!(disk.flip(&files(disk, "snap")[0], 300, 1)),
        |_, disk| assert!(disk.flip(&files(disk, "wal")[1], 20, 1)),
        |_, disk| assert!(disk.flip(Path::new("/data/identity"), 25, 1)),
    ];
    for damage in damages {
        let mut alone = Alone::new(Some(10), 1_000).await;
        let disk = alone.disk();
        damage(&alone, &disk);
        assert!(Survivor::<Store>::open(Path::new(ROOT), Arc::new(disk.clone())).is_err());
        assert!(loss(&disk).is_empty(), "{}", loss(&disk));
        alone.recover(disk, WRITES).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_recovered_without_the_snapshot_and_the_first_entries() {
    let alone = Alone::new(Some(WRITES - 2), 0).await;
    let disk = alone.disk();
    assert!(disk.flip(&files(&disk, "snap")[0], 300, 1));
    assert!(
        loss(&disk).to_string().starts_with("all data is lost"),
        "{}",
        loss(&disk)
    );
    let refused = Survivor::<Store>::open_up_to_damage(Path::new(ROOT), Arc::new(disk));
    assert!(
        matches!(refused, Err(OfflineError::NothingIntact { .. })),
        "{refused:?}"
    );
}

/// I13: after a power cut at any step of a recovery, the directory is the old member, the new one, or refused. Another
/// recovery completes it, and the old files are kept.
#[tokio::test(start_paused = true)]
async fn an_interrupted_recovery_can_be_repeated() {
    let mut alone = Alone::new(Some(10), 1_000).await;
    let (root, original) = (Path::new(ROOT), alone.disk());
    let examine = |disk: &SimDisk| offline::examine(root, Arc::new(disk.clone()));
    let old = examine(&original).identity.unwrap();
    let (mut unchanged, mut refused) = (0, 0);
    for changes in 0.. {
        let disk = original.fork(changes);
        disk.stop_after(changes);
        let is_finished = recover(&disk).is_ok();
        disk.power_cut();
        let found = examine(&disk);
        match found.identity {
            Some(identity) if identity == old => unchanged += 1,
            Some(_) => {}
            None => {
                let what = &found.findings[0].what;
                assert!(
                    found
                        .findings
                        .iter()
                        .any(|one| one.what.contains("concord recover")),
                    "{what}"
                );
                refused += 1;
            }
        }
        if found.identity.is_none_or(|identity| identity == old) {
            assert!(!is_finished, "after {changes} changes");
            let saved = recover(&disk).unwrap().saved;
            assert_eq!(saved, root.join(format!("before-{}", NOW.get())));
        }
        let saved = root.join(format!("before-{}", NOW.get()));
        for path in original.paths().iter().filter(|path| !path.ends_with("LOCK")) {
            let kept = saved.join(path.strip_prefix(root).unwrap());
            assert!(
                disk.contents(&kept) == original.contents(path),
                "{changes}: {kept:?}"
            );
        }
        alone.check_recovered(disk, WRITES).await;
        alone.cluster.stop(0).await;
        if is_finished {
            break;
        }
    }
    assert!(unchanged > 10 && refused > 10, "{unchanged}, {refused}");
}
