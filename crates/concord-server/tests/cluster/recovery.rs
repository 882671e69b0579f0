//! `concord cluster recover` with real processes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Output;

use concord_remote::http::Request;

use crate::cluster::alone;
use crate::process::{Cluster, Node, eventually, ready, run, status, succeeded};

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

/// Repeats `cluster recover` until it shows a plan.
async fn plan_of(node: &Node) -> String {
    let plan =
        async || Some(text(&run(node, &["cluster", "recover"]))).filter(|plan| plan.contains("add --yes"));
    eventually("a plan", plan).await
}

async fn put(node: &Node, key: &str) {
    eventually(key, async || succeeded(run(node, &["put", key, "kept"])).ok()).await;
}

/// Returns three voters with one archive, of which the third is stopped, and the folder of the backups.
async fn with_archive() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::of(3);
    let folder = cluster.node(1).root.join("backups");
    for node in &cluster.nodes {
        node.settings(&format!("[backup]\ndir = {folder:?}\ncontinuous = true\n"));
    }
    cluster.start_all();
    cluster.ready().await;
    put(cluster.node(3), "first").await;
    await_archive(cluster.node(3)).await;
    cluster.node(3).kill();
    (cluster, folder)
}

/// Waits until the archive has the revision of a node.
async fn await_archive(node: &Node) {
    let has_it = async || {
        let revision = status(&node.client()).await.ok()?["revision"].to_string();
        let request = Request::get("/api/v1/archived").query("revision", Some(revision));
        node.client().send(&request).await.ok()
    };
    eventually("the archive", has_it).await;
}

/// Leaves only the third node, which has been away.
fn lose_the_others(cluster: &mut Cluster) {
    cluster.node(1).kill();
    cluster.node(2).kill();
    cluster.node(3).start();
}

#[tokio::test]
async fn a_recovery_gives_up_writes_of_the_archive_only_with_its_own_option() {
    let _alone = alone().await;
    let (mut cluster, _) = with_archive().await;
    put(cluster.node(1), "confirmed").await;
    await_archive(cluster.node(1)).await;
    lose_the_others(&mut cluster);
    let node = &*cluster.node(3);
    let plan = plan_of(node).await;
    assert!(plan.contains("has writes that node 3 lacks"), "{plan}");
    assert!(plan.trim_end().ends_with("add --yes --survivor 3"), "{plan}");
    let refusal = text(&run(node, &["cluster", "recover", "--yes", "--survivor", "3"]));
    assert!(refusal.contains("Nothing was changed"), "{refusal}");

    // The command in the refusal keeps the write.
    let restored = node.root.join("restored");
    let command = refusal
        .split('`')
        .nth(1)
        .unwrap()
        .replace("DIR", restored.to_str().unwrap());
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    succeeded(run(node, &words)).unwrap();
    let db = concord_kv::Concord::open(concord_kv::Config::at(restored))
        .await
        .unwrap();
    assert!(db.exists("confirmed").await.unwrap().data);
    db.shutdown().await.unwrap();

    let done = succeeded(run(node, &["cluster", "recover", "--yes", "--discard-newer"])).unwrap();
    assert!(
        done.contains("The recovered cluster does not have them"),
        "{done}"
    );
    succeeded(run(node, &["get", "first"])).unwrap();
    assert!(!run(node, &["get", "confirmed"]).status.success());
}

#[tokio::test]
async fn neither_entries_of_nodes_nor_a_missing_archive_prevent_a_recovery() {
    let _alone = alone().await;
    let (mut cluster, folder) = with_archive().await;
    let files = || {
        std::fs::read_dir(&folder)
            .unwrap()
            .flat_map(|entry| std::fs::read_dir(entry.unwrap().path()))
    };
    let parts = || BTreeSet::from_iter(files().flatten().map(|entry| entry.unwrap().file_name()));
    let before = parts();
    let compact = async || succeeded(run(cluster.node(1), &["cluster", "compact", "2"])).ok();
    eventually("a compaction", compact).await;
    eventually("a further part", async || (parts() != before).then_some(())).await;
    lose_the_others(&mut cluster);
    let node = &*cluster.node(3);
    let plan = plan_of(node).await;
    assert!(!plan.contains("warning"), "{plan}");

    std::fs::rename(&folder, folder.with_extension("away")).unwrap();
    let done = succeeded(run(node, &["cluster", "recover", "--yes"])).unwrap();
    assert!(
        done.contains("warning: cannot compare with the archive"),
        "{done}"
    );
}

#[tokio::test]
async fn a_recovery_names_a_read_replica_with_newer_writes() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(3).await;
    let replica = cluster.add_joining(4);
    replica.settings("[peers]\nreplica = true\n");
    replica.start();
    ready(replica).await;
    // Node 3 must know the replica, and its address.
    put(cluster.node(3), "first").await;
    cluster.node(3).kill();
    put(cluster.node(4), "late").await;
    lose_the_others(&mut cluster);
    plan_of(cluster.node(3)).await;
    let refusal = text(&run(
        cluster.node(3),
        &["cluster", "recover", "--yes", "--survivor", "3"],
    ));
    assert!(
        refusal.contains("the read replica 4") && refusal.contains("`concord recover --data-dir"),
        "{refusal}"
    );
}
