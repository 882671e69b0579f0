//! What programs read of the command line, and give to it: plain lists, JSON lines, exit codes.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Output, Stdio};

use serde_json::Value;

use crate::cli::recipes::Running;
use crate::cli::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, concord, eventually, run, run_with_input};

#[tokio::test]
async fn plain_lists_hold_keys_and_nothing_else() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for key in ["a", "b\nc", "d"] {
        ok(node, &["put", key, "v"]);
    }
    for words in [&["scan", "--keys-only"][..], &["query", "--keys-only"]] {
        let first = run(node, &[words, &["--limit", "1"]].concat());
        assert_eq!(stdout(&first), "a\n");
        assert!(
            stderr(&first).starts_with("more: --cursor "),
            "{}",
            stderr(&first)
        );
        // Split at its line end the key would be two others.
        let all = run(node, words);
        assert_eq!(stdout(&all), "a\nbase64:Ygpj\nd\n");
        assert!(stderr(&all).contains("--null"), "{}", stderr(&all));
        assert_eq!(ok(node, &[words, &["--null"]].concat()), "a\0b\nc\0d\0");
    }
}

#[tokio::test]
async fn values_are_cut_for_people_only() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let long = "x".repeat(5_000);
    ok(node, &["put", "k", &long]);
    for words in [
        &["scan"][..],
        &["history", "k"],
        &["watch", "--from-revision", "2", "--limit", "1"],
    ] {
        assert!(ok(node, words).contains(&long), "{words:?}");
    }
}

/// Imported records have the same TTL as the exported ones.
#[tokio::test]
async fn what_one_command_prints_another_takes() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["put", "number", "7", "--json"]);
    ok(node, &["put", "brief", "v", "--ttl", "1h"]);
    assert!(
        run_with_input(node, &["put", "bytes", "-"], &[0, 255])
            .status
            .success()
    );
    let page: Value = serde_json::from_str(&ok(node, &["scan", "-o", "json"])).unwrap();
    let items = page["items"].as_array().unwrap().iter();
    let lines: String = items.map(|item| format!("{item}\n")).collect();
    for key in ["number", "brief", "bytes"] {
        ok(node, &["delete", key]);
    }
    // Some editors put a mark before the text.
    let lines = format!("\u{feff}{lines}");
    let put = run_with_input(node, &["put-many", "-"], lines.as_bytes());
    assert!(put.status.success(), "{}", stderr(&put));
    assert_eq!(ok(node, &["get", "number"]), "7\n");
    assert_eq!(run(node, &["get", "bytes", "--raw"]).stdout, [0, 255]);
    assert!(ok(node, &["ttl", "brief"]).contains('m'));
    let put = run_with_input(node, &["put-many", "-"], b"\n{\"key\":\"\",\"value\":1}");
    assert!(stderr(&put).contains("line 2: "), "{}", stderr(&put));
}

#[tokio::test]
async fn an_export_of_any_size_is_imported_as_it_was() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let lines: String = (0..1_203)
        .map(|number| format!("{{\"key\":\"n:{number:04}\",\"value\":{number}}}\n"))
        .collect();
    let imported = run_with_input(node, &["import", "-"], lines.as_bytes());
    assert_eq!(stdout(&imported), "wrote 1203 records\n", "{}", stderr(&imported));
    ok(node, &["put", "n:brief", "v", "--ttl", "1h"]);
    ok(node, &["lease", "grant", "1h", "--id", "7"]);
    ok(node, &["put", "n:leased", "v", "--lease", "7"]);

    let exported = run(node, &["export", "n:"]);
    assert_eq!(stdout(&exported).lines().count(), 1_204);
    assert!(
        stderr(&exported).contains("left out 1 key with a lease"),
        "{}",
        stderr(&exported)
    );
    ok(node, &["query", "--delete", "--prefix", "n:"]);
    let imported = run_with_input(node, &["import", "-"], &exported.stdout);
    assert!(imported.status.success(), "{}", stderr(&imported));
    assert_eq!(ok(node, &["get", "n:1202"]), "1202\n");
    assert!(ok(node, &["ttl", "n:brief"]).contains('m'));

    // What is whole before a mistake stays, and the rest can follow.
    let lines = format!("{lines}{{\"key\":\"n:last\"}}\n");
    let broken = run_with_input(node, &["import", "-"], lines.as_bytes());
    assert_eq!(broken.status.code(), Some(4));
    let said = stderr(&broken);
    assert!(
        said.contains("line 1204: `value` is missing") && said.contains("--from-line 1001"),
        "{said}"
    );
    let lines = lines.replace("\"n:last\"", "\"n:last\",\"value\":1");
    let rest = run_with_input(node, &["import", "-", "--from-line", "1001"], lines.as_bytes());
    assert_eq!(stdout(&rest), "wrote 204 records\n");
}

#[tokio::test]
async fn everything_is_deleted_only_when_that_is_said() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["put", "a", "1"]);
    for words in [
        &["query", "--delete"][..],
        &["query", "--delete", "--prefix", ""],
        &["query", "", "--delete", "--limit", "1"],
    ] {
        fails(node, words, 2, "--all");
    }
    ok(node, &["query", "--delete", "--prefix", "b", "--open-prefix"]);
    assert_eq!(ok(node, &["get", "a"]), "1\n");
    assert!(ok(node, &["query", "--delete", "--all"]).contains("1 key deleted"));
    fails(node, &["get", "a"], 3, "not_found");
    // Empty filters are those of unset variables.
    ok(node, &["put", "a", "1"]);
    let words = [
        "query", "--delete", "--all", "--prefix", "", "--glob", "", "--limit", "9",
    ];
    assert!(ok(node, &words).contains("1 key deleted"));
}

#[tokio::test]
async fn keys_that_no_url_can_hold_are_like_others() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    assert!(
        run_with_input(node, &["put", ".", "-"], &[0, 255])
            .status
            .success()
    );
    assert_eq!(run(node, &["get", ".", "--raw"]).stdout, [0, 255]);
    ok(node, &["put", "..", r#"{"a":1.5}"#, "--json", "--ttl", "1h"]);
    for key in ["..", "."] {
        ok(node, &["put", "like", r#"{"a":1.5}"#, "--json", "--ttl", "1h"]);
        let fields = |words: &[&str]| {
            let printed = run(node, &[words, &["-o", "json"]].concat());
            let printed: Value = serde_json::from_slice(&printed.stdout).unwrap();
            printed.as_object().unwrap().keys().cloned().collect::<Vec<_>>()
        };
        assert_eq!(fields(&["get", key]), fields(&["get", "like"]));
        assert_eq!(fields(&["ttl", key]), fields(&["ttl", "like"]));
        assert_eq!(fields(&["touch", key]), fields(&["touch", "like"]));
        assert_eq!(ok(node, &["ttl", key]), "never expires\n");
        assert_eq!(fields(&["delete", key]), fields(&["delete", "like"]));
        assert_eq!(ok(node, &["delete", key]), "nothing to delete\n");
        for words in [&["get", key][..], &["touch", key], &["ttl", key]] {
            fails(node, words, 3, &format!("no such key: {key}"));
        }
        ok(node, &["put", key, "1", "--if-absent"]);
        assert_eq!(
            ok(node, &["incr", key]),
            "2
"
        );
        assert!(ok(node, &["history", key]).contains("delete"));
    }
    // Nor may a name lead to another request.
    ok(node, &["role", "create", "r", "--permissions", "read"]);
    assert!(!run(node, &["token", "take", "..", "r"]).status.success());
    ok(node, &["role", "show", "r"]);
}

#[tokio::test]
async fn a_watch_ends_when_its_reader_is_gone() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["put", "k", "1"]);
    let mut watch = Running::start(node, &["watch", "k", "--from-revision", "2"]);
    assert!(watch.line().ends_with("k  1"));
    let mut child = watch.stop_reading();
    let status = eventually("it ends", async || child.try_wait().unwrap()).await;
    assert!(status.success());
}

fn with(node: &Node, variables: &[(&str, &str)], words: &[&str]) -> Output {
    let mut command = concord();
    command.env("CONCORD_ENDPOINTS", node.http.to_string());
    command
        .envs(variables.iter().copied())
        .args(words)
        .stdin(Stdio::null());
    command.output().unwrap()
}

#[tokio::test]
async fn empty_variables_are_not_set_and_addresses_are_taken_as_written() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let names = [
        "CONCORD_CONTEXT",
        "CONCORD_TIMEOUT",
        "CONCORD_OUTPUT",
        "CONCORD_CA_CERT",
        "CONCORD_TOKEN",
        "CONCORD_PEERS_JOIN",
        "CONCORD_CONFIG",
    ];
    let empty = names.map(|name| (name, ""));
    for words in [&["ready"][..], &["config", "check"]] {
        let output = with(node, &empty, words);
        assert!(output.status.success(), "{words:?}: {}", stderr(&output));
    }
    ok(node, &["put", "k", "v"]);
    for endpoints in [
        format!("http://{}/api/v1", node.http),
        format!(" {} , ", node.http),
    ] {
        let output = with(node, &[("CONCORD_ENDPOINTS", &endpoints)], &["get", "k"]);
        assert_eq!(stdout(&output), "v\n", "{}", stderr(&output));
    }
    let elsewhere = format!("http://{}/elsewhere", node.http);
    let output = with(node, &[("CONCORD_ENDPOINTS", &elsewhere)], &["get", "k"]);
    assert_eq!(output.status.code(), Some(4), "{}", stderr(&output));
}

#[test]
fn a_node_prints_the_address_on_which_it_listens() {
    let here = tempfile::tempdir().unwrap();
    std::fs::write(here.path().join("secret"), "a secret for tests only").unwrap();
    let mut start = concord();
    start.args([
        "start",
        "--http",
        "127.0.0.1:0",
        "--cluster-secret-file",
        "secret",
    ]);
    start.args(["--peer", "127.0.0.1:0", "--advertise", "127.0.0.1:1"]);
    start
        .current_dir(here.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = start.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut addresses = lines.map_while(Result::ok).filter_map(|line| {
        let address = line.strip_prefix("peers listening on ")?;
        Some(address.parse::<SocketAddr>().unwrap())
    });
    let address = addresses.next();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(address.unwrap().port() > 1, "{address:?}");
}

#[test]
fn a_check_reports_all_errors_also_inside_concord_lock() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "node_id = 0\n[http]\nlisen = \"a:1\"\n").unwrap();
    let path = file.path().to_str().unwrap();
    let check = |words: &[&str]| concord().args(["config", "check"]).args(words).output().unwrap();
    for words in [&[path][..], &["--config", path]] {
        let output = check(words);
        assert_eq!(output.status.code(), Some(2));
        let said = stderr(&output);
        assert!(said.contains(":1: ") && said.contains(":3: "), "{said}");
    }
    std::fs::write(file.path(), "[logging]\nfilter = \"concord=loudly\"\n").unwrap();
    let output = check(&[path]);
    assert!(stderr(&output).contains("logging.filter"), "{}", stderr(&output));
    std::fs::write(
        file.path(),
        "[http]\nlisten = \"127.0.0.1:4000\"\n[metrics]\nlisten = \"127.0.0.1:4000\"\n",
    )
    .unwrap();
    let output = check(&[path]);
    assert!(stderr(&output).contains("same address"), "{}", stderr(&output));
    let mut malformed = concord();
    malformed
        .env("CONCORD_AUTH_MODE", "on")
        .env("CONCORD_ROOT_TOKEN", "short");
    let output = malformed.args(["config", "check"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
    std::fs::write(file.path(), "").unwrap();
    let mut held = concord();
    held.env("CONCORD_LOCK_KEY", "lock:a#1")
        .env("CONCORD_LOCK_TOKEN", "7");
    let output = held.args(["config", "check", path]).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
}
