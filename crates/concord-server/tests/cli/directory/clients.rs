//! Commands as clients of `concord serve`, and who may raise the machine version of its store (ADR 143).

use std::fs;
use std::path::Path;

use concord_core::version::MachineVersion;

use super::rules::declare;
use super::server::{Server, command, control, copy, files, health, pass};
use super::{Running, fails, json, ok, run, stderr};
use crate::process::{concord, eventually};

/// Returns the process that runs the node.
fn owner(dir: &Path) -> Option<i64> {
    let sign: serde_json::Value = serde_json::from_slice(&fs::read(dir.join("running.json")).ok()?).ok()?;
    sign.get("process")?.as_i64()
}

fn is_served(dir: &Path) -> bool {
    let server = fs::read_to_string(dir.join("http.pid")).unwrap_or_default();
    owner(dir).is_some_and(|owner| server.trim().parse() == Ok(owner))
}

fn machine_version(dir: &Path) -> u64 {
    json(dir, "status")
        .pointer("/machine/version")
        .unwrap()
        .as_u64()
        .unwrap()
}

#[test]
fn a_command_that_writes_starts_the_server_and_one_that_reads_changes_no_file() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    Server::start(dir);
    for line in ["put k v", "health", "backup create"] {
        control(dir, "--stop");
        fs::remove_file(dir.join("concord.log")).unwrap();
        ok(dir, line);
        let log = fs::read_to_string(dir.join("concord.log")).unwrap();
        assert!(
            log.contains("the command that has started it ends"),
            "{line}: {log}"
        );
    }
    control(dir, "--stop");
    let before = files(dir);
    for line in ["get k", "scan", "status", "ready", "backup list", "lock list"] {
        ok(dir, line);
    }
    assert!(files(dir) == before);
}

#[tokio::test]
async fn a_command_keeps_its_server_and_starts_the_next_one_after_a_kill() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let mut server = Server::start_by(&mut command(dir, "1s"), dir);
    let job = "echo held; exec sleep 600";
    let mut holder = Running::start_before(dir, &["lock", "l", "--ttl", "2m", "--", "sh", "-c", job]);
    assert_eq!(holder.line(), "held\n");
    server.client = None;
    pass(3).await;
    assert_eq!(Server::running(dir).process, server.process);

    let killed = owner(dir);
    server.kill().await;
    let is_replaced = async || (owner(dir) != killed && is_served(dir)).then_some(());
    eventually("the command starts the next server", is_replaced).await;
    assert!(!run(dir, "lock l --wait 0s -- true").status.success());
}

#[tokio::test]
async fn i37_a_command_ends_only_after_the_archive_has_its_write() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    declare(
        dir,
        "[backup]\ndir = '../backups'\ncontinuous = true\narchive_interval = '1m'",
    );
    let server = Server::start(dir);
    let written = json(dir, "put k v");
    server.kill().await;
    assert_eq!(
        json(dir, "backup list").pointer("/archive/newest/revision"),
        written.get("revision")
    );
}

#[tokio::test]
async fn i35_only_a_restart_raises_the_machine_version_of_an_existing_store() {
    let root = tempfile::tempdir().unwrap();
    let newest = u64::from(MachineVersion::NEWEST.get());
    let new = &root.path().join("new");
    Server::start(new).ask("POST kv/n/increment", "value");
    assert_eq!(machine_version(new), newest);

    // The store of an earlier release, as if its server had created it.
    let dir = &root.path().join("old");
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/release-0.4.0/data");
    copy(&released, dir);
    declare(dir, "");
    let older = machine_version(dir);
    assert!(older < newest);
    let server = Server::start(dir);
    server.ask("POST kv/counted/increment", "value");
    ok(dir, "put written v");
    fails(
        dir,
        "index create lower lower($.name)",
        "`concord serve --restart`",
    );
    let (code, found) = health(dir, "settings");
    assert!(
        code == 0 && found.starts_with("warning") && found.contains("no way back"),
        "{found}"
    );
    assert_eq!(machine_version(dir), older);

    let restart = || concord().arg("serve").arg(dir).arg("--restart").output().unwrap();
    let raised = restart();
    assert!(
        stderr(&raised).contains(&format!("from {older} to {newest}")),
        "{raised:?}"
    );
    assert_eq!(stderr(&restart()), "");
    assert_eq!(machine_version(dir), newest);
    assert!(health(dir, "settings").1.starts_with("ok"));
}
