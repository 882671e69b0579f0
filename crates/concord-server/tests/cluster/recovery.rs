//! `concord cluster recover` with real processes.

use std::process::Output;

use crate::cluster::alone;
use crate::process::{Cluster, Node, eventually, ready, run, succeeded};

const ROOT: &str = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";

fn start(node: &mut Node) {
    let mut command = node.command();
    command.envs([("CONCORD_AUTH_MODE", "on"), ("CONCORD_ROOT_TOKEN", ROOT)]);
    node.start_as(command);
}

fn as_root(node: &Node, words: &[&str]) -> Output {
    let mut command = crate::process::concord();
    command.env("CONCORD_ENDPOINTS", node.http.to_string());
    command.env("CONCORD_TOKEN", ROOT).args(words).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

#[tokio::test]
async fn an_administrator_recovers_the_cluster_and_the_old_voters_stop_serving() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(3);
    for id in 1..=3 {
        start(cluster.node(id));
    }
    cluster.ready().await;
    succeeded(as_root(cluster.node(3), &["put", "k", "kept"])).unwrap();
    succeeded(as_root(cluster.node(3), &["get", "k"])).unwrap();
    let refusal = text(&as_root(cluster.node(3), &["cluster", "recover", "--yes"]));
    assert!(refusal.contains("needs no recovery"), "{refusal}");

    // The other two voters acknowledge a write that node 3 lacks.
    cluster.node(3).kill();
    eventually("a write without node 3", async || {
        succeeded(as_root(cluster.node(1), &["put", "late", "lost"])).ok()
    })
    .await;
    cluster.node(1).kill();
    cluster.node(2).kill();
    start(cluster.node(3));
    let survivor = &*cluster.node(3);
    let plan = eventually("a plan", async || {
        let plan = as_root(survivor, &["cluster", "recover"]);
        text(&plan).contains("add --yes").then_some(plan)
    })
    .await;
    assert!(!plan.status.success());
    assert!(text(&plan).contains("missing: voter 2"), "{}", text(&plan));
    let health = text(&as_root(survivor, &["health"]));
    assert!(health.contains("concord cluster recover"), "{health}");
    assert!(!health.contains("cluster replace"), "{health}");
    let anonymous = run(survivor, &["cluster", "recover", "--yes"]);
    assert!(text(&anonymous).contains("token"), "{}", text(&anonymous));

    succeeded(as_root(survivor, &["cluster", "recover", "--yes"])).unwrap();
    ready(survivor).await;
    assert!(text(&as_root(survivor, &["get", "k"])).contains("kept"));

    for id in [1, 2] {
        start(cluster.node(id));
    }
    for id in [1, 2] {
        let old = &*cluster.node(id);
        eventually("the old voter has stopped serving", async || {
            old.data_dir().join("replaced").exists().then_some(())
        })
        .await;
        assert!(!as_root(old, &["get", "late"]).status.success());
        assert!(!old.data_dir().join("damaged").exists());
    }
    succeeded(as_root(cluster.node(3), &["put", "k", "new"])).unwrap();
}
