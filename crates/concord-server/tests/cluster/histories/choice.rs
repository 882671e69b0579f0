//! A cluster holds until an operator chooses, and no step hides or drops its data (I28).

use std::path::Path;

use concord_launch::Signal;
use serde_json::Value;

use super::{Site, await_voters, has, has_yielded, prints, put, text};
use crate::cluster::alone;
use crate::process::{Cluster, Node, eventually, ready, retry, run, run_with_input, status, succeeded};

const FIRST: [u64; 3] = [1, 2, 3];
const SECOND: [u64; 3] = [4, 5, 6];
const ALL: [u64; 6] = [1, 2, 3, 4, 5, 6];

pub(super) async fn cluster_id(node: &Node) -> String {
    let status = retry("a status", async || status(&node.client()).await).await;
    status["cluster_id"].as_str().unwrap().to_owned()
}

/// Chooses the cluster of a node, through that node. Returns the answer.
pub(super) async fn keep_own(node: &Node) -> String {
    let own = cluster_id(node).await;
    prints(node, &["cluster", "choose", "--keep", &own, "--yes"], "done:").await
}

/// Writes a key, and returns its revision.
async fn revision_of_put(node: &Node, words: &[&str]) -> u64 {
    let words = [&["put"], words, &["--output", "json"]].concat();
    let answer = retry("a write", async || succeeded(run(node, &words))).await;
    serde_json::from_str::<Value>(&answer).unwrap()["revision"]
        .as_u64()
        .unwrap()
}

/// Returns the commands in a section of a page for operators, and the number of its steps.
fn manual(page: &str, heading: &str) -> (Vec<String>, usize) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/operations")
        .join(page);
    let page = std::fs::read_to_string(page).unwrap();
    let section = page.split_once(&format!("# {heading}\n")).unwrap().1;
    let section = section.split("\n#").next().unwrap();
    let lines = section.split("```").skip(1).step_by(2).flat_map(str::lines);
    let commands = lines.filter_map(|line| line.trim().trim_start_matches("$ ").strip_prefix("concord "));
    let is_step = |line: &&str| {
        line.split_once(". ")
            .is_some_and(|(number, _)| number.parse::<u8>().is_ok())
    };
    (
        commands
            .map(|command| command.split(" #").next().unwrap().trim().to_owned())
            .collect(),
        section.lines().filter(is_step).count(),
    )
}

/// Runs an example of the manual. `words` has some of its words, each with what stands for it here.
fn run_example(node: &Node, example: &str, words: &[(&str, &str)]) -> std::process::Output {
    let mut all: Vec<&str> = example.split(' ').collect();
    for (written, here) in words {
        all.iter_mut()
            .filter(|word| **word == *written)
            .for_each(|word| *word = here);
    }
    run(node, &all)
}

impl Site {
    async fn form_apart(&mut self, ids: [u64; 3]) {
        self.start_with(&ids, &ids, &[]);
        for id in ids {
            ready(self.node(id)).await;
        }
        await_voters(self.node(ids[0]), 3).await;
    }

    /// Starts the first cluster again with seeds that lead to the second, and waits until these nodes have recorded a hold.
    async fn meet(&mut self, stopped: &[u64]) {
        self.restart(FIRST, &ALL);
        let have_recorded = async || {
            stopped
                .iter()
                .all(|id| self.node(*id).data_dir().join("held").exists())
                .then_some(())
        };
        eventually("the hold is recorded", have_recorded).await;
    }

    fn restart(&mut self, ids: [u64; 3], seeds: &[u64]) {
        ids.iter().for_each(|id| self.0.node(*id).kill());
        self.start_with(&ids, seeds, &[]);
    }

    /// Returns two clusters that have met and stopped. The first has many keys. Also returns the higher revision of the second.
    async fn with_heartbeat_beside_import() -> (Self, u64) {
        let mut site = Self(Cluster::of(6));
        site.form_apart(FIRST).await;
        let records: String = (0..500)
            .map(|n| format!("{{\"key\":\"k{n}\",\"value\":\"kept\"}}\n"))
            .collect();
        succeeded(run_with_input(site.node(1), &["import", "-"], records.as_bytes())).unwrap();
        site.form_apart(SECOND).await;
        let mut issued = 0;
        for _ in 0..8 {
            issued = revision_of_put(site.node(4), &["heartbeat", "kept"]).await;
        }
        site.meet(&ALL).await;
        (site, issued)
    }

    pub(super) fn given_up(&self, id: u64) -> Option<std::path::PathBuf> {
        let entries = std::fs::read_dir(self.node(id).data_dir()).unwrap();
        let mut paths = entries.map(|entry| entry.unwrap().path());
        paths.find(|path| {
            path.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with("given-up-")
        })
    }
}

#[tokio::test]
async fn the_steps_of_the_manual_keep_the_cluster_with_the_lower_revision() {
    let _alone = alone().await;
    let (mut site, issued) = Site::with_heartbeat_beside_import().await;
    // The younger cluster stays stopped after a restart, also while the older one is down.
    FIRST.iter().for_each(|id| site.0.node(*id).kill());
    site.restart(SECOND, &SECOND);
    prints(site.node(5), &["get", "k0"], "until an operator chooses").await;
    site.start_with(&FIRST, &ALL, &[]);
    let both_answer = async || {
        let shown = text(&run(site.node(5), &["cluster", "choose"]));
        (shown.matches("3 of 3 answer").count() == 2 && shown.contains("500")).then_some(())
    };
    eventually("both clusters answer", both_answer).await;
    assert!(!run(site.node(2), &["get", "k0"]).status.success());
    let (wanted, pids) = (cluster_id(site.node(1)).await, ALL.map(|id| site.node(id).pid()));
    for id in [2, 5] {
        let health = prints(site.node(id), &["health"], "3 of 3 answer").await;
        assert!(
            health.contains("500 keys") && health.contains("`concord cluster choose`"),
            "{health}"
        );
        assert!(
            health.contains("last client write") && !health.contains("higher revision"),
            "{health}"
        );
    }
    let (commands, steps) = manual("two-clusters.md", "Choose a cluster");
    let [show, choose, check] = commands.as_slice() else {
        panic!("{commands:?}");
    };
    assert_eq!(steps, 3);
    let node = site.node(5);
    let plan = || {
        let shown = run_example(node, show, &[]);
        assert_eq!(shown.status.code(), Some(2), "{shown:?}");
        let shown = text(&shown);
        let (_, rest) = shown.split_once(&format!("--keep {wanted} --plan ")).unwrap();
        rest.split(' ').next().unwrap().to_owned()
    };
    let confirm =
        |cluster: &str, plan: &str| run_example(node, choose, &[("CLUSTER", cluster), ("PLAN", plan)]);
    let plan = plan();
    assert!(text(&confirm(&"0".repeat(32), &plan)).contains("is unknown"));
    assert!(text(&confirm(&wanted, "00000000")).contains("the plan has changed"));
    for _ in 0..2 {
        assert!(succeeded(confirm(&wanted, &plan)).unwrap().contains("done:"));
    }
    for id in ALL {
        has(site.node(id), "k499").await;
    }
    retry("health", async || succeeded(run_example(node, check, &[]))).await;
    assert!(revision_of_put(node, &["later", "kept"]).await > issued);
    assert!(!run(node, &["get", "heartbeat"]).status.success());
    assert!(
        SECOND
            .iter()
            .all(|id| site.given_up(*id).is_some_and(|kept| kept.join("log").exists()))
    );
    assert_eq!(ALL.map(|id| site.node(id).pid()), pids);
}

#[tokio::test]
async fn a_choice_that_is_killed_is_finished_by_the_same_command() {
    let _alone = alone().await;
    let (mut site, issued) = Site::with_heartbeat_beside_import().await;
    let wanted = cluster_id(site.node(1)).await;
    let words = ["cluster", "choose", "--keep", &wanted, "--yes"];
    let mut command = crate::process::concord();
    command
        .env("CONCORD_ENDPOINTS", site.node(4).http.to_string())
        .args(words);
    let null = std::process::Stdio::null;
    let interrupted = concord_launch::Process::spawn(&mut command, null(), null()).unwrap();
    let has_begun = async || {
        FIRST
            .into_iter()
            .find(|id| site.node(*id).log().contains("recovers its cluster"))
    };
    let survivor = eventually("a node begins the recovery", has_begun).await;
    for id in [survivor, 4] {
        site.0.node(id).kill();
    }
    drop(interrupted);
    site.start_with(&[survivor, 4], &ALL, &[]);
    retry("the survivor answers", async || {
        status(&site.node(survivor).client()).await
    })
    .await;
    prints(site.node(6), &words, "done:").await;
    for id in ALL {
        has(site.node(id), "k499").await;
    }
    assert!(revision_of_put(site.node(4), &["later", "kept"]).await > issued);
}

#[tokio::test]
async fn neither_expiry_nor_a_restart_nor_an_outage_of_the_other_cluster_ends_a_hold() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(7));
    site.form_apart(FIRST).await;
    site.form_apart(SECOND).await;
    let mut issued = 0;
    for n in 0..12 {
        issued = revision_of_put(site.node(1), &[&format!("k{n}"), "kept"]).await;
    }
    put(site.node(4), "second").await;
    let revision = async |node: &Node| status(&node.client()).await.ok()?["revision"].as_u64();
    for n in 0..8 {
        let ttl = format!("{}ms", 8_000 + 300 * n);
        revision_of_put(site.node(4), &[&format!("expiring{n}"), "v", "--ttl", &ttl]).await;
    }
    let has_overtaken = async || revision(site.node(4)).await.filter(|now| *now > issued);
    eventually("expiry raises the revision", has_overtaken).await;
    site.meet(&SECOND).await;

    FIRST.iter().for_each(|id| site.0.node(*id).kill());
    site.restart(SECOND, &SECOND);
    for id in SECOND {
        prints(site.node(id), &["put", "k", "v"], "until an operator chooses").await;
    }
    let (file, restored) = (
        site.node(7).data_dir().with_extension("backup"),
        site.node(7).data_dir().to_owned(),
    );
    let words = [
        ("saved.backup", file.to_str().unwrap()),
        ("./export", restored.to_str().unwrap()),
    ];
    let (backup, export) = (
        manual("outage.md", "Save the data of a node").0,
        manual("outage.md", "Export the data of a node").0,
    );
    for example in [&backup[0], &export[0]] {
        succeeded(run_example(site.node(5), example, &words)).unwrap();
    }
    site.start_with(&[7], &[7], &[]);
    has(site.node(7), "second").await;

    let shown = prints(site.node(4), &["cluster", "choose"], "does not answer").await;
    assert!(shown.contains("may still serve clients"), "{shown}");
    keep_own(site.node(4)).await;
    assert!(revision_of_put(site.node(5), &["later", "kept"]).await > issued);
    site.start_with(&FIRST, &ALL, &[]);
    for id in FIRST {
        has(site.node(id), "later").await;
        assert!(site.given_up(id).is_some());
    }
}

#[tokio::test]
async fn an_abandoned_recovery_stops_for_the_cluster_in_use() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(5));
    let history = [("CONCORD_CLUSTER_KEEP_HISTORY", "5s")];
    site.start_with(&FIRST, &FIRST, &history);
    await_voters(site.node(1), 3).await;
    put(site.node(1), "first").await;
    has(site.node(2), "first").await;
    // Node 3 later joins the recovery of node 2, so it must have no longer log. The next writes need node 2.
    site.0.node(3).kill();
    // Compacted changes are removed only by a later entry.
    for ttl in ["15s", "17s", "26s"] {
        revision_of_put(site.node(1), &[ttl, "v", "--ttl", ttl]).await;
    }
    site.0.node(2).kill();
    prints(site.node(1), &["cluster", "recover", "--yes"], "done:").await;
    // The inherited keys expire, and the history forgets that. Node 5 never sees it.
    let db = concord_kv::Concord::connect([format!("http://{}", site.node(1).http)]).unwrap();
    let has_expired = async || db.exists("26s").await.ok().filter(|found| !found.data);
    eventually("the last key expires", has_expired).await;
    // A kill right after the compaction loses nothing.
    site.0.node(1).kill();
    site.start(&[1]);
    site.start(&[5]);
    has(site.node(5), "first").await;
    prints(site.node(5), &["cluster", "choose"], "none since it began").await;
    site.0.node(5).kill();
    site.0.node(1).kill();
    // The time in an id has a unit of two seconds, and the earlier recovery must have the higher one.
    let ended = std::time::Instant::now();
    eventually("a later time", async || {
        (ended.elapsed().as_secs() >= 2).then_some(())
    })
    .await;
    site.start(&[2]);
    prints(site.node(2), &["cluster", "recover", "--yes"], "done:").await;
    site.start(&[4]);
    put(site.node(4), "later").await;
    site.start(&[1]);
    prints(site.node(1), &["get", "first"], "belongs to another cluster").await;
    site.start(&[3]);
    has(site.node(3), "later").await;
    assert!(!has_yielded(site.node(2)) && !has_yielded(site.node(4)));
}

#[tokio::test]
async fn two_clusters_with_one_list_of_seeds_wait_for_a_choice() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(5).await;
    put(cluster.node(1), "saved").await;
    let directory = cluster.node(1).data_dir().to_owned();
    let file = directory.with_extension("backup");
    let (file, directory) = (file.to_str().unwrap(), directory.to_str().unwrap());
    succeeded(run(cluster.node(1), &["backup", "create", "--to", file])).unwrap();
    (1..=5).for_each(|id| cluster.node(id).kill());
    (1..=2).for_each(|id| cluster.node(id).wipe());
    let restore = [
        "backup",
        "restore",
        file,
        "--data-dir",
        directory,
        "--node-id",
        "1",
    ];
    succeeded(run(cluster.node(1), &restore)).unwrap();
    (1..=2).for_each(|id| cluster.node(id).start());
    put(cluster.node(2), "since").await;
    (3..=5).for_each(|id| cluster.node(id).start());
    for id in 3..=5 {
        prints(cluster.node(id), &["get", "saved"], "belongs to another cluster").await;
    }
    keep_own(cluster.node(2)).await;
    for id in 1..=5 {
        has(cluster.node(id), "since").await;
    }
}

#[tokio::test]
async fn a_new_cluster_keeps_its_directories_beside_a_leftover() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(6));
    site.form().await;
    put(site.node(1), "old").await;
    has(site.node(1), "old").await;
    // Without a quorum, node 1 shows only what its log records as committed. The next write carries that record, and needs node 1.
    site.node(3).signal(Signal::STOP);
    put(site.node(1), "later").await;
    site.keep_volumes();
    site.form().await;
    site.start(&[4]);
    for id in FIRST {
        prints(site.node(id), &["get", "old"], "`concord cluster choose`").await;
    }
    site.0.node(4).kill();
    prints(site.node(1), &["get", "old"], "is silent now").await;
    assert!(
        FIRST
            .iter()
            .all(|id| !site.node(*id).data_dir().join("damaged").exists())
    );
    keep_own(site.node(1)).await;
    for id in FIRST {
        put(site.node(id), "new").await;
    }
}

#[tokio::test]
async fn a_recovery_names_the_copy_in_the_folder_damaged() {
    let _alone = alone().await;
    let mut site = Site(Cluster::of(5));
    site.form().await;
    site.start(&[4]);
    put(site.node(4), "only").await;
    has(site.node(3), "only").await;
    [1, 2, 4].into_iter().for_each(|id| site.0.node(id).kill());
    prints(site.node(3), &["cluster", "recover", "--yes"], "done:").await;
    // With a name, the survivor admits no node that lacks it. So the other node never catches up.
    site.0.node(3).kill();
    site.start_with(&[3], &FIRST, &[("CONCORD_CLUSTER_NAME", "named")]);
    site.start(&[4]);
    prints(site.node(4), &["ready"], "has set its data aside").await;
    site.0.node(3).kill();
    for words in [&["ready"][..], &["cluster", "recover"]] {
        let said = prints(site.node(4), words, "Continue from the folder damaged").await;
        assert!(
            !said.contains("lost its data") && !said.contains("restore a backup"),
            "{said}"
        );
    }
    site.0.node(4).kill();
    let directory = site.node(5).data_dir().to_str().unwrap();
    std::fs::rename(site.node(4).data_dir().join("damaged"), directory).unwrap();
    for example in manual("lost-quorum.md", "Continue from the folder damaged").0 {
        succeeded(run_example(site.node(5), &example, &[("./saved", directory)])).unwrap();
    }
    site.start(&[5]);
    has(site.node(5), "only").await;
}
