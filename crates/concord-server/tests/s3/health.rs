//! The number of requests that the trials of `health` send to a bucket. `docs/reference/health-checks.md` has their intervals.

use concord_kv::cluster::HealthLevel;
use concord_kv::{Concord, Config};

use crate::process::{PATIENCE, eventually, retry};
use crate::s3::server::Server;
use crate::s3::{URL, bucket, keys};

/// Asserts the number of requests in one check of a node that has a backup.
async fn a_check_needs(requests: usize, has_archive: bool, has_record: bool) {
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
        let is_of_bucket = |check: &str| ["backups", "archive", "epoch"].contains(&check);
        findings.all(|found| !is_of_bucket(&found.check) || found.level == HealthLevel::Ok)
    };
    eventually("the archive is proven", async || is_ok().await.then_some(())).await;
    // The archive sends its own requests meanwhile, so only some checks are alone. This server has pages of two names.
    retry(&format!("a check needs {requests} requests"), async || {
        server.state().asked.clear();
        let has_passed = is_ok().await;
        let state = server.state();
        let first_pages = state
            .asked
            .iter()
            .filter(|line| !line.contains("continuation-token"));
        match first_pages.count() {
            count if has_passed && count == requests => Ok(()),
            count => Err(format!("{count} requests, passed: {has_passed}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_trial_of_a_bucket_needs_few_requests() {
    tokio::join!(
        a_check_needs(4, false, false),
        a_check_needs(7, true, false),
        a_check_needs(10, true, true),
    );
}
