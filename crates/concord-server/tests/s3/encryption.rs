//! What an encrypted bucket reveals, and what a node reads from it.

#![expect(clippy::indexing_slicing, reason = "tests fail by panicking")]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use concord_server::Concord;
use tempfile::TempDir;

use crate::process::eventually;
use crate::s3::URL;
use crate::s3::server::Server;

const PATIENCE: Duration = Duration::from_secs(600);
const KEY: &str = "patients/7f3a9c1e/diagnosis";

/// Returns bytes that do not compress, so that a plain file has them unchanged.
fn value() -> Vec<u8> {
    let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let states = std::iter::successors(Some(1), next);
    states
        .map(|state| state.to_be_bytes()[0])
        .take(300 << 10)
        .collect()
}

/// Fills a bucket, and reads the past from it. Returns the kinds of files that show the value, and those with the key.
async fn revealed(key_file: Option<PathBuf>) -> [BTreeSet<String>; 2] {
    let (server, dir, value) = (Server::start().await, TempDir::new().unwrap(), value());
    let mut config = crate::s3::config(dir.path(), crate::s3::bucket(&server, URL, crate::s3::keys()));
    (config.backup.continuous, config.compression.enabled) = (true, false);
    config.backup.encryption_key_file = key_file;
    let db = Concord::open(config).await.unwrap();
    let past = db.node().unwrap().past().unwrap();
    let first = db.put(KEY, value.clone()).await.unwrap().revision;
    past.wait_for(first).await;
    let backup = db.backups().create().await.unwrap();
    db.put(KEY, "replaced").await.unwrap();
    let mut last = first;
    for number in 0..2_u8 {
        // A removed value of this size fills a file of the index.
        let large = db.put("large", vec![number; 8 << 20]);
        large.timeout(PATIENCE).await.unwrap();
        last = db.delete("large").timeout(PATIENCE).await.unwrap().revision;
    }
    let files = || server.keys().iter().filter(|key| key.ends_with(".index")).count();
    eventually("the index has its files", async || (files() >= 2).then_some(())).await;
    db.compact(last).await.unwrap();
    db.rollback(KEY, first).timeout(PATIENCE).await.unwrap();
    assert!(db.get(KEY).await.unwrap().data.unwrap().bytes() == &value[..]);
    assert_eq!(past.reads(), (1, 0), "the index has answered, without a replay");
    db.backups().verify(&backup.name).await.unwrap();
    db.shutdown().await.unwrap();
    let objects = server.state().objects.clone();
    [&value[150_000..150_032], KEY.as_bytes()].map(|wanted| {
        let has = |bytes: &[u8]| bytes.windows(wanted.len()).any(|found| found == wanted);
        let showing = objects
            .iter()
            .filter(|(name, bytes)| has(bytes) || has(name.as_bytes()));
        showing
            .map(|(name, _)| name.rsplit_once('.').unwrap().1.to_owned())
            .collect()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_of_an_encrypted_bucket_finds_no_key_and_no_value() {
    let [values, keys] = revealed(None).await;
    assert_eq!(Vec::from_iter(values), ["backup", "changes", "index"]);
    assert!(keys.contains("index"), "{keys:?}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{}=\n", "A".repeat(43))).unwrap();
    let found = revealed(Some(file.path().to_owned())).await;
    assert!(found.iter().all(BTreeSet::is_empty), "{found:?}");
}
