//! Read replicas, and reads with a bound on staleness, through all interfaces.

use std::time::Duration;

use concord_kv::{Concord, Config, ErrorKind, PeerConfig};
use concord_remote::RemoteConfig;
use serde_json::json;

use crate::api_suite::cluster::{secret, with_http};
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::wire::send;

const BOUND: Duration = Duration::from_millis(50);

fn config(
    directory: &tempfile::TempDir,
    peers: impl FnOnce(PeerConfig) -> PeerConfig,
) -> concord_server::Config {
    let peers = peers(PeerConfig::new("127.0.0.1:0", secret()));
    with_http(Config::at(directory.path()).peers(peers))
}

#[tokio::test]
async fn a_replica_serves_and_says_when_it_may_be_too_stale() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let alone = Concord::open(config(&directories[1], PeerConfig::replica)).await;
    assert!(alone.unwrap_err().to_string().contains("peers.replica"));
    let voter = Concord::open(config(&directories[0], |peers| peers))
        .await
        .unwrap();
    let join = |peers: PeerConfig| peers.join(voter.peer_address().unwrap()).replica();
    let replica = Concord::open(config(&directories[1], join)).await.unwrap();
    replica.wait_until_ready(PATIENCE).await.unwrap();
    let url = format!("http://{}", replica.http_address().unwrap());
    let get = async |target: &str| send(&url, "GET", &format!("/api/v1/{target}"), "", b"").await;

    let mut watcher = replica.watch().await.unwrap();
    replica.put("k", "v").await.unwrap();
    assert_eq!(watcher.next().await.unwrap().unwrap().events.len(), 1);
    let refused = voter.promote(replica.node_id().get()).await.unwrap_err();
    assert!(refused.message().contains("is a read replica"), "{refused}");
    let status = get("status").await.json();
    let members = status["data"]["members"].as_array().unwrap();
    assert_eq!(status["data"]["role"], "replica");
    assert!(
        members
            .iter()
            .all(|member| member["replica"] == json!(member["voter"] == false))
    );

    let remote = Concord::connect_with(RemoteConfig::new([&url])).unwrap();
    let bounded = async |db: &Concord| db.get("k").max_staleness(BOUND).timeout(10 * BOUND).await;
    for db in [&replica, &remote] {
        eventually("the read is fresh enough", async || bounded(db).await.ok()).await;
    }
    assert_eq!(get("kv/k?max_staleness=1h").await.status, 200);
    assert_eq!(get("kv/k?max_staleness=soon").await.status, 400);

    voter.shutdown().await.unwrap();
    for db in [&replica, &remote] {
        let is_stale = |error: &concord_kv::Error| {
            error.kind() == ErrorKind::NotReady && error.message().contains("staler than the bound of 50 ms")
        };
        eventually("the read is refused", async || {
            bounded(db).await.err().filter(is_stale)
        })
        .await;
    }
    let refused = get("kv/k?max_staleness=50ms&timeout=50ms").await;
    assert_eq!((refused.status, refused.code().as_str()), (503, "not_ready"));
    assert_eq!(get("kv/k?max_staleness=1h").await.status, 200);
    replica.shutdown().await.unwrap();
}
