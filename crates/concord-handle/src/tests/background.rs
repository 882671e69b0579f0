//! Tests of background work through a shutdown, an outage and the end of a runtime.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::mirror::Status;
use crate::testing::Cluster;
use crate::{Concord, Config, Error};

const LONG: Duration = Duration::from_secs(600);

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[tokio::test]
async fn only_a_token_with_admin_stops_the_node_or_its_guards() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let guard = db.lock("l").ttl(LONG).acquire().await.unwrap();
    db.tenants().create("acme").await.unwrap();
    for role in ["tenant_acme", "editor"] {
        let token = db.create_token().role(role).await.unwrap();
        let refused = db
            .as_principal(token.secret.expose())
            .shutdown()
            .await
            .unwrap_err();
        assert_eq!(refused.code(), "forbidden");
        assert!(refused.message().contains("admin"), "{refused}");
    }
    let unknown = db.as_principal("no token").shutdown().await;
    assert_eq!(unknown.unwrap_err().code(), "unauthorized");
    assert!(guard.is_held());
    db.put("k", 1).await.unwrap();

    let token = db.create_token().role("admin").await.unwrap();
    db.as_principal(token.secret.expose()).shutdown().await.unwrap();
    assert_eq!(db.put("k", 2).await.unwrap_err().code(), "shutting_down");
}

#[tokio::test]
async fn a_shutdown_revokes_the_leases_of_recipes_and_no_others() {
    let config = Config::temporary();
    let db = Concord::open(config.clone()).await.unwrap();
    let lock = db.lock("l").ttl(LONG);
    let guard = lock.acquire().await.unwrap();
    let registration = db.registry().ttl(LONG).register("web", "one", "").await.unwrap();
    let kept = db.lease(LONG).await.unwrap();
    let token = db.create_token().role("admin").await.unwrap();
    let dropped = db
        .as_principal(token.secret.expose())
        .lock("m")
        .ttl(LONG)
        .acquire()
        .await
        .unwrap();
    let stop = async {
        while lock.line().await.unwrap().len() < 2 {
            tokio::task::yield_now().await;
        }
        drop(dropped);
        db.shutdown().await.unwrap();
    };
    // Otherwise the thread of the node can apply the revocation before this task runs again.
    let working = db.delay_release();
    let loss = async {
        guard.lost().await;
        assert!(!guard.is_held());
        assert!(
            db.own_key(guard.key().as_bytes()).0.is_some(),
            "the loss comes first"
        );
        drop(working);
    };
    let (waited, (), ()) = tokio::join!(lock.acquire(), stop, loss);
    assert_eq!(waited.unwrap_err().code(), "shutting_down");
    assert_eq!(
        registration.update("x").await.unwrap_err().code(),
        "shutting_down"
    );

    let db = Concord::open(config).await.unwrap();
    assert!(
        db.leases()
            .await
            .unwrap()
            .iter()
            .map(|(lease, _)| lease.id)
            .eq([kept.id()])
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_shutdown_completes_although_it_cancels_the_leader_that_calls_it() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let ended = db.election("e").run("me", async |_| db.shutdown().await).await;
    assert_eq!(ended.unwrap_err().code(), "shutting_down");
    while !db.is_stopped() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_error_of_an_outage_starts_a_new_term() {
    let cluster = Cluster::start(1).await.unwrap();
    let (db, terms) = (cluster.node(0), AtomicU32::new(0));
    let ended = db.election("e").ttl(LONG).run("me", async |_| {
        if terms.fetch_add(1, Ordering::Relaxed) == 0 {
            cluster.stall_disk(0);
            let failed = db.put("k", 1).timeout(Duration::from_millis(20)).await;
            // The outage is over before `run` can ask the cluster.
            cluster.release_disk(0);
            failed?;
        }
        Ok::<_, Box<dyn std::error::Error>>(terms.load(Ordering::Relaxed))
    });
    assert_eq!(ended.await.unwrap(), 2);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_registration_returns_the_error_that_has_ended_it() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.create_token().role("admin").await.unwrap();
    let token = db.create_token().name("web").role("admin").await.unwrap();
    let registry = db.as_principal(token.secret.expose()).registry().ttl(LONG);
    let registration = registry.register("web", "one", "").await.unwrap();
    registration.check().unwrap();
    db.revoke_token("web").await.unwrap();
    registration.ended().await;
    assert_eq!(registration.check().unwrap_err().code(), "unauthorized");
    db.shutdown().await.unwrap();
}

#[test]
fn a_node_whose_runtime_is_gone_serves_nothing() {
    let opened = runtime().block_on(async {
        let db = Concord::open(Config::temporary()).await.unwrap();
        db.put("k", 1).await?;
        Ok::<_, Error>((db.watch().await?, db.mirror::<u32>("").await?, db))
    });
    let (mut watcher, mirror, db) = opened.unwrap();
    assert!(db.readiness().reason().unwrap().contains("runtime"));
    assert!(matches!(mirror.status(), Status::Ended(_)) && mirror.get("k").is_err());
    runtime().block_on(async {
        assert_eq!(db.get("k").await.unwrap_err().code(), "shutting_down");
        assert_eq!(db.put("k", 2).await.unwrap_err().code(), "shutting_down");
        assert_eq!(watcher.next().await.unwrap().unwrap_err().code(), "shutting_down");
        db.shutdown().await.unwrap();
    });
}

#[test]
fn a_node_on_its_own_thread_outlasts_the_runtime_of_its_program() {
    let (db, _first) = runtime().block_on(async {
        let db = Concord::open(Config::temporary().own_thread()).await.unwrap();
        (db.clone(), db.watch().await.unwrap())
    });
    runtime().block_on(async {
        let mut watcher = db.watch().await.unwrap();
        let written = db.put("k", 1).ttl(Duration::from_millis(20)).await.unwrap();
        // The key expires while this runtime is blocked.
        while db.revision() == written.revision {
            std::thread::yield_now();
        }
        assert!(db.get("k").await.unwrap().is_none());
        assert_eq!(watcher.next().await.unwrap().unwrap().revision, written.revision);
        assert_eq!(db.readiness().reason(), None);
        db.shutdown().await.unwrap();
    });
}
