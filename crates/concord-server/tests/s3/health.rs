//! The number of requests that the trials of `health` send to a bucket. `docs/reference/health-checks.md` has their intervals.

use concord_kv::cluster::HealthLevel;
use concord_kv::{Concord, Config};

use crate::process::{PATIENCE, eventually};
use crate::s3::server::Server;
use crate::s3::{URL, bucket, keys};

/// Returns the requests of one check of a node that has a backup.
async fn requests_of_a_check(has_archive: bool, has_record: bool) -> usize {
    let (server, dir) = (Server::start().await, tempfile::tempdir().unwrap());
    let mut config = Config::at(dir.path());
    (config.log.segment_bytes, config.backup.s3) = (1 << 20, Some(bucket(&server, URL, keys())));
    (config.backup.continuous, config.from_archive) = (has_archive, has_record);
    let db = Concord::open(config).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    db.put("k", "v").await.unwrap();
    db.backups().create().await.unwrap();
    let is_ok = async || {
        let mut findings = db.health().await.unwrap().findings.into_iter();
        let is_of_bucket = |check| ["backups", "archive", "epoch"].contains(&check);
        findings.all(|found| !is_of_bucket(found.check) || found.level == HealthLevel::Ok)
    };
    eventually("the archive is proven", async || is_ok().await.then_some(())).await;
    // The archive sends its own requests meanwhile, and this server has pages of two names.
    let mut fewest = usize::MAX;
    for _ in 0..5 {
        server.state().asked.clear();
        assert!(is_ok().await);
        let state = server.state();
        let first_pages = state
            .asked
            .iter()
            .filter(|line| !line.contains("continuation-token"));
        fewest = fewest.min(first_pages.count());
    }
    fewest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_trial_of_a_bucket_needs_few_requests() {
    let counts = tokio::join!(
        requests_of_a_check(false, false),
        requests_of_a_check(true, false),
        requests_of_a_check(true, true),
    );
    assert_eq!(counts, (4, 7, 10));
}
