//! What only a program that embeds a node sees: typed documents, scans to the end, temporary stores.

use concord_kv::error::OpenErrorKind;
use concord_kv::txn::key;
use concord_kv::write::Item;
use concord_kv::{Concord, Config, Doc, ToDoc as _};
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Job {
    state: String,
    tries: u64,
}

#[tokio::test]
async fn a_scan_to_the_end_has_every_record_at_any_revision() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    for hundred in 0..12 {
        let items = (0..100).map(|number| Item::new(format!("session:{hundred:02}:{number:02}"), "a"));
        db.put_many(items).await.unwrap();
    }
    let before = db.revision();
    db.delete("session:00:00").await.unwrap();

    let page = db.scan().prefix("session:").await.unwrap();
    assert_eq!(page.records.len(), 1_000, "awaited, a scan is one page");
    let all = db.scan().prefix("session:").all().await.unwrap();
    assert_eq!((all.records.len(), all.count), (1_199, 1_199));
    assert!(all.cursor.is_none());
    assert!(all.records.is_sorted_by(|one, next| one.key < next.key));

    let earlier = db.scan().prefix("session:").revision(before);
    assert_eq!(earlier.clone().all().await.unwrap().records.len(), 1_200);
    let streamed: Vec<_> = earlier.records().try_collect().await.unwrap();
    assert_eq!(streamed.len(), 1_200);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_type_of_the_program_is_stored_and_read_wherever_there_are_values() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let job = Job {
        state: "queued".to_owned(),
        tries: 1,
    };
    db.put("job:1", Doc(&job)).await.unwrap();
    let steps = db.txn().then(key("job:2").put_doc(&job)).then(key("job:2").get());
    let done = steps.await.unwrap();
    assert_eq!(done.records(1)[0].to_doc::<Job>().unwrap(), job);
    db.put_many([("job:3", Doc(&job))]).await.unwrap();
    for record in db.scan().prefix("job:").all().await.unwrap().records {
        assert_eq!(record.to_doc::<Job>().unwrap(), job, "{}", record.key);
    }
    // A whole number is the document that `increment` counts with.
    db.put("tries", 5).await.unwrap();
    assert_eq!(db.increment("tries", 1).await.unwrap().value, 6);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_temporary_store_leaves_nothing_behind() {
    let config = Config::temporary();
    let directory = config.data_dir.clone();
    let db = Concord::open(config).await.unwrap();
    db.put("k", "v").await.unwrap();
    assert!(directory.join("log").is_dir());
    db.shutdown().await.unwrap();
    drop(db);
    assert!(!directory.exists());
}

/// A program whose `main` ends with this error shows its `Debug`.
#[tokio::test]
async fn the_debug_text_of_a_failed_start_is_a_sentence() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = Concord::open(Config::at(file.path().join("data")))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), OpenErrorKind::StorageFailed);
    let text = format!("{error:?}");
    assert!(text.starts_with(&error.to_string()), "{text}");
    assert!(!text.contains(" { "), "{text}");
}
