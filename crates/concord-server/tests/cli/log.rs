//! The log of a node on standard error.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use concord_kv::{Concord, Config};
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;

use crate::process::{Cluster, Node, concord, eventually, ready, run};

/// The disk of the log may be full, and the program that reads the log may end first.
#[test]
fn a_node_serves_and_stops_although_its_log_cannot_be_written() {
    let here = tempfile::tempdir().unwrap();
    let mut node = concord()
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(here.path())
        .stdout(Stdio::piped())
        .stderr(File::options().write(true).open("/dev/full").unwrap())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("http listening on")));
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(node.wait().unwrap().success());
}

/// A full disk must not keep a node down after a restart of the machine.
#[test]
fn a_node_serves_although_its_addresses_cannot_be_printed() {
    let here = tempfile::tempdir().unwrap();
    let mut node = concord()
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(here.path())
        .stdout(File::options().write(true).open("/dev/full").unwrap())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(node.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("cannot print the addresses of the node")));
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(lines.any(|line| line.unwrap().contains("stopped")));
    assert!(node.wait().unwrap().success());
}

/// A secret can be revoked because it was stolen, and still be in the settings of a node.
#[tokio::test]
async fn the_log_names_a_revoked_token_that_a_recovery_makes_valid_again() {
    let here = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(here.path())).await.unwrap();
    db.create_token().name("boss").role("admin").await.unwrap();
    let stolen = db.create_token().name("root").role("admin").await.unwrap();
    db.revoke_token("root").await.unwrap();
    db.shutdown().await.unwrap();
    let secret = stolen.secret.expose();
    let mut node = concord()
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(here.path())
        .env("CONCORD_AUTH_MODE", "on")
        .env("CONCORD_AUTH_RECOVER_ROOT", "true")
        .env("CONCORD_ROOT_TOKEN", secret)
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(node.stderr.take().unwrap()).lines();
    let line = lines.find(|line| line.as_ref().unwrap().contains("it is valid again"));
    let line = line.unwrap().unwrap();
    assert!(
        line.contains("WARN") && line.contains(&stolen.id.to_string()),
        "{line}"
    );
    assert!(!line.contains(secret), "{line}");
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(lines.all(|line| !line.unwrap().contains(secret)));
    assert!(node.wait().unwrap().success());
}

/// Clients that wait for a connection get no answer, so the log has to say why.
#[tokio::test]
async fn the_log_says_that_all_connections_are_in_use() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    node.settings("[http]\nconnections_max = 2\n");
    node.start();
    cluster.ready().await;
    let node = cluster.node(1);
    let clients = [
        TcpStream::connect(node.http).await,
        TcpStream::connect(node.http).await,
    ];
    eventually("a warning", async || {
        let log = node.log();
        log.contains("all 2 connections of the http listener are in use")
            .then_some(())
    })
    .await;
    assert!(clients.iter().all(Result::is_ok));
}

/// More people can read a log than the data directory.
#[tokio::test]
async fn a_generated_root_token_goes_to_a_private_file_and_stays_there() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    node.settings("[auth]\nmode = \"on\"\n");
    let file = node.data_dir().join("root-token");
    let works = |node: &Node| {
        run(node, &["--token-file", file.to_str().unwrap(), "token", "list"])
            .status
            .success()
    };
    let mut secrets = Vec::new();
    for _ in 0..2 {
        node.start();
        ready(node).await;
        assert!(works(node));
        secrets.push(fs::read_to_string(&file).unwrap());
        node.kill();
    }
    assert_eq!(secrets[0], secrets[1]);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    // The node never reads the file, so it cannot make a secret valid.
    fs::write(&file, "sk_concord_cm9vdC1yb290LXJvb3Qtcm9vdC1yb290LXJvb3Qtcm8\n").unwrap();
    let mut recovery = node.command();
    recovery.env("CONCORD_AUTH_RECOVER_ROOT", "true");
    node.start_as(recovery);
    ready(node).await;
    assert!(works(node));
    secrets.push(fs::read_to_string(&file).unwrap());
    assert!(!secrets[2].contains("cm9vdC1yb290"));
    let log = node.log();
    assert!(log.contains(file.to_str().unwrap()), "{log}");
    assert!(secrets.iter().all(|secret| !log.contains(secret.trim())), "{log}");
}

/// An operator who has configured a root token may think that the node is protected.
#[tokio::test]
async fn a_node_warns_of_a_root_token_without_authentication() {
    let outside = tempfile::tempdir().unwrap();
    let file = outside.path().join("root.token");
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].settings(&format!(
        "[auth]\nmode = \"off\"\nroot_token_file = \"{}\"\n",
        file.display()
    ));
    cluster.start_all();
    cluster.ready().await;
    let log = cluster.node(1).log();
    let line = log.lines().find(|line| line.contains("root token has no effect"));
    assert!(line.is_some_and(|line| line.contains("WARN")), "{log}");
    assert!(!file.exists(), "the node has not created a token");
}

/// Such a node opens its directory twice.
#[tokio::test]
async fn a_node_that_replaces_damaged_data_logs_each_warning_once() {
    let silent_member = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    fs::create_dir_all(node.data_dir()).unwrap();
    fs::write(node.data_dir().join("identity"), "damaged").unwrap();
    let mut command = node.command();
    command.args(["--peer", "127.0.0.1:0", "--join"]);
    command.arg(silent_member.local_addr().unwrap().to_string());
    node.start_as(command);
    let log = eventually("the start", async || {
        Some(node.log()).filter(|log| log.contains("http listening on"))
    })
    .await;
    assert!(log.contains("gets all data from its cluster again"), "{log}");
    assert_eq!(log.matches("no cluster secret").count(), 1, "{log}");
}

/// The client may not be the person who can repair the disk.
#[tokio::test]
async fn the_log_has_the_reason_why_a_requested_backup_failed() {
    let mut cluster = Cluster::start(1).await;
    let node = cluster.node(1);
    fs::write(node.data_dir().join("backups"), "no directory").unwrap();
    assert_eq!(run(node, &["backup", "create"]).status.code(), Some(10));
    let log = node.log();
    assert!(log.contains("a requested backup failed error="), "{log}");
}

/// A service manager reloads certificates by this signal, also while a node reads a long log.
#[tokio::test]
async fn a_node_that_starts_survives_the_signal_to_reload() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    node.settings("[audit]\nenabled = true\n");
    node.start();
    eventually("the start", async || {
        node.log().contains("opened the audit log").then_some(())
    })
    .await;
    node.signal(Signal::HUP);
    cluster.ready().await;
    let node = cluster.node(1);
    eventually("the reload", async || {
        node.log().contains("checked the certificate files").then_some(())
    })
    .await;
}

#[tokio::test]
async fn quoted_text_begins_no_line_of_the_log_or_of_an_error() {
    let mut cluster = Cluster::of(1);
    let no_directory = cluster.node(1).root.join("b\nFORGED");
    fs::write(&no_directory, "").unwrap();
    let dir = no_directory.to_str().unwrap();
    cluster
        .node(1)
        .settings(&format!("[cluster]\nallow_new = true\n[backup]\ndir = {dir:?}\n"));
    cluster.start_all();
    cluster.ready().await;
    let node = cluster.node(1);
    for key in ["a\nFORGED", "b\nFORGED"] {
        super::ok(node, &["put", key, "--json", r#"{"n":1}"#]);
    }
    let index = ["index", "create", "i\nFORGED", "$.n", "--unique", "--wait"];
    for words in [&index[..], &["backup", "create"]] {
        let failed = run(node, words);
        assert_eq!(super::stderr(&failed).lines().count(), 1, "{failed:?}");
    }
    let log = node.log();
    assert!(log.contains(r"b\nFORGED") && !log.contains("\nFORGED"), "{log}");
}
