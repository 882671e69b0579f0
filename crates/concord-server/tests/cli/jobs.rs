//! Daily jobs of an operator: health, the audit log of all nodes, locks, and settings that change on SIGHUP.

use std::fs;

use concord_launch::{SECRET_FILE, Signal};
use concord_remote::http::Request;
use serde_json::{Value, json};

use crate::cli::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, eventually, retry, run, succeeded};

const NEW_SECRET: &str = "the next secret for tests";

/// Waits until `concord health` exits with this code and prints this text.
async fn health(node: &Node, code: i32, text: &str) {
    retry(text, async || {
        let output = run(node, &["health"]);
        let is_found = output.status.code() == Some(code) && stdout(&output).contains(text);
        is_found.then_some(()).ok_or(output)
    })
    .await;
}

/// Sends SIGHUP, and waits until the node logs this text.
async fn reload(node: &Node, text: &str) {
    let before = node.log().matches(text).count();
    node.signal(Signal::HUP);
    eventually(text, async || {
        (node.log().matches(text).count() > before).then_some(())
    })
    .await;
}

/// Writes a key through this node. An election on a busy machine only delays it.
async fn put(node: &Node, key: &str) {
    retry("a write", async || {
        crate::process::succeeded(run(node, &["put", key, "v"]))
    })
    .await;
}

/// A search prints the lines of the other members, and then fails.
fn check_search_without_node_3(node: &Node) {
    for words in [&["query"][..], &["query", "-o", "json"], &["export"]] {
        let words = [&["audit"], words, &["--operation", "put"]].concat();
        let partial = run(node, &words);
        assert_eq!(partial.status.code(), Some(1), "{partial:?}");
        assert!(stdout(&partial).contains("k2") && stderr(&partial).contains("lines of node 3 are missing"));
        let own = ok(node, &[&words[..], &["--this-node"]].concat());
        assert!(own.contains("k1") && !own.contains("k2"), "{own}");
    }
}

#[tokio::test]
async fn one_node_reports_the_health_and_the_audit_log_of_all() {
    let mut cluster = Cluster::of(3);
    for node in &cluster.nodes {
        node.settings("[audit]\nenabled = true\n");
    }
    cluster.start_all();
    cluster.ready().await;
    let keys = ["k2", "k3", "k1", "l3", "l2"];
    for key in keys {
        put(cluster.node(key[1..].parse().unwrap()), key).await;
    }
    let node = &cluster.nodes[0];
    health(node, 0, "3 of 3 voters answer").await;
    ok(node, &["backup", "create"]);
    health(
        &cluster.nodes[1],
        0,
        "ok           backups       the newest backup is",
    )
    .await;

    let query = [
        "audit",
        "query",
        "--operation",
        "put",
        "--result",
        "ok",
        "--limit",
        "2",
        "-o",
        "json",
    ];
    let (mut found, mut cursor) = (Vec::new(), None::<String>);
    loop {
        let more: Vec<&str> = cursor.iter().flat_map(|cursor| ["--cursor", cursor]).collect();
        let page: Value = serde_json::from_str(&ok(node, &[&query, &more[..]].concat())).unwrap();
        assert_eq!(page["missing"], json!([]));
        found.extend(
            page["lines"]
                .as_array()
                .unwrap()
                .iter()
                .map(|line| line["key"].clone()),
        );
        cursor = page["next_cursor"].as_str().map(str::to_owned);
        if cursor.is_none() {
            break;
        }
    }
    found.reverse();
    assert_eq!(found, keys);
    assert!(!ok(node, &["audit", "query", "--this-node"]).contains("k2"));
    fails(node, &["audit", "query", "--cursor", "N1.2"], 4, "cursor");

    let exported = ok(node, &["audit", "export"]);
    assert!(
        keys.iter().all(|key| exported.contains(&format!("\"{key}\""))),
        "{exported}"
    );

    cluster.node(3).kill();
    let node = &cluster.nodes[0];
    health(node, 1, "degraded     members       node 3 does not answer").await;
    check_search_without_node_3(node);
    cluster.node(2).kill();
    health(&cluster.nodes[0], 7, "1 of 3 voters answer").await;
}

#[tokio::test]
async fn a_search_of_a_log_with_a_gap_prints_its_lines_and_then_fails() {
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].settings("[audit]\nenabled = true\n");
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    for key in ["before", "removed", "after"] {
        put(node, key).await;
    }
    assert!(ok(node, &["audit", "export"]).contains("\"removed\""));
    let dir = node.data_dir().join("audit");
    let path = dir.join("audit-0000000001.jsonl");
    let text = fs::read_to_string(&path).unwrap();
    let kept = text
        .split_inclusive('\n')
        .filter(|line| !line.contains("\"removed\""));
    fs::write(&path, kept.collect::<String>()).unwrap();
    for words in [&["query"][..], &["query", "-o", "json"], &["export"]] {
        for source in [&[][..], &["--this-node"], &["--dir", dir.to_str().unwrap()]] {
            let partial = run(node, &[&["audit"], words, source].concat());
            assert_eq!(partial.status.code(), Some(1), "{partial:?}");
            assert!(stdout(&partial).contains("before") && stdout(&partial).contains("after"));
            assert!(stderr(&partial).contains("has a gap"), "{partial:?}");
        }
    }
}

#[tokio::test]
async fn a_search_that_may_miss_its_key_prints_its_lines_and_then_fails() {
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].settings("[audit]\nenabled = true\n");
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    put(node, "m39").await;
    let keys: Vec<_> = (10..=40).map(|number| format!("m{number}")).collect();
    let words = std::iter::once("delete").chain(keys.iter().map(String::as_str));
    ok(node, &Vec::from_iter(words));
    for words in [&["query"][..], &["query", "-o", "json"], &["export"]] {
        let search = |filter: &[&'static str]| [&["audit"], words, filter].concat();
        let partial = run(node, &search(&["--key", "m39"]));
        assert_eq!(partial.status.code(), Some(1), "{partial:?}");
        assert!(stdout(&partial).contains("m39") && stderr(&partial).contains("may have missed"));
        assert!(ok(node, &search(&["--key", "m39", "--operation", "put"])).contains("m39"));
        assert!(ok(node, &search(&["--key", "m11"])).contains("m10"));
        assert!(!ok(node, &search(&["--key", "m41"])).contains("m10"));
    }
    let dir = node.data_dir().join("audit");
    let files = ["audit", "export", "--key", "m39", "--dir", dir.to_str().unwrap()];
    assert!(ok(node, &files).contains("m10"));
}

/// Checks that a search for puts prints `found` and fails because of this node. Returns the `--from` that it names.
async fn start_after_loss(node: &Node, lost: u64, found: &str) -> String {
    retry("the search names the lost log", async || {
        let partial = run(node, &["audit", "query", "--operation", "put"]);
        let named = stderr(&partial).split_once(&format!("lines of node {lost} up to"));
        let Some((_, rest)) = named.and_then(|(_, rest)| rest.split_once("--from ")) else {
            return Err(format!("{partial:?}"));
        };
        assert_eq!(partial.status.code(), Some(1), "{partial:?}");
        assert!(stdout(&partial).contains(found), "{partial:?}");
        Ok(rest.split_once(' ').unwrap().0.to_owned())
    })
    .await
}

#[tokio::test]
async fn a_search_fails_for_the_time_of_a_lost_log_and_names_a_later_start() {
    let mut cluster = Cluster::of(3);
    for node in &cluster.nodes {
        node.settings("[audit]\nenabled = true\n");
    }
    cluster.start_all();
    cluster.ready().await;
    put(cluster.node(1), "kept").await;
    put(cluster.node(3), "lost").await;
    let search = async |node: &Node, from: &str| {
        let words = ["audit", "query", "--operation", "put", "--from", from];
        retry("a complete search", async || succeeded(run(node, &words))).await
    };
    assert!(search(&cluster.nodes[2], "1h").await.contains("lost"));
    let reads = run(&cluster.nodes[0], &["audit", "query", "--operation", "get"]);
    assert_eq!(reads.status.code(), Some(1), "{reads:?}");
    assert!(stderr(&reads).contains("audit.log_reads"), "{reads:?}");

    cluster.node(3).kill();
    cluster.node(3).wipe();
    cluster.start_all();
    cluster.ready().await;
    put(cluster.node(3), "rejoined").await;
    let from = start_after_loss(&cluster.nodes[0], 3, "kept").await;
    let lines = search(&cluster.nodes[0], &from).await;
    assert!(lines.contains("rejoined") && !lines.contains("kept"), "{lines}");

    retry("the removal", async || {
        succeeded(run(&cluster.nodes[0], &["cluster", "remove", "2"]))
    })
    .await;
    let from = start_after_loss(&cluster.nodes[0], 2, "rejoined").await;
    put(cluster.node(1), "last").await;
    assert!(search(&cluster.nodes[0], &from).await.contains("last"));
}

#[tokio::test]
async fn a_refused_reindex_is_in_the_audit_log_as_a_reindex() {
    let mut cluster = Cluster::of(1);
    let root = cluster.nodes[0].data_dir().with_file_name("root");
    let settings = format!("[audit]\nenabled = true\n[auth]\nmode = \"on\"\nroot_token_file = {root:?}\n");
    cluster.nodes[0].settings(&settings);
    cluster.start_all();
    let node = &cluster.nodes[0];
    let as_root = |line: &str| {
        let words = line.split(' ').chain(["--token-file", root.to_str().unwrap()]);
        succeeded(run(node, &Vec::from_iter(words)))
    };
    retry("the root token works", async || as_root("token list")).await;
    let editor = root.with_file_name("editor");
    fs::write(&editor, as_root("token create --role editor").unwrap()).unwrap();
    let refused = run(
        node,
        &[
            "index",
            "reindex",
            "age",
            "--token-file",
            editor.to_str().unwrap(),
        ],
    );
    assert_eq!(refused.status.code(), Some(6), "{refused:?}");
    let lines = as_root("audit export --operation reindex --result forbidden").unwrap();
    assert!(lines.contains("age"), "{lines}");
}

#[tokio::test]
async fn the_secret_and_the_log_filter_change_on_sighup() {
    // Each write needs both nodes.
    let mut cluster = Cluster::of(2);
    let root = cluster.nodes[0].data_dir().parent().unwrap().to_owned();
    let (first, second) = (root.join(SECRET_FILE), root.join("second"));
    let old = fs::read_to_string(&first).unwrap();
    let settings = format!("[peers]\nsecond_secret_file = {:?}\n", second.to_str().unwrap());
    for node in &cluster.nodes {
        node.settings(&settings);
    }
    cluster.start_all();
    cluster.ready().await;
    let [one, two] = &cluster.nodes[..] else {
        unreachable!()
    };
    let write = |files: [&str; 2]| {
        fs::write(&first, files[0]).unwrap();
        fs::write(&second, files[1]).unwrap();
    };

    write([NEW_SECRET, ""]);
    reload(one, "first add the new secret as the second").await;
    write([&old, "too short"]);
    reload(one, "must have 16 bytes or more").await;
    for (files, logged, halfway) in [
        (
            [&old, NEW_SECRET],
            "accepting a second",
            "node 2 does not have the second secret of node 1",
        ),
        (
            [NEW_SECRET, &old],
            "swapped",
            "node 2 has the two secrets in another order",
        ),
        (
            [NEW_SECRET, ""],
            "no longer accepting",
            "node 1 does not have the second secret of node 2",
        ),
    ] {
        write(files);
        reload(one, logged).await;
        put(two, "halfway").await;
        health(one, 0, halfway).await;
        reload(two, logged).await;
        put(one, "done").await;
    }
    one.settings(&format!(
        "{settings}[logging]\nfilter = \"info,concord_net=debug\"\nformat = \"json\"\n"
    ));
    assert!(!one.log().contains("DEBUG"));
    reload(one, "logging.format").await;
    one.settings("[logging]\nfilter = \"loud\"\n");
    reload(one, "cannot reload the settings").await;
    cluster.node(2).kill();
    cluster.node(2).start();
    put(&cluster.nodes[1], "restarted").await;
    for node in &cluster.nodes {
        let log = node.log();
        assert_eq!(log.contains("DEBUG"), node.id == 1);
        assert!(!log.contains(&old) && !log.contains(NEW_SECRET) && !log.contains("secrets differ"));
    }
}

#[tokio::test]
async fn locks_are_listed_with_their_holders_and_waiters() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let client = node.client();
    let take = |name: &str, body: Value| Request::post(format!("/api/v1/locks/{name}")).json(&body);
    for (name, owner) in [("job%2F1", "ann\n"), ("list", "bob")] {
        client
            .send(&take(name, json!({"ttl": "1h", "owner": owner})))
            .await
            .unwrap();
    }
    let wait = take("job%2F1", json!({"ttl": "1h", "owner": "cy", "wait": "5m"}));
    let waiter = client.with_timeout(crate::process::PATIENCE);
    let waiting = tokio::spawn(async move { waiter.send(&wait).await.is_ok() });
    let listed = eventually("a waiter", async || {
        Some(ok(node, &["lock", "list"])).filter(|text| text.contains("waits"))
    })
    .await;
    let short = |line: &str| {
        let cells: Vec<&str> = line.split_whitespace().collect();
        [cells[0], cells[1], cells[4]].join(" ")
    };
    let rows: Vec<String> = listed.lines().map(short).collect();
    assert_eq!(
        rows,
        [
            "LOCK STATE OWNER",
            "job/1 holds ann\\n",
            "job/1 waits cy",
            "list holds bob"
        ]
    );
    let some: Value =
        serde_json::from_str(&ok(node, &["lock", "list", "--prefix", "l", "-o", "json"])).unwrap();
    assert_eq!(some["locks"][0]["holder"]["value"], "bob");
    fails(
        node,
        &["lock", "list", "--wait", "0s", "--", "true"],
        5,
        "condition_failed",
    );
    fails(node, &["lock", "job"], 2, "needs a command");
    waiting.abort();
}
