//! Choices between nodes that have lists of seeds and no number of voters, so every member may vote (I28).

use super::choice::{cluster_id, keep_own};
use super::{Site, await_voters, has, prints, put, text};
use crate::cluster::alone;
use crate::process::{Cluster, concord, eventually, ready, retry, run, status, succeeded};

const KEPT: [u64; 3] = [1, 2, 3];
const STRAY: u64 = 4;
/// A file with this name ends a survivor when it has written its successor, and before that serves.
const IN_THE_WAY: &str = "before-recovery";

impl Site {
    fn start_listed(&mut self, id: u64, seeds: &[u64], settings: &[(&str, &str)]) {
        let seeds: Vec<String> = seeds.iter().map(|id| self.node(*id).peer.to_string()).collect();
        let (node, mut command) = (self.0.node(id), concord());
        let (http, peer) = (node.http.to_string(), node.peer.to_string());
        command.args([
            "start",
            "--node-id",
            &id.to_string(),
            "--http",
            &http,
            "--peer",
            &peer,
        ]);
        command
            .args(["--seeds", &seeds.join(","), "--data-dir"])
            .arg(node.data_dir());
        command.envs([
            ("CONCORD_CLUSTER_NAME", "listed"),
            ("CONCORD_PEERS_SECRET", "a secret for tests only"),
            ("CONCORD_LOG_SEGMENT_BYTES", "1MiB"),
        ]);
        command.envs(settings.iter().copied());
        node.start_as(command);
    }

    fn restart_listed(&mut self, id: u64, seeds: &[u64]) {
        self.0.node(id).kill();
        self.start_listed(id, seeds, &[]);
    }

    /// Forms a cluster, and writes this many keys.
    async fn form_listed(&mut self, ids: &[u64], writes: usize) {
        for id in ids {
            self.start_listed(*id, ids, &[]);
        }
        for id in ids {
            ready(self.node(*id)).await;
        }
        for n in 0..writes {
            put(self.node(ids[0]), &format!("{}-{n}", ids[0])).await;
        }
    }

    async fn await_holds(&self, ids: &[u64]) {
        let is_held = |id: &u64| self.node(*id).data_dir().join("held").exists();
        eventually("the hold is recorded", async || {
            ids.iter().all(is_held).then_some(())
        })
        .await;
    }

    /// Returns three nodes that serve, beside one that holds.
    async fn with_stray() -> Self {
        let mut site = Self(Cluster::of(4));
        site.form_listed(&KEPT, 8).await;
        site.form_listed(&[STRAY], 1).await;
        site.restart_listed(STRAY, &KEPT);
        site.await_holds(&[STRAY]).await;
        site
    }

    /// Chooses the three nodes, whose survivor then fails. Returns the command, and that node.
    async fn interrupt_choice(&mut self) -> (Vec<String>, u64) {
        for id in KEPT {
            std::fs::write(self.node(id).data_dir().join(IN_THE_WAY), "").unwrap();
        }
        let kept = cluster_id(self.node(1)).await;
        let shown = prints(self.node(STRAY), &["cluster", "choose"], "3 of 3 answer").await;
        let line = shown
            .lines()
            .find(|line| line.contains(&format!("--keep {kept}")));
        let words = line.unwrap().split_once("concord ").unwrap().1.split(' ');
        let words: Vec<String> = words.map(str::to_owned).collect();
        let (mut command, null) = (concord(), std::process::Stdio::null);
        command
            .env("CONCORD_ENDPOINTS", self.node(STRAY).http.to_string())
            .args(&words);
        let _command = concord_launch::Process::spawn(&mut command, null(), null()).unwrap();
        let has_written = |id: &u64| self.node(*id).data_dir().join("recovering/identity").exists();
        let survivor = eventually("a successor", async || KEPT.into_iter().find(has_written)).await;
        self.0.node(survivor).kill();
        for id in KEPT {
            std::fs::remove_file(self.node(id).data_dir().join(IN_THE_WAY)).unwrap();
        }
        (words, survivor)
    }

    /// Checks that the three nodes have their data and all votes, and that the fourth has joined them.
    async fn check_chosen(&self, survivor: u64) {
        for id in 1..=4 {
            has(self.node(id), "1-7").await;
        }
        await_voters(self.node(STRAY), 3).await;
        assert!(
            KEPT.iter()
                .all(|id| *id == survivor || self.given_up(*id).is_none())
        );
        prints(self.node(1), &["health"], "node 4 (learner) keeps the files").await;
    }
}

#[tokio::test]
async fn an_interrupted_choice_outlasts_restarts_until_its_survivor_returns() {
    let _alone = alone().await;
    let mut site = Site::with_stray().await;
    let (_, survivor) = site.interrupt_choice().await;
    let others: Vec<u64> = (1..=4).filter(|id| *id != survivor).collect();
    for id in &others {
        site.restart_listed(*id, &KEPT);
    }
    for id in others {
        prints(site.node(id), &["put", "k", "v"], "has not finished").await;
        prints(site.node(id), &["health"], "repeat `concord cluster choose`").await;
        assert!(!run(site.node(id), &["health"]).status.success());
    }
    site.start_listed(survivor, &KEPT, &[]);
    site.check_chosen(survivor).await;
}

#[tokio::test]
async fn a_repeated_choice_replaces_the_first_attempt() {
    let _alone = alone().await;
    let mut site = Site::with_stray().await;
    let (words, survivor) = site.interrupt_choice().await;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    prints(site.node(STRAY), &words, "done:").await;
    let chosen = cluster_id(site.node(STRAY)).await;
    site.start_listed(survivor, &KEPT, &[]);
    eventually("the first survivor joins", async || {
        let status = status(&site.node(survivor).client()).await.ok()?;
        (status["cluster_id"] == chosen.as_str()).then_some(())
    })
    .await;
    site.check_chosen(survivor).await;
}

#[tokio::test]
async fn a_node_that_was_given_up_has_no_vote_until_an_operator_promotes_it() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(3));
    site.form_listed(&[1], 5).await;
    site.form_listed(&[2, 3], 1).await;
    site.restart_listed(1, &[1, 2, 3]);
    site.await_holds(&[2, 3]).await;
    let done = keep_own(site.node(1)).await;
    let named = format!("without a vote: node 2 at {}, node 3 at", site.node(2).peer);
    assert!(
        done.contains(&named) && done.contains("`concord cluster remove ID`"),
        "{done}"
    );
    for id in [2, 3] {
        has(site.node(id), "1-4").await;
        site.restart_listed(id, &[1, 2, 3]);
        ready(site.node(id)).await;
    }
    site.0.node(2).kill();
    put(site.node(1), "alone").await;
    retry("the removal", async || {
        succeeded(run(site.node(1), &["cluster", "remove", "2"]))
    })
    .await;
    await_voters(site.node(1), 1).await;

    prints(site.node(1), &["health"], "given-up-").await;
    std::fs::remove_dir_all(site.given_up(3).unwrap()).unwrap();
    retry("the promotion", async || {
        succeeded(run(site.node(1), &["cluster", "promote", "3"]))
    })
    .await;
    let is_ordinary = async || {
        let has_mark = site.node(3).data_dir().join("no-vote").exists();
        (!has_mark && !text(&run(site.node(1), &["health"])).contains("given-up-")).then_some(())
    };
    eventually("nothing is left of the choice", is_ordinary).await;
}

#[tokio::test]
async fn a_temporary_node_ends_a_hold_for_a_cluster_that_is_gone() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(3));
    site.form_listed(&[2], 5).await;
    site.form_listed(&[1], 1).await;
    site.restart_listed(1, &[2]);
    site.await_holds(&[1]).await;
    site.0.node(2).kill();
    site.start_listed(3, &[1], &[("CONCORD_CLUSTER_ALLOW_NEW", "false")]);
    prints(site.node(3), &["cluster", "choose"], "does not answer").await;
    prints(site.node(3), &["cluster", "recover"], "`concord cluster choose`").await;
    let kept = cluster_id(site.node(1)).await;
    prints(
        site.node(3),
        &["cluster", "choose", "--keep", &kept, "--yes"],
        "done:",
    )
    .await;
    has(site.node(1), "1-0").await;
}

#[tokio::test]
async fn a_choice_covers_a_silent_cluster_for_which_only_another_one_holds() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(3));
    for (id, writes) in [(3, 8), (2, 4), (1, 1)] {
        site.form_listed(&[id], writes).await;
    }
    for id in [1, 2] {
        site.restart_listed(id, &[id + 1]);
        site.await_holds(&[id]).await;
    }
    let silent = cluster_id(site.node(3)).await;
    site.0.node(3).kill();
    let done = keep_own(site.node(1)).await;
    assert!(
        done.contains(&format!("no node of cluster {silent} answers")),
        "{done}"
    );
    site.start_listed(3, &[1], &[]);
    has(site.node(3), "1-0").await;
    assert!(site.given_up(3).is_some());
}
