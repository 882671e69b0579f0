//! Two histories meet, in processes that all have the same names as their seeds (I28).

mod choice;
mod listed;

use std::path::PathBuf;
use std::process::Output;

use concord_checks::random::Random;

use crate::cluster::alone;
use crate::links::Links;
use crate::process::{Cluster, Node, concord, eventually, ready, retry, run, status, succeeded};

/// Machines with a number. The seeds lead to the first three.
struct Site(Cluster);

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

async fn put(node: &Node, key: &str) {
    retry(key, async || succeeded(run(node, &["put", key, "kept"]))).await;
}

async fn has(node: &Node, key: &str) {
    assert_eq!(
        retry(key, async || succeeded(run(node, &["get", key]))).await,
        "kept\n"
    );
}

/// Repeats a command until its output has a text. Returns that output.
async fn prints(node: &Node, words: &[&str], wanted: &str) -> String {
    let attempt = async || {
        let printed = text(&run(node, words));
        if printed.contains(wanted) {
            Ok(printed)
        } else {
            Err(printed)
        }
    };
    retry(&format!("{words:?} prints {wanted:?}"), attempt).await
}

async fn await_voters(node: &Node, count: u64) {
    let has_them = async || {
        let status = status(&node.client()).await.ok()?;
        let voters = status.pointer("/voters/count")?.as_u64()?;
        (voters == count && status.get("changing_members")? == false).then_some(())
    };
    eventually("the voters", has_them).await;
}

fn has_yielded(node: &Node) -> bool {
    node.data_dir().join("other-cluster").exists()
}

impl Site {
    fn node(&self, id: u64) -> &Node {
        self.0.nodes.iter().find(|node| node.id == id).unwrap()
    }

    fn start(&mut self, ids: &[u64]) {
        self.start_with(ids, &[1, 2, 3], &[]);
    }

    fn start_with(&mut self, ids: &[u64], seeds: &[u64], settings: &[(&str, &str)]) {
        let seed = |id: &u64| format!("localhost:{}", self.node(*id).peer.port());
        let seeds: Vec<String> = seeds.iter().map(seed).collect();
        for id in ids {
            let (node, mut command) = (self.0.node(*id), concord());
            command.args([
                "start",
                "--http",
                &node.http.to_string(),
                "--peer",
                &node.peer.to_string(),
            ]);
            command
                .args(["--seeds", &seeds.join(","), "--data-dir"])
                .arg(node.data_dir());
            command.envs([
                ("CONCORD_CLUSTER_VOTERS", "3"),
                ("CONCORD_PEERS_SECRET", "a secret for tests only"),
                ("CONCORD_LOG_SEGMENT_BYTES", "1MiB"),
            ]);
            command.envs(settings.iter().copied());
            node.start_as(command);
        }
    }

    async fn form(&mut self) {
        self.start(&[1, 2, 3]);
        self.0.ready().await;
        await_voters(self.node(1), 3).await;
    }

    /// Kills the first three nodes, and gives their directories to the machines 4 to 6.
    fn keep_volumes(&mut self) {
        for id in 1..=3 {
            self.0.node(id).kill();
            std::fs::rename(self.node(id).data_dir(), self.node(id + 3).data_dir()).unwrap();
        }
    }
}

#[tokio::test]
async fn a_leftover_member_stops_nothing_and_is_shown_as_what_it_is() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(7));
    site.form().await;
    for key in ["a", "b", "c"] {
        put(site.node(1), key).await;
    }
    site.keep_volumes();
    site.form().await;
    put(site.node(1), "production").await;
    site.start(&[4]);

    let health = prints(site.node(1), &["health"], "3 members, revision 2) of node").await;
    assert!(
        health.contains("serves no client") && health.contains("(formed 20"),
        "{health}"
    );
    let health = prints(site.node(4), &["health"], "has no quorum, and").await;
    assert!(
        health.contains("may be left over") && !health.contains("empty"),
        "{health}"
    );
    prints(
        site.node(4),
        &["cluster", "recover"],
        "warning: another cluster answers, and serves",
    )
    .await;
    site.start(&[7]);
    ready(site.node(7)).await;
    has(site.node(7), "production").await;
    prints(site.node(7), &["cluster", "recover"], "needs no recovery").await;
    site.0.node(4).kill();
    put(site.node(2), "later").await;
    assert!(![1, 2, 3].iter().any(|id| has_yielded(site.node(*id))));
}

#[tokio::test]
async fn former_members_stop_a_restored_cluster_only_with_a_quorum() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(6));
    site.form().await;
    put(site.node(1), "saved").await;
    let file: PathBuf = site.node(1).data_dir().with_extension("backup");
    succeeded(run(
        site.node(1),
        &["backup", "create", "--to", file.to_str().unwrap()],
    ))
    .unwrap();
    site.keep_volumes();
    let (file, directory) = (file.to_str().unwrap(), site.node(1).data_dir().to_str().unwrap());
    succeeded(run(
        site.node(1),
        &["backup", "restore", file, "--data-dir", directory],
    ))
    .unwrap();
    site.form().await;
    put(site.node(1), "since").await;
    site.start(&[4]);
    prints(site.node(1), &["health"], "there are two clusters").await;
    has(site.node(2), "since").await;
    assert!(!has_yielded(site.node(1)) && !has_yielded(site.node(2)));
    // The former members have moved, so one more needs the address of the first to find it.
    site.0.node(3).kill();
    site.0.node(3).wipe();
    std::fs::rename(site.node(6).data_dir(), site.node(3).data_dir()).unwrap();
    site.start(&[3]);
    eventually("both clusters stop", async || {
        (1..=4).all(|id| has_yielded(site.node(id))).then_some(())
    })
    .await;
    choice::keep_own(site.node(2)).await;
    has(site.node(2), "since").await;
}

#[tokio::test]
async fn an_older_empty_cluster_joins_the_one_with_the_data() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(6));
    site.form().await;
    site.keep_volumes();
    site.form().await;
    put(site.node(1), "production").await;
    site.start(&[4, 5, 6]);
    for id in 4..=6 {
        has(site.node(id), "production").await;
    }
    assert!(![1, 2, 3].iter().any(|id| has_yielded(site.node(*id))));
}

#[tokio::test]
async fn a_confirmation_loses_no_more_than_its_plan_has_shown() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(4));
    site.form().await;
    site.start(&[4]);
    ready(site.node(4)).await;
    site.0.node(4).kill();
    put(site.node(3), "late").await;
    has(site.node(3), "late").await;
    (1..=3).for_each(|id| site.0.node(id).kill());
    // A leader without a quorum would still send its entries to the standby. So would one that starts again.
    site.start(&[1, 2]);
    ready(site.node(1)).await;
    site.start(&[3]);
    ready(site.node(3)).await;
    site.0.node(1).kill();
    site.0.node(2).kill();
    site.start(&[4]);
    let voter = status(&site.node(3).client())
        .await
        .unwrap()
        .get("node_id")
        .unwrap()
        .to_string();
    prints(
        site.node(4),
        &["cluster", "recover"],
        &format!("add --yes --survivor {voter}"),
    )
    .await;
    site.0.node(3).kill();
    let plan = text(&run(site.node(4), &["cluster", "recover"]));
    let named = text(&run(
        site.node(4),
        &["cluster", "recover", "--yes", "--survivor", &voter],
    ));
    assert!(named.contains("the plan has changed"), "{named}");
    assert!(
        plan.contains(&format!("warning: node {voter} has a newer log")),
        "{plan}"
    );
    let unnamed = text(&run(site.node(4), &["cluster", "recover", "--yes"]));
    assert!(
        unnamed.contains("has a newer log") && unnamed.contains("Nothing was changed"),
        "{unnamed}"
    );
    site.start(&[3]);
    prints(
        site.node(4),
        &["cluster", "recover", "--yes", "--survivor", &voter],
        "done:",
    )
    .await;
    has(site.node(4), "late").await;
}

/// Returns three nodes whose links can be cut.
async fn linked() -> (Cluster, Links) {
    let peers = [(); 3].map(|()| crate::process::free_address());
    let links = Links::open(&peers, &mut Random::new(1)).await;
    let mut cluster = Cluster::with_seeds(&peers, &links.addresses());
    for (node, address) in cluster.nodes.iter().zip(links.addresses()) {
        node.settings(&format!("[peers]\nadvertise = \"{address}\"\n"));
    }
    cluster.start_all();
    cluster.ready().await;
    put(cluster.node(3), "first").await;
    has(cluster.node(3), "first").await;
    (cluster, links)
}

const AROUND_3: [(u64, u64); 4] = [(1, 3), (2, 3), (3, 1), (3, 2)];

#[tokio::test(flavor = "multi_thread")]
async fn of_two_recoveries_the_earlier_one_serves() {
    let _alone = alone().await;
    let (mut cluster, links) = linked().await;
    cluster.node(2).kill();
    cluster.node(3).kill();
    prints(cluster.node(1), &["cluster", "recover", "--yes"], "done:").await;
    put(cluster.node(1), "later").await;
    links.cut(AROUND_3);
    cluster.node(3).start();
    // The survey of the plan waits for the silent addresses, which takes longer than the unit of the time in an id.
    prints(cluster.node(3), &["cluster", "recover", "--yes"], "done:").await;
    put(cluster.node(3), "other").await;
    links.cut([]);
    eventually("the later recovery yields", async || {
        has_yielded(cluster.node(3)).then_some(())
    })
    .await;
    has(cluster.node(1), "later").await;
    assert!(!has_yielded(cluster.node(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistaken_recovery_names_the_way_back() {
    let _alone = alone().await;
    let (mut cluster, links) = linked().await;
    links.cut(AROUND_3);
    prints(cluster.node(3), &["cluster", "recover", "--yes"], "done:").await;
    put(cluster.node(1), "majority").await;
    links.cut([]);
    for id in [1, 2] {
        prints(
            cluster.node(id),
            &["cluster", "recover"],
            "Run `concord cluster choose`",
        )
        .await;
    }
    choice::keep_own(cluster.node(1)).await;
    has(cluster.node(3), "majority").await;
}

#[tokio::test]
async fn a_running_node_does_not_create_its_moved_directory_again() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(1);
    cluster
        .node(1)
        .settings("[audit]\nenabled = true\n[backup]\ncontinuous = true\n");
    cluster.start_all();
    let node = &*cluster.node(1);
    put(node, "k").await;
    let elsewhere = node.data_dir().with_extension("moved");
    std::fs::rename(node.data_dir(), &elsewhere).unwrap();
    drop(run(node, &["put", "other", "v"]));
    assert!(
        !run(node, &["backup", "create", "--consistency", "eventual"])
            .status
            .success()
    );
    prints(node, &["health"], "Move the files back").await;
    assert!(!node.data_dir().exists());
    std::fs::rename(&elsewhere, node.data_dir()).unwrap();
    put(node, "later").await;
    cluster.node(1).kill();
    cluster.start_all();
    has(cluster.node(1), "k").await;
}
