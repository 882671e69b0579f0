//! A cloned machine writes to the archive of the original.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;

use super::*;
use crate::checks::replicas::fingerprint;

/// Returns the newest state of each history that a restore offers.
fn restorable(archive: &Archive) -> Vec<ReadView> {
    let verified = archive.verify().expect("the bucket works");
    assert!(verified.damaged.is_empty(), "{:?}", verified.damaged);
    let histories = archive.histories(&verified.catalog).expect("the bucket works");
    let newest = histories.iter().map(|(_, catalog)| {
        let errors = archive.replay_all::<Store>(catalog).1;
        assert!(
            errors.is_empty() && catalog.gaps().is_empty(),
            "{errors:?} {:?}",
            catalog.gaps()
        );
        Replay::<Store>::to(archive, catalog, Point::End, u64::MAX)
            .expect("it was replayed")
            .view()
    });
    newest.collect()
}

/// Checks that the archive answers a node as its own history does.
async fn check_past(past: &Past, whole: &ReadView, context: &str) {
    for revision in (2..=whole.revision().get()).step_by(3).map(Revision::new) {
        let value = |view: &ReadView| {
            view.get_at(b"k", revision)
                .expect("it is kept")
                .map(|record| record.to_record())
        };
        assert_eq!(
            value(&past.view_at(revision).await.expect(context)),
            value(whole),
            "{context}"
        );
    }
}

async fn run(seed: u64) {
    let (mut random, machine) = (Random::new(seed), Machine::new());
    let (mut db, mut past) = machine.open().await;
    write(&db, "common", 2 + random.index(40), random.millis(200..900)).await;
    sleep(SECOND * 2).await;
    let clone = Machine {
        disk: machine.disk.fork(seed),
        ..machine.clone()
    };
    write(&db, "original", random.index(2) * 3, SECOND).await;
    let (copy, _) = clone.open().await;
    let (own, foreign) = (random.index(3) * 4, random.index(3) * 4);
    tokio::join!(
        write(&db, "original", own, random.millis(0..1_200)),
        write(&copy, "copy", foreign, random.millis(0..1_200)),
    );
    let copied = now(&copy);
    if random.chance(50) {
        copy.shutdown().await.expect("it stops");
    }
    let has = |state: &ReadView| {
        let value = |view: &ReadView| (view.revision(), view.get(b"k").map(|record| record.to_record()));
        restorable(&machine.archive())
            .iter()
            .any(|view| value(view) == value(state))
    };
    if random.chance(50) {
        // It may stop before it has noticed the copy. Without a write of its own, the copy then looks like a restart.
        sleep(SECOND).await;
        let last = now(&db);
        db.shutdown().await.expect("it stops");
        assert!(
            own == 0 || has(&last),
            "seed {seed}: {:#?}",
            machine.bucket.disk.paths()
        );
        (db, past) = machine.open().await;
    }
    let last = write(&db, "original", 3, SECOND).await;
    sleep(SECOND * 100).await;
    let (whole, status, archive) = (now(&db), past.status().await, machine.archive());
    let context = format!("seed {seed}: {status:?} {:#?}", machine.bucket.disk.paths());
    assert_eq!(
        past.proven().map(|(revision, _)| revision),
        Some(last),
        "{context}"
    );
    assert!(
        has(&whole) && (foreign == 0 || has(&copied)) && status.histories <= 4,
        "{context}"
    );
    let catalog = archive
        .catalog()
        .expect("the bucket works")
        .of_history(status.history);
    let replayed = |point| {
        Replay::<Store>::to(&archive, &catalog, point, u64::MAX)
            .expect(&context)
            .view()
    };
    assert!(
        fingerprint(&replayed(Point::End)) == fingerprint(&whole),
        "{context}"
    );
    check_past(&past, &whole, &context).await;
    drop((db.shutdown().await, copy.shutdown().await));
}

#[tokio::test(start_paused = true)]
async fn a_cloned_writer_neither_spoils_the_archive_nor_passes_for_the_original() {
    let mut failed = Vec::new();
    for seed in 0..crate::tests::setting("CONCORD_SIM_SEEDS").map_or(8, |seeds| (seeds / 5).max(8)) {
        let result = AssertUnwindSafe(Box::pin(run(seed))).catch_unwind().await;
        failed.extend(result.is_err().then_some(seed));
    }
    assert!(failed.is_empty(), "seeds {failed:?}");
}
