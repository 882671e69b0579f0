//! The cluster record in a bucket.

use std::time::Duration;

use concord_kv::{Concord, Config};

use crate::process::eventually;
use crate::s3::server::{Fault, Server};
use crate::s3::{URL, bucket, keys};

fn config(server: &Server) -> Config {
    let mut config = Config::temporary();
    config.log.segment_bytes = 1 << 20;
    (config.from_archive, config.backup.s3) = (true, Some(bucket(server, URL, keys())));
    config
}

#[tokio::test]
async fn a_store_continues_although_each_answer_to_a_write_of_its_record_is_lost() {
    let server = Server::start().await;
    server.fail(Fault::LoseAnswer(".record"));
    for epoch in 1..=3 {
        let db = Concord::open(config(&server)).await.unwrap();
        db.wait_until_ready(Duration::from_secs(10)).await.unwrap();
        assert_eq!(db.put("k", "v").await.unwrap().revision.get(), 1 + epoch);
        assert_eq!(db.status().unwrap().epoch.unwrap().epoch, epoch);
        db.shutdown().await.unwrap();
    }
    assert!(server.keys().iter().all(|key| !key.contains("probe")));
}

#[tokio::test]
async fn a_server_that_ignores_conditions_is_refused_at_the_start() {
    let server = Server::start().await;
    server.fail(Fault::IgnoreConditions);
    let refusal = Concord::open(config(&server)).await.unwrap_err().to_string();
    assert!(refusal.contains("If-None-Match"), "{refusal}");
    assert_eq!(server.keys(), [""; 0]);
}

#[tokio::test]
async fn a_missing_permission_is_no_empty_place() {
    for denied in ["list-type", "PUT", "DELETE"] {
        let server = Server::start().await;
        server.fail(Fault::Deny(denied));
        let db = Concord::open(config(&server)).await.unwrap();
        let names_it = async || {
            db.readiness()
                .reason()
                .filter(|reason| reason.contains("access denied"))
        };
        eventually("the node says why it waits", names_it).await;
        assert_eq!(db.status().unwrap().cluster_id, None);
        server.fail(None);
        db.wait_until_ready(Duration::from_secs(30)).await.unwrap();
        db.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_server_with_racy_or_without_conditional_writes_is_refused() {
    for fault in [Fault::Race, Fault::Unimplemented("PUT")] {
        let server = Server::start().await;
        server.fail(fault);
        // A slow probe ends after the start has returned.
        let refusal = match Concord::open(config(&server)).await {
            Ok(db) => db.stopped().await.unwrap().to_string(),
            Err(refusal) => refusal.to_string(),
        };
        assert!(refusal.contains("If-None-Match"), "{refusal}");
    }
}

#[tokio::test]
async fn a_start_lists_only_the_recent_versions_of_the_record() {
    let server = Server::start().await;
    let run = async || {
        let db = Concord::open(config(&server)).await.unwrap();
        db.wait_until_ready(Duration::from_secs(30)).await.unwrap();
        db.put("k", "v").await.unwrap();
        db.shutdown().await.unwrap();
    };
    let numbers = || {
        let keys = server.keys().into_iter();
        keys.filter_map(|key| {
            key.strip_suffix(".record")?
                .rsplit('/')
                .next()?
                .parse::<u64>()
                .ok()
        })
        .max()
    };
    while numbers() < Some(20) {
        run().await;
    }
    for (hint, is_right) in [(18, true), (900, false)] {
        let hint = format!("{hint:020}\n").into();
        server
            .state()
            .objects
            .insert("of/us/cluster-record/hint".to_owned(), hint);
        server.state().asked.clear();
        run().await;
        let is_whole = |line: &String| {
            line.contains("list-type") && line.contains("cluster-record") && !line.contains("start-after")
        };
        assert_eq!(server.state().asked.iter().any(is_whole), !is_right);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_wait_for_the_archive_share_its_parts() {
    let server = Server::start().await;
    let db = Concord::open(config(&server)).await.unwrap();
    db.archived(db.put("first", "v").await.unwrap().revision)
        .await
        .unwrap();
    server.state().asked.clear();
    let began = std::time::Instant::now();
    let caller = async |number: u32| {
        for _ in 0..10 {
            let written = db.put(number.to_string(), "v").await.unwrap();
            db.archived(written.revision).await.unwrap();
        }
    };
    futures::future::join_all((0..8).map(caller)).await;
    let is_part = |line: &&String| line.starts_with("PUT") && line.contains(".changes");
    let parts = server.state().asked.iter().filter(is_part).count();
    // Ten for the callers and one for the tick in each second, and a few merged ones.
    assert!(
        parts as u128 <= began.elapsed().as_millis() * 11 / 1_000 + 4,
        "{parts} in {:?}",
        began.elapsed()
    );
    assert!(began.elapsed() >= Duration::from_millis(700));
    db.shutdown().await.unwrap();
}
