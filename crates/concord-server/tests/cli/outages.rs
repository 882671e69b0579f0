//! Commands and handles while two of three nodes are dead, or one is cut off.

use std::time::Duration;

use concord_checks::random::Random;
use concord_kv::mirror::Status;
use concord_remote::http::Request;
use concord_server::Concord;
use futures::TryStreamExt as _;
use rustix::process::Signal;
use serde_json::json;

use super::recipes::{Running, shown};
use super::{ok, stderr, stdout};
use crate::links::Links;
use crate::process::{Cluster, PATIENCE, eventually, free_address, retry, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_command_reports_an_outage_and_outlasts_it() {
    let mut cluster = Cluster::start(3).await;
    let lock = Request::post("/api/v1/locks/job").json(&json!({"ttl": "1h"}));
    let held: serde_json::Value = cluster.client().send(&lock).await.unwrap().data().unwrap();
    let words = ["lock", "job", "--ttl", "3s", "--", "echo", "in"];
    let mut waiting = Running::start(&cluster.nodes[0], &words);
    eventually("it waits", async || {
        (shown(&cluster.nodes[0], "locks/job").await["waiting"] != json!([])).then_some(())
    })
    .await;
    cluster.node(2).kill();
    cluster.node(3).kill();
    let mut notes = std::iter::repeat_with(|| waiting.error_line()).take_while(|line| !line.is_empty());
    assert!(notes.any(|line| line.contains("has not answered for")));
    cluster.start_all();
    cluster.ready().await;
    let release = Request::delete(format!("/api/v1/leases/{}", held["lease"]));
    let (release, client) = (release.idempotent(None), cluster.client());
    retry("the release", async || client.send(&release).await).await;
    assert_eq!(waiting.line(), "in");
    assert_eq!(waiting.exit_code().await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_process_gets_services_and_settings_from_a_restarted_node_and_catches_up() {
    let mut cluster = Cluster::start(3).await;
    let register = |name: &str| {
        Request::put(format!("/api/v1/services/web/instances/{name}"))
            .json(&json!({"value": name, "ttl": "1h"}))
    };
    let client = cluster.nodes[0].client();
    client.send(&register("first:1")).await.unwrap();
    ok(&cluster.nodes[0], &["put", "app:pool", "8", "--json"]);
    for id in [2, 3, 1] {
        cluster.node(id).kill();
    }
    cluster.node(1).start();
    let node = &cluster.nodes[0];
    let db = Concord::connect([node.http.to_string()]).unwrap();
    let instances = retry("the node answers", async || {
        db.registry().eventual().instances("web").await
    })
    .await;
    assert_eq!(instances.len(), 1);
    assert!(db.staleness().await.unwrap() > Duration::ZERO);
    let settings = db.mirror::<u32>("app:").eventual().await.unwrap();
    assert_eq!(settings.get("pool").unwrap(), Some(8));
    assert!(matches!(settings.status(), Status::Stale(_)));
    let mut lists = db.registry().eventual().watch("web").unwrap();
    assert_eq!(lists.try_next().await.unwrap().unwrap().len(), 1);

    let listed = run(node, &["registry", "list", "web", "--consistency", "eventual"]);
    assert!(stdout(&listed).contains("first:1"), "{listed:?}");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("web.json");
    let mirror = ["mirror", file.to_str().unwrap(), "--service", "web", "--once"];
    ok(node, &[&mirror[..], &["--consistency", "eventual"]].concat());
    assert!(std::fs::read_to_string(&file).unwrap().contains("first:1"));
    let refused = run(node, &["registry", "list", "web", "--timeout", "1s"]);
    assert!(
        !refused.status.success(),
        "the default needs a quorum: {}",
        stderr(&refused)
    );
    let eventual = ["--consistency", "eventual", "--output", "json"];
    let mut services = Running::start(node, &[&["registry", "watch", "web"], &eventual[..]].concat());
    let mut values = Running::start(node, &[&["watch", "app:", "--initial"], &eventual[..]].concat());
    assert!(services.line().contains("first:1"));
    assert!(values.line().contains(r#""value":8"#));

    cluster.start_all();
    cluster.ready().await;
    retry("a registration", async || {
        client.send(&register("second:2")).await
    })
    .await;
    retry("a write", async || db.table::<u32>("app:").put("pool", &9).await).await;
    assert!(services.line().contains("second:2"));
    assert!(values.line().contains(r#""value":9"#));
    let list = tokio::time::timeout(PATIENCE, lists.try_next()).await;
    assert_eq!(list.unwrap().unwrap().unwrap().len(), 2);
    eventually("the mirror is current", async || {
        let is_current = matches!(settings.status(), Status::Current);
        (is_current && settings.get("pool").unwrap() == Some(9)).then_some(())
    })
    .await;
    for mut command in [services, values] {
        command.signal(Signal::KILL);
        command.exit_code().await;
    }
}

/// Starts three nodes whose connections to each other can be cut.
async fn start_with_links() -> (Cluster, Links) {
    let peers: Vec<_> = (0..3).map(|_| free_address()).collect();
    let links = Links::open(&peers, &mut Random::new(1)).await;
    let mut cluster = Cluster::with_seeds(&peers, &links.addresses());
    for (node, seed) in cluster.nodes.iter().zip(links.addresses()) {
        node.settings(&format!("[peers]\nadvertise = \"{seed}\"\n"));
    }
    cluster.start_all();
    cluster.ready().await;
    (cluster, links)
}

/// Waits for a line of standard output or standard error, and kills a command that does not print one in time.
fn line_in_time(command: &mut Running, read: fn(&mut Running) -> String) -> String {
    let (done, finished) = std::sync::mpsc::channel::<()>();
    let pid = command.pid();
    std::thread::spawn(move || {
        if finished.recv_timeout(PATIENCE).is_err() {
            rustix::process::kill_process(pid, Signal::KILL).unwrap();
        }
    });
    let line = read(command);
    done.send(()).ok();
    line
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_eventual_observer_leaves_a_node_that_is_cut_off() {
    let (cluster, links) = start_with_links().await;
    let node = &cluster.nodes[0];
    let endpoints: Vec<_> = cluster.nodes.iter().map(|node| node.http.to_string()).collect();
    let register = async |at: usize, value: &str| {
        let request =
            Request::put("/api/v1/services/web/instances/one").json(&json!({"value": value, "ttl": "1h"}));
        let client = cluster.nodes[at].client();
        retry("a registration", async || client.send(&request).await).await;
    };
    let kinds = [
        &["registry", "watch", "web"][..],
        &["watch", "service:web#", "--initial"],
    ];
    let start = |endpoints: &str, level: [&str; 2]| {
        let options = ["--endpoints", endpoints, "--output", "json"];
        kinds.map(|words| Running::start(node, &[words, &level, &options].concat()))
    };
    let eventual = ["--consistency", "eventual"];
    register(0, "first:1").await;
    let all = endpoints.join(",");
    let mut early = Vec::from(start(&all, eventual));
    early.extend(start(&all, ["--max-staleness", "1h"]));
    let mut alone = start(&endpoints[0], eventual);
    for command in early.iter_mut().chain(&mut alone) {
        assert!(command.line().contains("first:1"));
    }

    links.cut([(1, 2), (2, 1), (1, 3), (3, 1)]);
    register(1, "second:2").await;
    let wait_for_second = |command: &mut Running| {
        let mut lines = std::iter::repeat_with(|| line_in_time(command, Running::line));
        let found = lines.find(|line| line.is_empty() || line.contains("second:2"));
        assert_ne!(found.unwrap(), "");
    };
    early.iter_mut().for_each(wait_for_second);
    for command in &mut alone {
        assert!(line_in_time(command, Running::error_line).contains("has not answered"));
    }
    let mut late = start(&all, eventual);
    for command in &mut late {
        assert!(
            command.line().contains("second:2"),
            "a node with a cluster comes first"
        );
    }
    for mut command in start(&endpoints[0], ["--max-staleness", "1s"]) {
        assert_eq!(command.exit_code().await, Some(7));
    }

    links.heal();
    alone.iter_mut().for_each(wait_for_second);
    for mut command in early.into_iter().chain(alone).chain(late) {
        command.signal(Signal::KILL);
        command.exit_code().await;
    }
}
