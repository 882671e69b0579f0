//! `concord registry register`: what stops its command and what does not, and which processes get a signal.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use concord_remote::http::Request;
use rustix::process::{Signal, kill_process_group};
use serde_json::{Value, json};

use super::recipes::{Running, shown};
use super::tenants::Site;
use super::{fails, ok, stderr};
use crate::process::{Cluster, Node, eventually, free_address, run};

/// Answers each line, so that a test can tell that the command still runs.
pub(super) const ECHO: [&str; 4] = ["--", "sh", "-c", "echo in; exec cat"];
const REGISTER: [&str; 5] = ["registry", "register", "web", "one", "a:1"];

/// A server with a worker. Both report SIGTERM, and the server stops its worker at the next line of its input.
pub(super) const SERVER: &str = r#"trap 'echo server' TERM
sh -c 'trap "echo worker; exit" TERM; echo in; while kill -0 $TEST; do sleep 0.05; done' &
until read -r line; do [ -z "$ended" ] || break; ended=1; done; kill -KILL $!; echo end"#;

pub(super) fn register(node: &Node, words: &[&str]) -> Running {
    Running::start_through(
        &["env", &lifetime_variable()],
        node,
        &[&REGISTER[..], words].concat(),
    )
}

/// Lets a script end with the test, even if that fails.
pub(super) fn lifetime_variable() -> String {
    format!("TEST={}", std::process::id())
}

pub(super) async fn instances(node: &Node) -> Vec<Value> {
    let service = shown(node, "services/web").await;
    service.get("instances").unwrap().as_array().unwrap().clone()
}

/// Waits until the service has an instance, and returns it.
pub(super) async fn listed(node: &Node) -> Value {
    eventually("it is listed", async || instances(node).await.pop()).await
}

pub(super) async fn unlisted(node: &Node) {
    eventually("it is not listed", async || {
        instances(node).await.is_empty().then_some(())
    })
    .await;
}

#[track_caller]
pub(super) fn assert_runs(command: &mut Running) {
    command.write("alive\n");
    assert_eq!(command.line(), "alive");
}

/// Skips other notes, and fails at the end of the output.
#[track_caller]
pub(super) fn wait_for_note(command: &mut Running, text: &str) {
    let mut notes = std::iter::repeat_with(|| command.error_line()).take_while(|line| !line.is_empty());
    assert!(
        notes.any(|line| line.starts_with("note: ") && line.contains(text)),
        "{text}"
    );
}

pub(super) async fn stop(mut command: Running) {
    command.signal(Signal::TERM);
    assert_eq!(command.exit_code().await, Some(143));
}

/// Returns a program that runs scripts, but does not count as a shell. It stands for a server.
pub(super) fn server_program(folder: &Path) -> String {
    let path = folder.join("server");
    std::os::unix::fs::symlink("/bin/sh", &path).unwrap();
    path.to_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_reload_reaches_only_the_command_and_keeps_the_instance() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let script = "trap 'echo reload' HUP; trap 'echo resize' WINCH; sleep 600 & echo in; while kill -0 $!; do wait; done";
    let mut command = register(node, &["--ttl", "1h", "--", "sh", "-c", script]);
    assert_eq!(command.line(), "in");
    let before = listed(node).await;
    for (signal, line) in [
        (Signal::HUP, "reload"),
        (Signal::WINCH, "resize"),
        (Signal::HUP, "reload"),
    ] {
        command.signal(signal);
        assert_eq!(command.line(), line);
        assert_eq!(instances(node).await, std::slice::from_ref(&before));
    }
    stop(command).await;

    // A command that dies of it is deregistered, and so is an instance without a command.
    for (words, code) in [(&ECHO[..], 129), (&[], 0)] {
        let mut command = register(node, &[&["--ttl", "1h"], words].concat());
        assert_ne!(command.line(), "");
        command.signal(Signal::HUP);
        assert_eq!(command.exit_code().await, Some(code));
        assert_eq!(instances(node).await, [] as [Value; 0]);
    }
}

#[tokio::test]
async fn a_signal_to_end_reaches_a_server_but_not_its_workers() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    let server = server_program(folder.path());
    let direct = [&server, "-c", SERVER];
    let inner = r#"trap : TERM; "$0" -c "$1"; :"#;
    let below_shells = [
        "sh",
        "-c",
        r#"trap : TERM; sh -c "$@"; :"#,
        "sh",
        inner,
        &server,
        SERVER,
    ];
    for words in [&direct[..], &below_shells] {
        for is_removed in [false, true] {
            let mut command = register(node, &[&["--grace", "1m", "--"], words].concat());
            assert_eq!(command.line(), "in");
            if is_removed {
                ok(node, &["delete", "service:web#one"]);
            } else {
                command.signal(Signal::TERM);
            }
            assert_eq!(command.line(), "server");
            // The request takes longer than a worker needs to report a signal.
            ok(node, &["registry", "list"]);
            command.write("stop\n");
            assert_eq!([command.line(), command.line()], ["end", ""], "{words:?}");
            assert_eq!(command.exit_code().await, Some(if is_removed { 3 } else { 0 }));
        }
    }
}

#[tokio::test]
async fn a_script_stops_without_its_grace() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let child = "sh -c 'echo in; exec cat' <&3";
    for script in [
        format!("{child}; :"),
        format!("{child} | cat & wait"),
        format!("( ({child}; :) &); cat"),
    ] {
        let script = format!("exec 3<&0; {script}");
        let mut command = register(node, &["--grace", "1h", "--", "sh", "-c", &script]);
        assert_eq!(command.line(), "in");
        // The request takes longer than a shell needs to start its other processes.
        ok(node, &["registry", "list"]);
        stop(command).await;
    }
}

#[tokio::test]
async fn a_reload_of_the_whole_group_arrives_once() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let script =
        "trap 'echo reload' HUP; trap 'echo next' USR1; echo in; while kill -0 $TEST; do sleep 0.05; done";
    let words = [&REGISTER[..], &["--", "sh", "-c", script]].concat();
    let mut command = Running::start_through(&["setsid", "env", &lifetime_variable()], node, &words);
    assert_eq!(command.line(), "in");
    // A forwarded signal shows that the supervisor has started.
    command.signal(Signal::USR1);
    assert_eq!(command.line(), "next");
    kill_process_group(command.pid(), Signal::HUP).unwrap();
    assert_eq!(command.line(), "reload");
    command.signal(Signal::USR1);
    assert_eq!(command.line(), "next");
    assert_eq!(instances(node).await.len(), 1);
    stop(command).await;
}

#[tokio::test]
async fn what_outlasts_a_removed_command_is_ended() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    let server = server_program(folder.path());
    let script =
        r#"sh -c 'trap "echo worker" TERM; echo in; while kill -0 $TEST; do sleep 0.05; done' & wait"#;
    let mut command = register(node, &["--grace", "1s", "--", &server, "-c", script]);
    assert_eq!(command.line(), "in");
    ok(node, &["delete", "service:web#one"]);
    assert_eq!([command.line(), command.line()], ["worker", ""]);
    assert_eq!(command.exit_code().await, Some(3));
}

#[tokio::test]
async fn a_command_that_cannot_run_replaces_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut running = register(node, &ECHO);
    assert_eq!(running.line(), "in");
    let before = instances(node).await;
    let folder = tempfile::tempdir().unwrap();
    let script = |name: &str, text: &str, mode: u32| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        path.to_str().unwrap().to_owned()
    };
    for (program, exit, code) in [
        ("no-such-program", 127, "no_such_command"),
        ("/no/such/program", 127, "no_such_command"),
        ("", 127, "no_such_command"),
        ("/", 126, "not_runnable"),
        (&script("plain", "#!/bin/sh\n", 0o644), 126, "not_runnable"),
        (
            &script("moved", "#! /no/such/python -u\n", 0o755),
            127,
            "/no/such/python",
        ),
        (
            &script("by-env", "#!/usr/bin/env no-such-node\n", 0o755),
            127,
            "no-such-node",
        ),
    ] {
        fails(node, &[&REGISTER[..], &["--", program]].concat(), exit, code);
        assert_eq!(instances(node).await, before, "{program}");
    }
    assert_runs(&mut running);
    stop(running).await;
    for text in ["echo in\n", "#!/usr/bin/env sh\necho in\n"] {
        let program = script("good", text, 0o755);
        assert_eq!(ok(node, &[&REGISTER[..], &["--", &program]].concat()), "in\n");
    }
}

#[tokio::test]
async fn a_command_that_daemonizes_gets_a_note() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut command = register(node, &["--", "setsid", "--fork", "cat"]);
    assert_eq!(command.exit_code().await, Some(0));
    command.end_input();
    wait_for_note(&mut command, "left a daemon");
    assert_eq!(stderr(&run(node, &[&REGISTER[..], &["--", "true"]].concat())), "");
}

#[tokio::test]
async fn a_command_starts_in_an_outage_and_its_late_listing_replaces() {
    let mut cluster = Cluster::start(3).await;
    let former = Request::put("/api/v1/services/web/instances/one");
    let former = former.json(&json!({"value": "former", "ttl": "1h"}));
    cluster.client().send(&former).await.unwrap();
    cluster.node(2).kill();
    cluster.node(3).kill();
    let mut command = register(&cluster.nodes[0], &[&["--timeout", "1s"], &ECHO[..]].concat());
    assert_eq!(command.line(), "in");
    wait_for_note(&mut command, "cannot register `one` now");
    eventually("without a command, the outage is an error", async || {
        let refused = run(&cluster.nodes[0], &[&REGISTER[..], &["--timeout", "1s"]].concat());
        // A leader that has not stepped down yet cannot know the outcome.
        assert!(matches!(refused.status.code(), Some(7 | 8)), "{refused:?}");
        (refused.status.code() == Some(7)).then_some(())
    })
    .await;
    cluster.start_all();
    cluster.ready().await;
    wait_for_note(&mut command, "`one` is listed now");
    assert_eq!(listed(&cluster.nodes[0]).await["value"], "a:1");
    assert_runs(&mut command);
    stop(command).await;
}

#[tokio::test]
async fn a_command_starts_without_any_node() {
    let cluster = Cluster::of(1);
    let endpoint = free_address().to_string();
    let words = [&REGISTER[..], &["--endpoints", &endpoint]].concat();
    fails(&cluster.nodes[0], &words, 7, "unreachable");
    assert_eq!(
        ok(&cluster.nodes[0], &[&words[..], &["--", "echo", "in"]].concat()),
        "in\n"
    );
}

#[tokio::test]
async fn a_failed_deregistration_is_repeated_while_the_command_ends() {
    let mut cluster = Cluster::start(1).await;
    let script = "trap 'echo ending; exec cat' TERM; echo in; read line";
    let words = ["--ttl", "1h", "--timeout", "1s", "--", "sh", "-c", script];
    let mut command = register(&cluster.nodes[0], &words);
    assert_eq!(command.line(), "in");
    cluster.node(1).kill();
    command.signal(Signal::TERM);
    assert_eq!(command.line(), "ending");
    cluster.start_all();
    cluster.ready().await;
    unlisted(&cluster.nodes[0]).await;
    command.end_input();
    assert_eq!(command.exit_code().await, Some(0));
}

fn copy_files(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp")
        .arg("-aT")
        .args([from, to])
        .status();
    assert!(copied.unwrap().success());
}

/// Copies the directory of the only node, and starts a registered command. Then the node restarts on the copy, and the command
/// is paused.
async fn restart_on_older_copy(cluster: &mut Cluster, ttl: &str) -> Running {
    let copy = tempfile::tempdir().unwrap();
    cluster.node(1).kill();
    copy_files(cluster.node(1).data_dir(), copy.path());
    cluster.start_all();
    cluster.ready().await;
    let mut command = register(cluster.node(1), &[&["--ttl", ttl], &ECHO[..]].concat());
    assert_eq!(command.line(), "in");
    command.signal(Signal::STOP);
    cluster.node(1).kill();
    cluster.node(1).wipe();
    copy_files(copy.path(), cluster.node(1).data_dir());
    cluster.start_all();
    cluster.ready().await;
    command
}

#[tokio::test]
async fn an_instance_returns_to_a_store_from_an_older_copy() {
    // The second copy is ahead of the instance's watch, so that only a renewal notices the loss.
    for (ttl, later_writes) in [("1h", 0), ("6s", 5)] {
        let mut cluster = Cluster::start(1).await;
        let mut command = restart_on_older_copy(&mut cluster, ttl).await;
        let node = &cluster.nodes[0];
        for _ in 0..later_writes {
            ok(node, &["put", "k", "v"]);
        }
        command.signal(Signal::CONT);
        listed(node).await;
        assert_runs(&mut command);
        stop(command).await;
    }
}

#[tokio::test]
async fn the_key_in_an_older_copy_is_a_replacement_only_if_it_lasts() {
    for is_replaced in [false, true] {
        let mut cluster = Cluster::start(1).await;
        let ttl = if is_replaced { "1h" } else { "8s" };
        let other =
            Request::put("/api/v1/services/web/instances/one").json(&json!({"value": "other", "ttl": ttl}));
        cluster.client().send(&other).await.unwrap();
        let mut command = restart_on_older_copy(&mut cluster, if is_replaced { "2s" } else { "1m" }).await;
        let node = &cluster.nodes[0];
        command.signal(Signal::CONT);
        if is_replaced {
            assert_eq!(command.exit_code().await, Some(3));
            assert_eq!(listed(node).await["value"], "other");
            continue;
        }
        eventually("it returns", async || {
            (listed(node).await["value"] == "a:1").then_some(())
        })
        .await;
        assert_runs(&mut command);
        stop(command).await;
    }
}

/// Starts a node with the tenant `acme`, whose token `web` is in the member's file.
async fn site_with_tenant() -> Site {
    let site = Site::start().await;
    site.as_root(&["tenant", "create", "acme", "--max-keys", "2"]);
    let secret = site.as_root(&["token", "create", "--name", "web", "--role", "tenant_acme"]);
    std::fs::write(&site.member, secret).unwrap();
    site
}

fn register_as_member(site: &Site, ttl: &str) -> Running {
    let words = [
        "registry",
        "register",
        "acme#web",
        "one",
        "a:1",
        "--ttl",
        ttl,
        "--token-file",
        &site.member,
    ];
    let mut command = Running::start(site.node(), &[&words[..], &ECHO].concat());
    assert_eq!(command.line(), "in");
    command
}

#[tokio::test]
async fn a_rotated_token_does_not_stop_the_command_but_a_removal_meanwhile_does() {
    let site = site_with_tenant().await;
    let mut command = register_as_member(&site, "1h");
    let before = site.as_root(&["registry", "list", "acme#web"]);
    let secret = site.as_root(&["token", "rotate", "web"]);
    wait_for_note(&mut command, "unauthorized");
    assert_runs(&mut command);
    assert_eq!(site.as_root(&["registry", "list", "acme#web"]), before);
    // A start with that token fails, also if its listing would come later.
    for check in [&[][..], &["--check", &format!("tcp://{}", site.node().http)]] {
        let words = ["registry", "register", "acme#web", "one", "b:1"];
        site.is_refused(
            &[&words[..], check, &["--", "echo", "in"]].concat(),
            6,
            "unauthorized",
        );
    }
    site.as_root(&["delete", "acme:service:web#one"]);
    std::fs::write(&site.member, secret).unwrap();
    assert_eq!(command.exit_code().await, Some(3));
    assert!(
        command.error_line().contains("has removed it"),
        "one note is enough"
    );
}

#[tokio::test]
async fn an_expiry_and_the_return_get_a_note() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut command = register(node, &[&["--ttl", "3s"], &ECHO[..]].concat());
    assert_eq!(command.line(), "in");
    command.signal(Signal::STOP);
    unlisted(node).await;
    command.signal(Signal::CONT);
    wait_for_note(&mut command, "`one` has expired");
    wait_for_note(&mut command, "`one` is listed now");
    stop(command).await;
}

#[tokio::test]
async fn a_spent_quota_does_not_stop_the_command() {
    let site = site_with_tenant().await;
    let mut command = register_as_member(&site, "3s");
    let is_listed = || site.as_root(&["registry", "list", "acme#web"]).contains("a:1");
    command.signal(Signal::STOP);
    eventually("it expires", async || (!is_listed()).then_some(())).await;
    site.as_member(&["put", "acme:filler", "x"]);
    command.signal(Signal::CONT);
    wait_for_note(&mut command, "quota_exceeded");
    assert_runs(&mut command);
    site.as_member(&["delete", "acme:filler"]);
    eventually("it returns", async || is_listed().then_some(())).await;
    stop(command).await;
}

#[tokio::test]
async fn a_command_starts_and_is_listed_under_a_rate_below_the_requests_of_one_step() {
    let site = site_with_tenant().await;
    site.as_root(&["tenant", "update", "acme", "--max-ops-per-sec", "2"]);
    let command = register_as_member(&site, "1h");
    let is_listed = || site.as_root(&["registry", "list", "acme#web"]).contains("a:1");
    eventually("it is listed", async || is_listed().then_some(())).await;
    stop(command).await;
}
