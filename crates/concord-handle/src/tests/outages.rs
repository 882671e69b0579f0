//! Tests of a member without its cluster, and of tokens whose state that member cannot know.

use std::path::Path;
use std::time::Duration;

use futures::FutureExt as _;

use super::link::PATIENCE;
use crate::limits::READY_POLL_INTERVAL;
use crate::mirror::Status;
use crate::setup::Setup;
use crate::testing::Cluster;
use crate::{Concord, Config, ErrorKind, PeerConfig, Secret};

const SHORT: Duration = Duration::from_millis(100);

fn member(directory: &Path, join: Option<String>) -> Setup {
    let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process"));
    let peers = match join {
        Some(address) => peers.join(address),
        None => peers,
    };
    let config = Config::at(directory).peers(peers).request_timeout(PATIENCE);
    Setup::Embedded(Box::new(config))
}

fn has_two_voters(db: &Concord) -> bool {
    let status = db.status().unwrap();
    status.voters().count() == 2 && !status.changing_members
}

#[tokio::test]
async fn only_a_member_with_data_starts_without_a_quorum() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = member(directories[0].path(), None).start().await.unwrap();
    first.table::<bool>("flag:").put("dark", &true).await.unwrap();

    let setup = member(directories[1].path(), first.peer_address());
    let second = setup.clone().eventual().await.unwrap();
    assert!(
        second
            .exists("flag:dark")
            .eventual()
            .timeout(Duration::ZERO)
            .await
            .unwrap()
            .data
    );
    while !has_two_voters(&first) || !has_two_voters(&second) {
        // tidy-allow(sleep): the node gives no other sign
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
    second.shutdown().await.unwrap();
    first.shutdown().await.unwrap();

    let db = setup.eventual().await.unwrap();
    let flags = db.table::<bool>("flag:").mirror().eventual().await.unwrap();
    assert!(flags.get("dark").unwrap().is_some());
    assert!(matches!(flags.status(), Status::Stale(_)));
    assert!(db.readiness().reason().is_some());
    let refused = db.get("flag:dark").timeout(SHORT).await.unwrap_err();
    assert!(db.is_outage(&refused), "{refused}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_cut_off_node_gives_no_final_refusal_to_a_new_token_or_role() {
    let cluster = Cluster::start_with(3, |config| config.request_timeout(PATIENCE))
        .await
        .unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let admin = cluster.node(leader);
    admin.create_token().role("admin").await.unwrap();
    let old = admin.create_token().name("old").role("none").await.unwrap();
    cluster.node(follower).get("k").await.unwrap();

    cluster.partition(&[follower]);
    let new = admin.create_token().role("editor").await.unwrap();
    admin.grant_role("old", "editor").await.unwrap();
    let handles = [old, new].map(|token| cluster.node(follower).as_principal(token.secret.expose()));
    let [old, new] = &handles;
    for error in [
        old.put("k", "v").timeout(SHORT).await.unwrap_err(),
        new.put("k", "v").timeout(SHORT).await.unwrap_err(),
        new.get("k").eventual().timeout(SHORT).await.unwrap_err(),
    ] {
        assert!(new.is_outage(&error), "{error}");
        assert!(error.message().contains("cannot ask the leader"), "{error}");
    }
    let read = old.get("k").eventual().timeout(SHORT).await.unwrap_err();
    assert_eq!(read.kind(), ErrorKind::Forbidden);

    cluster.heal();
    for db in &handles {
        db.put("k", "v").await.unwrap();
    }
    let unknown = cluster.node(follower).as_principal("unknown");
    assert_eq!(
        unknown.put("k", "v").await.unwrap_err().kind(),
        ErrorKind::Unauthorized
    );
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_watch_ends_when_the_clock_of_the_cluster_passes_its_token() {
    const TTL: Duration = Duration::from_secs(3_600);
    let cluster = Cluster::start_with(1, |config| config.request_timeout(PATIENCE))
        .await
        .unwrap();
    let db = cluster.node(0);
    db.create_token().role("admin").await.unwrap();
    let token = db.create_token().role("viewer").ttl(TTL).await.unwrap();
    let viewer = db.as_principal(token.secret.expose());
    let mut busy = viewer.watch().key("k").await.unwrap();
    let mut idle = viewer.watch().key("other").await.unwrap();
    assert!(busy.next().now_or_never().is_none());
    let idle = tokio::spawn(async move { idle.next().await });

    cluster.advance(TTL / 2).await.unwrap();
    db.put("k", "visible").await.unwrap();
    busy.next().await.unwrap().unwrap();
    assert!(!idle.is_finished());

    cluster.advance(TTL).await.unwrap();
    db.put("k", "secret").await.unwrap();
    for ended in [busy.next().await, idle.await.unwrap()] {
        assert_eq!(ended.unwrap().unwrap_err().kind(), ErrorKind::Unauthorized);
    }
    cluster.stop().await.unwrap();
}
