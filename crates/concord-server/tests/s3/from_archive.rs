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
