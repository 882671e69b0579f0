//! Starts that are slow, and a record or an archive that is damaged (I27, I28).

use std::process::{Command, ExitStatus};
use std::time::Duration;

use super::Fleet;
use crate::process::{eventually, ready, retry, run, status, succeeded};
use crate::s3::server::Fault;

const FAST: [(&str, &str); 2] = [
    ("CONCORD_TIMING_ELECTION_MIN", "300ms"),
    ("CONCORD_TIMING_ELECTION_MAX", "500ms"),
];

impl Fleet {
    /// Returns the number of the newest version of the record.
    fn record_number(&self) -> u64 {
        let keys = self.server.keys();
        let names = keys
            .iter()
            .filter_map(|key| key.strip_suffix(".record")?.rsplit('/').next());
        names.map(|number| number.parse().unwrap()).max().unwrap_or(0)
    }

    async fn epoch(&self, id: u64) -> Option<u64> {
        let status = status(&self.node(id).client()).await.ok()?;
        status.get("epoch")?.as_u64()
    }

    /// Cuts each part that ends with this revision to 40 bytes. After a merge, there can be several.
    fn cut_parts(&self, revision: u64) {
        let keys = self.server.keys();
        let has_revision =
            |key: &&String| key.ends_with(".changes") && key.contains(&format!("-r{revision}-"));
        for key in keys.iter().filter(has_revision) {
            self.server.state().objects.get_mut(key).unwrap().truncate(40);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_keeps_its_claim_while_it_starts_again() {
    let mut fleet = Fleet::new(&FAST).await;
    fleet.start_ready(&[1]).await;
    fleet.put(1, "k").await;
    fleet.stop(&[1]).await;
    let closed = fleet.record_number();
    fleet.server.fail(Fault::Pause);
    fleet.start(&[2]);
    retry("a status", async || status(&fleet.node(2).client()).await).await;
    // Each start opens this file. A pipe in its place lets the start after the load take for ever.
    let pipe = fleet.node(2).data_dir().join("copied");
    assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
    fleet.server.fail(None);
    let has_loaded = async || fleet.node(2).log().contains("begins epoch 2").then_some(());
    eventually("the load", has_loaded).await;
    fleet.start(&[3]);
    // Another instance takes a claim after the time of five renewals.
    let has_renewed = async || (fleet.record_number() > closed + 8).then_some(());
    eventually("the renewals", has_renewed).await;
    fleet.says(3, "another instance begins epoch 2").await;
    fleet.cluster.node(2).kill();
    fleet.has(3, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_with_its_own_slow_write_costs_an_instance_no_claim() {
    let mut fleet = Fleet::new(&[]).await;
    fleet.server.fail(Fault::SlowWrite(".record"));
    fleet.start_ready(&[1]).await;
    assert_eq!(fleet.epoch(1).await, Some(1));
    assert!(!fleet.node(1).log().contains("another instance"));
}

/// Stops an instance while it opens the record again, on a bucket with a fault. Returns its exit status.
async fn stop_while_opening(fleet: &mut Fleet, fault: Fault) -> ExitStatus {
    fleet.start_ready(&[1]).await;
    fleet.put(1, "k").await;
    fleet.stop(&[1]).await;
    fleet.server.fail(fault);
    fleet.server.state().asked.clear();
    fleet.start(&[1]);
    let is_opening = |line: &String| line.starts_with("PUT") && line.contains(".record");
    let opens = async || fleet.server.state().asked.iter().any(is_opening).then_some(());
    eventually("the write of the record", opens).await;
    fleet.node(1).terminate();
    let status = fleet.cluster.node(1).exited().await;
    fleet.server.fail(None);
    status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_closes_the_record_that_a_slow_write_opens() {
    let mut fleet = Fleet::new(&FAST).await;
    let status = stop_while_opening(&mut fleet, Fault::SlowWrite(".record")).await;
    assert!(status.success());
    assert_eq!(
        fleet.node(1).log().matches("closed the cluster record").count(),
        2
    );
    fleet.start(&[2]);
    fleet.has(2, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_fails_if_a_write_without_an_answer_may_open_the_record() {
    let mut fleet = Fleet::new(&FAST).await;
    // A third of it is the timeout of a request.
    fleet.set(&[("CONCORD_CLUSTER_TAKEOVER_AFTER", "9s")]);
    let status = stop_while_opening(&mut fleet, Fault::StalledWrite(".record")).await;
    assert!(!status.success());
    assert!(fleet.node(1).log().contains("could not close the cluster record"));
    fleet.start(&[1]);
    fleet.has(1, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_without_its_record_gives_an_administrator_a_backup() {
    const TOKEN: &str = "sk_concord_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let mut fleet = Fleet::new(&[
        ("CONCORD_CLUSTER_TAKEOVER_AFTER", "10s"),
        ("CONCORD_BACKUP_ARCHIVE_INTERVAL", "1m"),
        ("CONCORD_AUTH_MODE", "on"),
        ("CONCORD_ROOT_TOKEN", TOKEN),
    ])
    .await;
    fleet.start_ready(&[1]).await;
    let as_root = |fleet: &Fleet, id: u64, words: &[&str]| {
        let mut command = crate::process::concord();
        command.env("CONCORD_ENDPOINTS", fleet.node(id).http.to_string());
        command.env("CONCORD_TOKEN", TOKEN).args(words).output().unwrap()
    };
    retry("a write", async || {
        succeeded(as_root(&fleet, 1, &["put", "late", "kept"]))
    })
    .await;
    let has_stopped = async || {
        // A renewal that has already listed the folder brings the record back.
        fleet
            .server
            .state()
            .objects
            .retain(|key, _| !key.contains("cluster-record"));
        (!as_root(&fleet, 1, &["get", "late"]).status.success()).then_some(())
    };
    eventually("the instance stops serving", has_stopped).await;

    let directory = fleet.node(2).data_dir().to_owned();
    let file = directory.with_extension("backup");
    let (file, directory) = (file.to_str().unwrap(), directory.to_str().unwrap());
    let create = ["backup", "create", "--consistency", "eventual", "--to", file];
    assert!(!run(fleet.node(1), &create).status.success(), "without a token");
    succeeded(as_root(&fleet, 1, &create)).unwrap();
    fleet.cluster.node(1).kill();
    let restore = [
        "backup",
        "restore",
        file,
        "--data-dir",
        directory,
        "--node-id",
        "2",
    ];
    succeeded(run(fleet.node(2), &restore)).unwrap();
    fleet.set(&[("CONCORD_BACKUP_S3_URL", "s3://backups/new")]);
    fleet.start_ready(&[2]).await;
    assert_eq!(succeeded(as_root(&fleet, 2, &["get", "late"])).unwrap(), "kept\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_continues_before_a_damaged_part() {
    let mut fleet = Fleet::new(&FAST).await;
    fleet.start_ready(&[1]).await;
    fleet.put(1, "k").await;
    // No later part is merged into one that is far larger. Keys are not compressed, and one write is in one part.
    let db = concord_kv::Concord::connect([format!("http://{}", fleet.node(1).http)]).unwrap();
    let large = db.put_many((0..64).map(|number| (format!("{number:0900}"), 0)));
    large.timeout(Duration::from_secs(60)).await.unwrap();
    let intact = db.revision();
    drop(db);
    fleet.stop(&[1]).await;
    fleet.set(&[("CONCORD_BACKUP_ARCHIVE_INTERVAL", "1m")]);
    fleet.start_ready(&[2]).await;
    let issued = fleet.put(2, "lost").await;
    fleet.stop(&[2]).await;
    fleet.cut_parts(issued);
    fleet.start(&[3, 4]);
    let names_command = async || {
        [3, 4]
            .iter()
            .any(|id| fleet.node(*id).log().contains("concord backup continue"))
            .then_some(())
    };
    eventually("an instance names the command", names_command).await;

    let shown = fleet.continue_with(&[]);
    assert_eq!(shown.status.code(), Some(2), "{shown:?}");
    let shown = String::from_utf8_lossy(&shown.stdout);
    assert!(
        shown.contains(&format!("revision {intact} ")) && shown.contains(".changes"),
        "{shown}"
    );
    assert!(
        succeeded(fleet.continue_with(&["--yes"]))
            .unwrap()
            .contains("done:")
    );
    for id in [3, 4] {
        ready(fleet.node(id)).await;
        fleet.has(id, "k").await;
    }
    assert!(fleet.put(3, "later").await > issued + 1_000_000);
}
