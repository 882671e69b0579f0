//! One node with an archive, in simulated time: reads of the past, gaps, lost writes and retention.

mod copies;
mod index;
mod proofs;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_checks::random::Random;
use concord_core::ids::{Revision, Timestamp};
use concord_core::view::{Direction, HistoryRequest, ReadView, Version};
use concord_core::{Key, Store};
use concord_kv::{Concord, Config, ErrorKind};
use concord_node::archive::Past;
use concord_node::surroundings::Surroundings;
use concord_raft::archive::{Archive, Point, Replay};
use concord_raft::backup::BackupRepository;
use concord_raft::log::Host;
use concord_raft::ports::{Clock, Disk};
use concord_raft::sim_disk::SimDisk;
use tokio::time::{Instant, sleep};

use super::DIRECTORY;
use super::bucket::Bucket;
use crate::workload::replica;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

#[derive(Clone, Debug)]
struct Machine {
    disk: SimDisk,
    bucket: Bucket,
    started: Instant,
    backlog_bytes: u64,
    memory_bytes: u64,
    keep: Option<Duration>,
    bytes_max: Option<u64>,
    /// Whether the archive has its default place.
    is_inside: bool,
    /// `None`: the default, with which a node keeps its log only for the archive.
    log_entries_kept: Option<u64>,
}

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        Timestamp::new(1_700_000_000_000 + u64::try_from(self.started.elapsed().as_millis()).expect("short"))
    }

    fn uptime(&self) -> Option<Duration> {
        Some(self.started.elapsed())
    }
}

impl Surroundings for Machine {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.bucket.clone())
    }

    fn archive_backlog_bytes(&self) -> u64 {
        self.backlog_bytes
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(self.clone())
    }

    fn memory_bytes(&self) -> Option<u64> {
        Some(self.memory_bytes)
    }

    fn host(&self) -> Host {
        Host::Task
    }
}

impl Machine {
    fn new() -> Self {
        let bucket = Bucket::failing(1);
        bucket.heal();
        Self {
            disk: SimDisk::new(1),
            bucket,
            started: Instant::now(),
            backlog_bytes: 1 << 30,
            memory_bytes: 1 << 30,
            keep: None,
            bytes_max: None,
            is_inside: false,
            log_entries_kept: Some(5),
        }
    }

    async fn open(&self) -> (Concord, Past) {
        let mut config = Config::at("/data");
        (config.backup.continuous, config.backup.archive_keep) = (true, self.keep);
        config.backup.dir = (!self.is_inside).then(|| DIRECTORY.into());
        config.backup.archive_bytes_max = self.bytes_max;
        // The disk of the archive can fail from the start.
        config.allow_new_cluster = Some(true);
        config.log.segment_bytes = 8 << 10;
        config.snapshot.after_entries = 20;
        if let Some(entries) = self.log_entries_kept {
            config.snapshot.log_entries_kept = entries;
        }
        let node = concord_node::open_with(config, Arc::new(self.clone()))
            .await
            .expect("it starts");
        let past = node.past().expect("the archive is on");
        (node.into(), past)
    }

    fn archive(&self) -> Archive {
        let backups = BackupRepository::directory(Path::new(DIRECTORY), self.backup_disk());
        Archive::all(&backups).expect("the bucket works").remove(0)
    }
}

fn now(db: &Concord) -> ReadView {
    replica(db).published().view.clone()
}

/// Writes `count` values to the key `k`, with a pause after each. Returns the last revision.
async fn write(db: &Concord, text: &str, count: usize, pause: Duration) -> Revision {
    for number in 0..count {
        db.put("k", format!("{text} {number:0200}"))
            .await
            .expect("writes never wait for the archive");
        sleep(pause).await;
    }
    now(db).revision()
}

/// Makes random changes, several in one entry. Returns a view with all of their history.
async fn change(db: &Concord, random: &mut Random) -> ReadView {
    for _ in 0..60 {
        let requests = (0..=random.index(3)).map(|_| {
            let (key, kind, value) = (*random.pick(&KEYS), random.index(5), random.bits().to_string());
            async move {
                match kind {
                    0 => db.delete(key).await.map(drop),
                    1 => db.put(key, value).ttl(SECOND * 2).await.map(drop),
                    _ => db.put(key, value).await.map(drop),
                }
            }
        });
        for answer in futures::future::join_all(requests.collect::<Vec<_>>()).await {
            assert!(answer.is_ok() || answer.is_err_and(|error| error.kind() == ErrorKind::NotFound));
        }
        sleep(random.millis(1..2_500)).await;
    }
    sleep(SECOND * 3).await;
    now(db)
}

async fn all_versions(past: &Past, key: &str, direction: Direction) -> Vec<(Version, Option<Timestamp>)> {
    let mut request = HistoryRequest::new(Key::try_from(key).expect("a key"));
    (request.direction, request.limit) = (direction, 7);
    let mut all = Vec::new();
    loop {
        let page = past
            .versions(&request, Revision::new(u64::MAX))
            .await
            .expect("a page");
        let Some((last, _)) = page.last() else {
            return all;
        };
        assert!(page.len() <= request.limit);
        request.after = Some(last.revision());
        all.extend(page);
    }
}

#[tokio::test(start_paused = true)]
async fn the_archive_answers_like_the_history_that_was_compacted() {
    let machine = Machine {
        // A base every 30 seconds, and none expires.
        keep: Some(SECOND * 110),
        ..Machine::new()
    };
    let (db, past) = machine.open().await;
    let whole = change(&db, &mut Random::new(7)).await;
    db.compact(whole.revision()).await.unwrap();
    assert!(machine.archive().catalog().unwrap().series()[0].bases.len() > 1);
    let records = |view: &ReadView, revision| {
        KEYS.map(|key| {
            view.get_at(key.as_bytes(), revision)
                .unwrap()
                .map(|record| record.to_record())
        })
    };
    let changes = |view: &ReadView, revision: Revision| {
        let changes = view.changes(Revision::new(revision.get() - 1)).unwrap();
        let changes = changes.take_while(|change| change.revision() == revision);
        changes
            .map(|change| (change.to_key(), change.kind()))
            .collect::<Vec<_>>()
    };
    for revision in (2..=whole.revision().get()).map(Revision::new) {
        let view = past.view_at(revision).await.unwrap();
        assert_eq!(view.revision(), revision, "the replay stops within an entry");
        assert_eq!(records(&view, revision), records(&whole, revision));
        assert_eq!(changes(&view, revision), changes(&whole, revision));
    }
    let note =
        |times: &mut BTreeMap<_, _>, view: &ReadView| times.insert(view.revision(), view.now()).is_none();
    let times = past
        .each_revision(Revision::EMPTY, BTreeMap::new(), note)
        .await
        .unwrap();
    assert_eq!(times.len() as u64, whole.revision().get() - 1);
    for at in times.values().step_by(9) {
        let expected = times.iter().rfind(|(_, written)| *written <= at).unwrap().0;
        assert_eq!(past.revision_at(*at).await.unwrap(), *expected);
    }
    for (key, direction) in [("a", Direction::Ascending), ("b", Direction::Descending)] {
        let request = HistoryRequest {
            direction,
            ..HistoryRequest::new(Key::try_from(key).unwrap())
        };
        let expected = whole.history(&request).unwrap().versions.into_iter();
        let expected = expected.map(|version| (version.clone(), Some(times[&version.revision()])));
        assert_eq!(
            all_versions(&past, key, direction).await,
            expected.collect::<Vec<_>>()
        );
    }
    let too_old = past.revision_at(Timestamp::new(1)).await.unwrap_err();
    assert_eq!(too_old.kind(), ErrorKind::Compacted);
    assert!(
        too_old.message().contains("is revision 1 (2023-11-14T22:13:2"),
        "{too_old}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_and_leaves_a_gap_only_if_the_log_cannot_be_kept() {
    for (backlog_bytes, log_entries_kept, gaps) in
        [(1 << 30, Some(5), 0), (1 << 30, None, 0), (16 << 10, None, 1)]
    {
        let machine = Machine {
            backlog_bytes,
            log_entries_kept,
            ..Machine::new()
        };
        let (db, past) = machine.open().await;
        let before = write(&db, "before", 3, SECOND).await;
        sleep(SECOND).await;
        assert_eq!((past.lag(), past.warning()), (Duration::ZERO, None));
        machine.bucket.fail();
        let during = write(&db, "during", 160, SECOND * 2 / 5).await;
        assert!(past.lag() > SECOND * 60);
        let warnings = db.node().unwrap().status().unwrap().warnings.concat();
        assert!(warnings.contains("the archive cannot be written"), "{warnings}");
        machine.bucket.heal();
        let after = write(&db, "after", 3, SECOND * 2).await;
        let status = db.backups().archive().await.unwrap().unwrap();
        assert_eq!(
            (status.lag, status.error, status.gaps.len()),
            (Duration::ZERO, None, gaps)
        );
        assert_eq!((past.gaps(), past.warning().is_some()), (gaps as u64, gaps > 0));
        let within = past.view_at(Revision::new(during.get() - 80)).await;
        let is_named = within.is_err_and(|error| error.message().contains("is in a gap of the archive"));
        assert_eq!(is_named, gaps > 0);
        for revision in [before, after] {
            past.view_at(revision).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_data_directory_that_went_back_begins_another_history() {
    // With 30 writes during an outage, the log is longer than the archive when the node first reads it.
    for unarchived in [0, 30] {
        let machine = Machine::new();
        let (db, _) = machine.open().await;
        write(&db, "common", 2, SECOND).await;
        db.shutdown().await.unwrap();
        let older = Machine {
            disk: machine.disk.fork(2),
            ..machine.clone()
        };
        let (db, past) = machine.open().await;
        let lost = write(&db, "lost", 9, Duration::ZERO).await;
        db.shutdown().await.unwrap();
        assert_eq!(past.gaps(), 0, "a restart alone continues the archive");

        older.bucket.fail();
        let (db, past) = older.open().await;
        write(&db, "new", unarchived, Duration::ZERO).await;
        older.bucket.heal();
        let newest = write(&db, "new", 9, SECOND).await;
        assert!(past.warning().unwrap().contains("older copy"));
        let value = |view: &ReadView| {
            view.get(b"k")
                .unwrap()
                .to_record()
                .unwrap()
                .text()
                .unwrap()
                .to_owned()
        };
        assert!(value(&past.view_at(newest).await.unwrap()).starts_with("new"));
        let reused = past.view_at(lost).await.map(|view| value(&view));
        assert!(!reused.is_ok_and(|value| value.starts_with("lost")));
        // The shutdown has archived the last writes of the first history.
        let (archive, point) = (older.archive(), Point::Revision(lost));
        let catalog = archive.catalog().unwrap().of_history(1);
        let replay = Replay::<Store>::to(&archive, &catalog, point, u64::MAX).unwrap();
        assert!(value(&replay.view()).starts_with("lost"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_archive_reaches_back_as_far_as_configured_with_few_files() {
    let machine = Machine {
        keep: Some(SECOND * 80),
        ..Machine::new()
    };
    let (db, past) = machine.open().await;
    let first = write(&db, "old", 1, SECOND).await;
    let last = write(&db, "new", 170, SECOND).await;
    let status = past.status().await;
    let (oldest, at) = status.oldest.unwrap();
    let reach = now(&db).now().since(at).get();
    assert!(
        (80_000..=150_000).contains(&reach) && status.files < 50,
        "{status:?}"
    );
    let error = past.view_at(first).await.unwrap_err();
    assert_eq!(error.compact_revision(), Some(oldest), "{error}");
    past.view_at(oldest).await.unwrap();

    // A lost file is reported, and a new base makes later states safe.
    let (archive, catalog) = (machine.archive(), machine.archive().catalog().unwrap());
    let lost = Revision::new(last.get() - 10);
    let part = catalog.series()[0]
        .parts
        .iter()
        .find(|part| part.end.revision >= lost)
        .unwrap();
    assert!(
        machine
            .bucket
            .disk
            .lose(&archive.location().join(part.to_string()))
    );
    let later = write(&db, "later", 40, SECOND).await;
    assert!(past.warning().unwrap().contains("is missing"));
    assert_eq!(past.view_at(lost).await.unwrap_err().kind(), ErrorKind::Corrupt);
    past.view_at(later).await.unwrap();
}
