//! The index of the archive answers like the history that was compacted, and without a replay.

use std::time::Duration;

use concord_checks::random::Random;
use concord_core::ids::Revision;
use concord_core::view::{Direction, HistoryRequest, ReadView, ScanRequest};
use concord_core::{Key, KeyRange};
use concord_kv::Concord;
use concord_node::archive::{Past, Purpose, Scope};
use concord_raft::archive::index::IndexFile;
use concord_raft::ports::{Disk, OpenMode};
use tokio::time::sleep;

use super::{KEYS, Machine, SECOND, now, write};

fn files(machine: &Machine) -> Vec<IndexFile> {
    machine
        .archive()
        .catalog()
        .expect("a listing")
        .index_files()
        .collect()
}

/// Returns a machine whose runs end at 256 KiB.
fn small() -> Machine {
    Machine {
        memory_bytes: 32 << 20,
        ..Machine::new()
    }
}

/// Makes random changes. The first values are so large that a file ends within a revision.
async fn change(db: &Concord, random: &mut Random) {
    for bytes in [140 << 10, 1] {
        let items = ["c", "a", "b"].map(|key| (key, "x".repeat(bytes)));
        db.put_many(items).compress(false).await.expect("puts");
    }
    for _ in 0..50 {
        let key = *random.pick(&KEYS);
        let value = format!("{:016x}", random.bits()).repeat(*random.pick(&[1, 1_500, 2_500]));
        match random.index(7) {
            0 => drop(db.delete(key).await),
            1 => drop(db.delete_many(["d", "a"]).await),
            2 => drop(db.put(key, value).ttl(SECOND).await.expect("a put")),
            3 | 4 => drop(
                db.put_many(["c", "a", "b"].map(|key| (key, value.clone())))
                    .compress(false)
                    .await
                    .expect("puts"),
            ),
            _ => drop(db.put(key, value).compress(false).await.expect("a put")),
        }
        sleep(SECOND / 4 * *random.pick(&[0, 1])).await;
    }
    sleep(SECOND * 3).await;
}

async fn check_states(db: &Concord, past: &Past, whole: &ReadView) {
    let (present, range) = (now(db), KeyRange::between("a", "d"));
    let scan = |view: &ReadView, revision| {
        let request = ScanRequest {
            revision: Some(revision),
            ..ScanRequest::new(range.clone())
        };
        view.scan(&request).expect("a scan").records
    };
    let changes = |view: &ReadView, after, upto| {
        let all = view
            .changes(after)
            .expect("changes")
            .take_while(|it| it.revision() <= upto);
        let facts = all.map(|it| {
            (
                it.to_key(),
                it.kind(),
                [it.previous(), it.record()].map(|it| it.map(|it| it.mod_revision())),
            )
        });
        facts.collect::<Vec<_>>()
    };
    for revision in (2..present.compact_revision().get()).map(Revision::new) {
        let state = async |scope, at| {
            past.state(&present, scope, at, Purpose::Read)
                .await
                .expect("a state")
        };
        let then = state(Scope::Ranges(vec![range.clone()]), revision).await;
        assert!(scan(&then, revision) == scan(whole, revision), "at {revision}");
        assert_eq!(then.time_of(revision), whole.time_of(revision));
        let upto = Revision::new(revision.get() + 4).min(whole.revision());
        let then = state(Scope::Changed(KeyRange::all(), revision), upto).await;
        assert_eq!(changes(&then, revision, upto), changes(whole, revision, upto));
        let found = db.get("d").revision(revision).await.expect("a read");
        assert_eq!(
            found.is_some(),
            whole.get_at(b"d", revision).expect("a read").is_some()
        );
        let time = whole.time_of(revision).expect("a time");
        assert_eq!(db.revision_at(time).await.ok(), whole.revision_at(time).ok());
    }
}

async fn check_lists(db: &Concord, whole: &ReadView) {
    for (key, direction, limit) in [
        ("a", Direction::Ascending, 3),
        ("a", Direction::Descending, 1),
        ("d", Direction::Descending, 4),
    ] {
        let is_ascending = direction == Direction::Ascending;
        let (mut found, mut next) = (
            Vec::new(),
            Some(if is_ascending {
                Revision::EMPTY
            } else {
                whole.revision().next()
            }),
        );
        while let Some(after) = next {
            let history = db.history(key).limit(limit).after(after);
            let page = if is_ascending {
                history.ascending()
            } else {
                history
            }
            .await
            .expect("a page")
            .into_inner();
            next = page.next;
            found.extend(page.versions.into_iter().zip(page.times));
        }
        let request = HistoryRequest {
            direction,
            ..HistoryRequest::new(Key::try_from(key).expect("a key"))
        };
        let expected = whole.history(&request).expect("a page").versions.into_iter();
        assert!(
            expected
                .map(|it| (it.clone(), whole.time_of(it.revision())))
                .eq(found),
            "{request:?}"
        );
    }
    for (prefix, limit) in [("", 1), ("b", 5)] {
        let (mut found, mut next) = (Vec::new(), Some(whole.revision().next()));
        while let Some(before) = next {
            let page = db
                .changes(prefix)
                .before(before)
                .limit(limit)
                .await
                .expect("a page")
                .into_inner();
            next = page.next;
            found.extend(page.revisions);
        }
        let expected = whole.revisions(&KeyRange::prefix(prefix), None, whole.revision(), 1_000);
        assert_eq!(found, expected.expect("a page").revisions);
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_answers_like_the_history_and_is_rebuilt_after_damage_or_loss() {
    let machine = small();
    let (db, past) = machine.open().await;
    change(&db, &mut Random::new(3)).await;
    let whole = now(&db);
    db.compact(Revision::new(whole.revision().get() - 5))
        .await
        .unwrap();
    assert!(
        files(&machine).iter().any(|file| file.to.order > 0),
        "{:?}",
        files(&machine)
    );
    check_states(&db, &past, &whole).await;
    check_lists(&db, &whole).await;
    assert_eq!(past.reads().1, 0);

    let path = |file: &IndexFile| machine.archive().location().join(file.to_string());
    let damaged = machine
        .bucket
        .open(
            &path(&files(&machine).into_iter().min().unwrap()),
            OpenMode::Write,
        )
        .unwrap();
    damaged.write_all_at(b"damage", 30).unwrap();
    check_lists(&db, &whole).await;
    let replays = past.reads().1;
    assert!(replays > 0 && past.gaps() == 0);
    sleep(SECOND * 70).await;
    check_lists(&db, &whole).await;
    assert_eq!(past.reads().1, replays);

    // An archive of an earlier release has no index.
    db.shutdown().await.unwrap();
    assert!(
        files(&machine)
            .iter()
            .all(|file| machine.bucket.disk.lose(&path(file)))
    );
    let (db, past) = machine.open().await;
    sleep(SECOND * 12).await;
    check_states(&db, &past, &whole).await;
    assert_eq!(past.reads().1, 0);
}

#[tokio::test(start_paused = true)]
async fn changes_that_their_own_entry_compacts_are_indexed_and_survive_a_restart() {
    let machine = Machine::new();
    let (db, _) = machine.open().await;
    sleep(SECOND).await;
    let mut settings = db.settings().await.unwrap().into_inner();
    settings.compaction.keep_revisions = Some(1);
    db.configure(settings).await.unwrap();
    let puts = (0..90).map(|number| db.put("k", format!("{number:0600}")).into_future());
    futures::future::try_join_all(puts).await.unwrap();
    db.shutdown().await.unwrap();
    let (db, past) = machine.open().await;
    assert_eq!(db.history("k").limit(100).await.unwrap().versions.len(), 90);
    assert_eq!(past.reads(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn ten_keys_are_undone_in_a_store_that_is_nine_tenths_full() {
    let (db, past) = small().open().await;
    let keys: Vec<_> = (0..10).map(|number| format!("app/{number}")).collect();
    let before = db
        .put_many(keys.iter().map(|key| (key, "needed")))
        .await
        .unwrap()
        .revision;
    let mistake = db.delete_many(&keys).await.unwrap().revision;
    sleep(SECOND * 2).await;
    let limit = now(&db).size().limit_bytes.unwrap();
    assert_eq!(limit >> 20, 6);
    while now(&db).size().data_bytes < limit / 10 * 9 {
        db.put(now(&db).revision().to_string(), vec![0_u8; 200 << 10])
            .compress(false)
            .await
            .unwrap();
    }
    db.compact(now(&db).revision()).await.unwrap();
    // No second store fits beside this.
    let budget = db.service().budget();
    sleep(SECOND * 2).await;
    let _other_work = budget
        .try_reserve("the test", budget.bytes_max() - limit / 3)
        .unwrap();
    assert_eq!(
        db.rollback("app/", before)
            .dry_run()
            .await
            .unwrap()
            .counts
            .total(),
        10
    );
    assert_eq!(db.revert(mistake).await.unwrap().counts.total(), 10);
    assert_eq!((now(&db).contains_key(b"app/9"), past.reads().1), (true, 0));
}

#[tokio::test(start_paused = true)]
async fn a_node_and_its_copy_each_read_their_own_past() {
    let original = Machine::new();
    let (db, _) = original.open().await;
    db.compact(write(&db, "common", 3, SECOND).await).await.unwrap();
    db.shutdown().await.unwrap();
    let copy = Machine {
        disk: original.disk.fork(2),
        ..original.clone()
    };
    let sides = [
        (&original, "original", SECOND),
        (&copy, "copy", SECOND + Duration::from_millis(7)),
    ];
    futures::future::join_all(sides.map(async |(machine, name, pause)| {
        let (db, _) = machine.open().await;
        db.compact(write(&db, name, 20, pause).await).await.unwrap();
        db.shutdown().await.unwrap();
    }))
    .await;
    for (machine, name, _) in sides {
        let (db, past) = machine.open().await;
        for revision in 2..24 {
            let found = db.get("k").revision(Revision::new(revision)).await.unwrap();
            let text = found.as_ref().unwrap().text().unwrap();
            assert!(
                text.starts_with(if revision < 5 { "common" } else { name }),
                "{name} at {revision}: {text}"
            );
        }
        assert_eq!(past.reads().1, 0, "{name}");
        db.shutdown().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_keeps_no_value_longer_than_the_archive() {
    let machine = Machine {
        keep: Some(SECOND * 20),
        ..Machine::new()
    };
    let (db, _) = machine.open().await;
    db.compact(write(&db, "old", 3, SECOND).await).await.unwrap();
    db.shutdown().await.unwrap();
    let (old, (db, _)) = (files(&machine)[0], machine.open().await);
    db.compact(write(&db, "new", 25, SECOND * 4).await).await.unwrap();
    let error = db.get("k").revision(Revision::new(2)).await.unwrap_err();
    assert_eq!(error.kind(), concord_kv::ErrorKind::Compacted);
    db.shutdown().await.unwrap();
    assert!(!files(&machine).contains(&old));
}
