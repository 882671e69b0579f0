//! Sabotages of what the data needs: memory, room, indexes, the etcd port and the clock.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use concord_kv::testing::Cluster as InProcess;
use concord_kv::{Concord, Config};
use concord_remote::http::Request;
use serde_json::{Value, json};

use super::scene::{Scene, put, unique};
use super::{Checked, Line, Row, Verified};
use crate::process::{PATIENCE, free_address, ready};

/// Sends a request that the client of Concord does not make, and returns the whole answer.
fn send(address: SocketAddr, target: &str, header: &str, body: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    let head = format!(
        "{target} HTTP/1.0\r\nHost: {address}\r\n{header}\r\nContent-Length: {}",
        body.len()
    );
    stream
        .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
        .unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

pub(super) async fn memory(line: Line) -> Verified {
    let mut scene = Scene::of(1).start(|_, _| String::new()).await;
    let large = put("large", 4_000_000);
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            let node = scene.cluster.node(1);
            node.kill();
            node.start_as(node.command_limited("ulimit -d 65536"));
            ready(node).await;
        },
        finding: ("degraded", "MiB of 64 MiB"),
        promise: async |scene: &mut Scene, time| scene.accepts(1, &large, time).await,
        repair: async |scene: &mut Scene| scene.restart(1),
    };
    line.verify(&mut scene, row).await
}

pub(super) async fn store(line: Line) -> Verified {
    let mut scene = Scene::of(1).start(|_, _| String::new()).await;
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            assert!(scene.accepts(1, &put(&unique(), 1_200_000), PATIENCE).await);
            scene.ok(&["cluster", "limit", "1MiB"]);
        },
        finding: ("degraded", "the store rejects new data"),
        promise: async |scene: &mut Scene, time| scene.writes(1, time).await,
        repair: async |scene: &mut Scene| drop(scene.ok(&["cluster", "limit", "8MiB"])),
    };
    line.verify(&mut scene, row).await
}

fn with_mail(key: &str) -> Request {
    Request::put(format!("/api/v1/kv/{key}")).json(&json!({ "value": { "mail": "a" } }))
}

const CREATE_INDEX: [&str; 6] = ["index", "create", "by_mail", "$.mail", "--unique", "--wait"];

/// A duplicate arrives while the index is dropped and created again.
pub(super) async fn indexes(line: Line) -> Verified {
    let mut scene = Scene::of(1).start(|_, _| String::new()).await;
    assert!(scene.accepts(1, &with_mail("first"), PATIENCE).await);
    scene.ok(&CREATE_INDEX);
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            scene.ok(&["index", "drop", "by_mail"]);
            assert!(scene.accepts(1, &with_mail("second"), PATIENCE).await);
            assert_eq!(scene.run(&CREATE_INDEX).status.code(), Some(5));
        },
        finding: ("degraded", "the index by_mail has failed"),
        promise: async |scene: &mut Scene, _| {
            let duplicate = scene.node(1).client().send(&with_mail("third")).await;
            duplicate.is_err_and(|error| error.code() == "unique_violation")
        },
        repair: async |scene: &mut Scene| {
            scene.ok(&["delete", "second"]);
            scene.ok(&["delete", "third"]);
            scene.ok(&["index", "reindex", "by_mail", "--wait"]);
        },
    };
    line.verify(&mut scene, row).await
}

#[tokio::test]
async fn a_check_changes_no_revision_and_names_an_index_only_to_an_administrator() {
    let scene = Scene::of(1);
    let (root, reader) = (scene.path("root.token"), scene.path("reader.token"));
    let scene = scene
        .start(|_, _| format!("[auth]\nmode = \"on\"\nroot_token_file = {root:?}\n"))
        .await;
    let run = |token: &str, words: &[&str]| {
        let output = scene.run(&[words, &["--token-file", token]].concat());
        String::from_utf8(output.stdout).unwrap()
    };
    for key in ["hidden-1", "hidden-2"] {
        run(&root, &["put", key, "--json", r#"{"mail":"a"}"#]);
    }
    run(&root, &CREATE_INDEX);
    run(&root, &["role", "create", "reader", "--permissions", "read"]);
    std::fs::write(
        &reader,
        run(&root, &["token", "create", "--name", "r", "--role", "reader"]),
    )
    .unwrap();
    let revision = || {
        serde_json::from_str::<Value>(&run(&root, &["status", "-o", "json"])).unwrap()["revision"].as_u64()
    };
    let before = revision().unwrap();
    let [to_root, to_reader] = [&root, &reader].map(|token| run(token, &["health"]));
    assert!(
        to_root.contains("the index by_mail has failed") && !to_root.contains("hidden"),
        "{to_root}"
    );
    assert!(
        to_reader.contains("failed indexes") && !to_reader.contains("by_mail"),
        "{to_reader}"
    );
    assert_eq!(revision(), Some(before));
    let secret = std::fs::read_to_string(&root).unwrap();
    let metrics = send(
        scene.node(1).http,
        "GET /metrics",
        &format!("X-API-Key: {}", secret.trim()),
        "",
    );
    assert!(
        metrics.contains("concord_health_level{check=\"indexes\"} 2"),
        "{metrics}"
    );
}

pub(super) async fn alarms(line: Line) -> Verified {
    let port = free_address();
    let mut scene = Scene::of(1)
        .start(|_, _| format!("[etcd]\nlisten = \"{port}\"\n"))
        .await;
    let call = async |path: &str, body: Value| {
        let answer = send(
            port,
            &format!("POST {path}"),
            "Content-Type: application/json",
            &body.to_string(),
        );
        answer.split(' ').nth(1) == Some("200")
    };
    let alarm = async |action: &str| {
        let body = json!({ "action": action, "alarm": "NOSPACE", "memberID": 1 });
        assert!(call("/v3/maintenance/alarm", body).await);
    };
    let row = Row {
        sabotage: async |_: &mut Scene| alarm("ACTIVATE").await,
        finding: ("degraded", "the alarm NOSPACE"),
        promise: async |_: &mut Scene, _| call("/v3/kv/put", json!({ "key": "aw==", "value": "dg==" })).await,
        repair: async |_: &mut Scene| alarm("DEACTIVATE").await,
    };
    line.verify(&mut scene, row).await
}

/// The promise: a job that was added is still going to run.
pub(super) async fn queues(line: Line) -> Verified {
    let mut scene = Scene::of(1).start(|_, _| String::new()).await;
    scene.ok(&["queue", "add", "mail", "1", "--id", "a"]);
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            let db = Concord::connect([scene.node(1).http.to_string()]).unwrap();
            let mut deaths = db.watch().prefix("@queue:mail#dead#").await.unwrap();
            let worker = db.queue::<u32>("mail").worker().attempts(1).ttl(PATIENCE);
            let failing = worker.run_until(async { drop(deaths.next().await) }, async |_| {
                Err("no route".into())
            });
            failing.await.unwrap();
        },
        finding: ("warning", "the queue \"mail\" has dead jobs: 1"),
        promise: async |scene: &mut Scene, _| scene.ok(&["queue", "show", "mail", "a"]).contains("waiting"),
        repair: async |scene: &mut Scene| drop(scene.ok(&["queue", "retry", "mail", "a"])),
    };
    line.verify(&mut scene, row).await
}

/// A node in this process, whose clock can be set. The right time is an hour ahead of the machine's.
struct WithClock {
    cluster: Option<InProcess>,
    ahead: Duration,
}

const HOUR: Duration = Duration::from_secs(3_600);

impl WithClock {
    fn db(&self) -> &Concord {
        self.cluster.as_ref().unwrap().node(0)
    }

    async fn restart(&mut self, data_dir: &Path, ahead: Duration) {
        if let Some(cluster) = self.cluster.take() {
            cluster.stop().await.unwrap();
        }
        let mut cluster = InProcess::start_with(1, |_| Config::at(data_dir)).await.unwrap();
        let (clock, _) = cluster
            .node(0)
            .node()
            .unwrap()
            .test_clock()
            .get()
            .unwrap()
            .clone();
        // A running node would take the step for time that has passed.
        cluster.kill(0).await.unwrap();
        clock.advance_without_leases(ahead);
        cluster.restart(0).await.unwrap();
        (self.cluster, self.ahead) = (Some(cluster), ahead);
    }
}

impl Checked for WithClock {
    async fn findings(&self) -> Vec<Value> {
        let findings = self.db().health().await.unwrap().findings.into_iter();
        let shown = findings.map(
            |found| json!({ "check": found.check, "level": found.level.name(), "message": found.message }),
        );
        shown.collect()
    }
}

/// The promise: the cluster dates a write by the time that an operator reads on the node.
pub(super) async fn clock(line: Line) -> Verified {
    use concord_raft::ports::Clock as _;
    let directory = tempfile::tempdir().unwrap();
    let mut scene = WithClock {
        cluster: None,
        ahead: HOUR,
    };
    scene.restart(directory.path(), HOUR).await;
    let row = Row {
        sabotage: async |scene: &mut WithClock| scene.restart(directory.path(), Duration::ZERO).await,
        finding: ("warning", "behind that of the cluster"),
        promise: async |scene: &mut WithClock, _| {
            scene.db().put("k", "v").await.unwrap();
            let dated = scene.db().service().node().published().view.now().get();
            let on_node = u128::from(concord_raft::os::OsClock.now().get()) + scene.ahead.as_millis();
            on_node.abs_diff(dated.into()) < HOUR.as_millis() / 2
        },
        repair: async |scene: &mut WithClock| scene.restart(directory.path(), HOUR).await,
    };
    line.verify(&mut scene, row).await
}

#[tokio::test]
async fn a_clock_that_is_ahead_is_reported_until_the_restart_of_the_runbook() {
    let mut cluster = InProcess::start(1).await.unwrap();
    let finding = async |db: &Concord| {
        db.put("k", "v").await.unwrap();
        let mut findings = db.health().await.unwrap().findings.into_iter();
        findings.find(|found| found.check == "clock").unwrap().message
    };
    assert!(finding(cluster.node(0)).await.contains("agree"));
    cluster
        .node(0)
        .node()
        .unwrap()
        .test_clock()
        .get()
        .unwrap()
        .0
        .step_wall_clock(6 * 3_600_000);
    assert!(
        finding(cluster.node(0))
            .await
            .contains("ahead of that of the cluster")
    );
    cluster.kill(0).await.unwrap();
    cluster.restart(0).await.unwrap();
    assert!(finding(cluster.node(0)).await.contains("agree"));
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_queue_that_has_stopped_is_reported() {
    let cluster = InProcess::start(1).await.unwrap();
    let (db, hourly) = (cluster.node(0), concord_kv::Schedule::every(HOUR).unwrap());
    db.tenants().create("acme").await.unwrap();
    db.queue("acme#mail").enqueue(&1).await.unwrap();
    db.queue("reports")
        .ensure_schedule("sales", hourly, &1)
        .await
        .unwrap();
    cluster.advance(HOUR * 2).await.unwrap();
    let findings = db.health().await.unwrap().findings.into_iter();
    let messages = Vec::from_iter(
        findings
            .filter(|found| found.check == "queues")
            .map(|found| found.message),
    );
    assert!(
        messages[0].starts_with("the queue \"reports\" has a schedule that is overdue"),
        "{messages:?}"
    );
    assert_eq!(
        messages[1..],
        ["the queue \"acme#mail\" has a job that has been due for 2h, and no worker"]
    );
    cluster.stop().await.unwrap();
}
