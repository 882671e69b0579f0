//! A node whose settings state its memory. With 128 MiB, its store holds 24 MiB, and 16 MiB fit twice.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::time::Duration;

use concord_kv::backup::RestoreOptions;
use concord_kv::{Concord, Config, ErrorKind};

const MIB: u64 = 1 << 20;

async fn open(memory_mib: u64) -> Concord {
    opened(Config::temporary().memory_bytes(memory_mib * MIB)).await
}

/// Opens a node, and waits for the limit of its store.
async fn opened(config: Config) -> Concord {
    let db = Concord::open(config).await.unwrap();
    until(&db, |size| size.limit_bytes.is_some()).await;
    db
}

async fn until(db: &Concord, holds: impl Fn(concord_core::view::StoreSize) -> bool) {
    let mut views = db.service().node().views();
    while !holds(views.load().view.size()) {
        let changed = tokio::time::timeout(Duration::from_secs(60), views.changed());
        assert!(changed.await.unwrap());
    }
}

async fn put(db: &Concord, number: usize, bytes: usize) -> Result<(), concord_kv::Error> {
    let value = vec![7_u8; bytes];
    db.put(format!("k{number}"), value)
        .compress(false)
        .await
        .map(drop)
}

/// Returns the number of keys.
async fn fill(db: &Concord) -> usize {
    for number in 0.. {
        if let Err(error) = put(db, number, 500_000).await {
            assert!(error.is_store_full(), "{error}");
            return number;
        }
    }
    unreachable!()
}

#[tokio::test]
async fn too_little_stated_memory_is_refused() {
    let refused = Concord::open(Config::temporary().memory_bytes(512))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("limits.memory_bytes"), "{refused}");
}

#[tokio::test]
async fn history_leaves_room_for_a_restore_of_a_small_store() {
    let db = open(128).await;
    for number in 0..60 {
        put(&db, number % 24, 500_000).await.unwrap();
    }
    until(&db, |size| size.data_bytes + size.history_bytes <= 18 * MIB).await;
    let size = db.service().node().published().view.size();
    assert!(size.history_bytes > 2 * MIB, "{size:?}");
    let backup = db.backups().create().await.unwrap();
    let options = RestoreOptions::default();
    db.backups().restore(&backup.name, options).await.unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_full_store_refuses_a_second_copy_and_names_the_way_that_works() {
    let db = open(128).await;
    let keys = fill(&db).await;
    assert_eq!(keys, 41);
    let backup = db.backups().create().await.unwrap();
    let restore = async || {
        db.backups()
            .restore(&backup.name, RestoreOptions::default())
            .await
    };
    let refused = restore().await.unwrap_err();
    assert!(
        refused.is_store_full() && refused.message().contains("--data-dir"),
        "{refused}"
    );
    assert!(db.backups().restore_progress().await.unwrap().is_none());

    // A view that clients outdate while it is read.
    let view = db.service().node().published().view.clone();
    let mut memory = db.service().old_view("the download", &view);
    let mut outcome = Ok(());
    // A key is kept once, however often it changes.
    for _ in 0..30 {
        put(&db, 0, 500_000).await.unwrap();
        memory.settle().await.unwrap();
    }
    for number in 0..keys {
        put(&db, number, 500_000).await.unwrap();
        outcome = memory.settle().await;
        if outcome.is_err() {
            break;
        }
    }
    let refused = outcome.unwrap_err();
    assert!(
        refused.message().contains("while clients write less"),
        "{refused}"
    );
    drop((view, memory));

    db.delete_many((0..keys).map(|number| format!("k{number}")))
        .await
        .unwrap();
    db.compact(db.revision()).await.unwrap();
    until(&db, |size| size.history_bytes < MIB).await;
    restore().await.unwrap();
    assert!(db.get("k40").await.unwrap().is_some());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_largest_write_shrinks_only_beside_a_store_that_does_not_fit_twice() {
    let db = open(192).await;
    put(&db, 0, 3 << 20).await.unwrap();
    let refused = put(&db, 0, 5 << 20).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ValueTooLarge);
    put(&db, 1_000, 3 << 20).await.unwrap();
    fill(&db).await;
    let refused = put(&db, 1_000, 3 << 20).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Overloaded);
    let limit = usize::try_from(refused.number("limit_bytes").unwrap()).unwrap();
    put(&db, 1_000, limit - 100).await.unwrap();
    db.shutdown().await.unwrap();
}
