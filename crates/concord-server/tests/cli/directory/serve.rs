//! `concord serve`: its start and its end, kills, and the directories of other programs.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use concord_kv::Concord;
use concord_kv::config::AuditConfig;
use rustix::process::{Signal, getsid};
use serde_json::Value;

use super::server::{Server, answer, command, control, pass, text};
use super::{config, ok, stderr};
use crate::process::{concord, eventually};

#[tokio::test]
async fn concurrent_starts_leave_one_server_that_keeps_nothing_of_them() {
    let root = tempfile::tempdir().unwrap();
    let relative = Path::new(&"long".repeat(50)).join("data");
    let start = |_| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"exec "$0" serve "$1" --idle 1m 7>&1"#]);
        shell
            .arg(concord().get_program())
            .arg(&relative)
            .current_dir(&root);
        shell
            .env("CONCORD_PROFILE", "invalid")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    };
    for starter in [(); 6].map(start) {
        // The output would not end while the server has descriptor 7.
        assert!(starter.wait_with_output().unwrap().status.success());
    }
    let dir = &root.path().join(relative);
    let server = Server::start(dir);
    assert_eq!(server.ask("POST kv/n/increment", "value"), 1);
    assert_eq!(ok(dir, "get n"), "1\n");
    assert_eq!(getsid(Some(server.process)).unwrap(), server.process);
    assert!(
        !fs::read_to_string(server.in_proc("environ"))
            .unwrap()
            .contains("CONCORD")
    );
    let ports = fs::read_to_string(server.in_proc("net/tcp")).unwrap();
    for file in fs::read_dir(server.in_proc("fd")).unwrap() {
        let target = fs::read_link(file.unwrap().path())
            .unwrap_or_default()
            .display()
            .to_string();
        let inode = target.trim_start_matches("socket:[").trim_end_matches(']');
        assert!(
            ports
                .lines()
                .all(|line| line.split_whitespace().nth(9) != Some(inode))
        );
    }
    let log = fs::read_to_string(dir.join("concord.log")).unwrap();
    assert_eq!(log.matches("serving http.sock").count(), 1, "{log}");
    assert_eq!(
        fs::metadata(dir.join("http.sock")).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[tokio::test]
async fn a_lock_outlasts_a_kill_but_runs_out_after_an_idle_end() {
    let root = tempfile::tempdir().unwrap();
    let mut server = Server::start(root.path());
    let id = format!(
        "x-concord-write-id: {}-{:032x}\r\n",
        server.ask("GET write-position", "position"),
        1
    );
    assert_eq!(answer(server.send(&id, "POST kv/n/increment"), "value"), 1);
    let lease = server.ask(r#"POST locks/l {"ttl":6}"#, "lease");
    for signal in [Signal::KILL, Signal::TERM] {
        server.signal(signal);
        server.ended().await;
        pass(7).await;
        server = Server::start(root.path());
        assert_eq!(
            server.ask(
                &format!(r#"POST locks/l/keep_alive {{"lease":{lease}}}"#),
                "lease"
            ),
            lease
        );
        assert_eq!(answer(server.send(&id, "POST kv/n/increment"), "value"), 1);
    }
    server.client = None;
    server.ended().await;
    assert!(!root.path().join("http.sock").exists() && !root.path().join("http.pid").exists());
    pass(4).await;
    assert!(Server::start(root.path()).ask("POST locks/l", "token").is_u64());
}

#[tokio::test]
async fn the_settings_of_the_directory_apply_and_a_failed_start_names_them() {
    let root = tempfile::tempdir().unwrap();
    let (dir, settings) = (root.path(), root.path().join("concord.toml"));
    for (content, named) in [
        ("unknown = 1", "unknown"),
        ("http.listen = '127.0.0.1:0'", "no port"),
    ] {
        fs::write(&settings, content).unwrap();
        let output = command(dir, "1s").output().unwrap();
        let said = stderr(&output);
        assert!(
            output.status.code() == Some(2) && said.contains("concord.toml") && said.contains(named),
            "{said}"
        );
        assert_eq!(fs::read_dir(dir).unwrap().count(), 1);
    }
    fs::remove_file(&settings).unwrap();
    let first = Server::start(dir);
    first.signal(Signal::KILL);
    first.ended().await;
    ok(dir, "put k v");
    control(dir, "--stop");
    fs::write(
        &settings,
        "audit.enabled = true\nhttp.header_timeout = '500ms'\nhttp.idle_timeout = '500ms'",
    )
    .unwrap();
    fs::write(dir.join("concord.log"), vec![b'\n'; 1 << 20]).unwrap();
    let server = Server::start(dir);
    assert!(fs::metadata(dir.join("concord.log")).unwrap().len() < 1 << 20);
    // The silent client keeps its connection, and so the server.
    pass(5).await;
    assert_eq!(
        server.ask(r#"DELETE kv/k {"mod_revision":1}"#, "code"),
        "invalid_request"
    );
    let token = ok(dir, "token create --role viewer");
    for (header, code) in [
        ("content-encoding: gzip\r\n", "unsupported"),
        ("authorization: Basic eA==\r\n", "unauthorized"),
        (
            &format!("authorization: Bearer {}\r\n", token.trim()),
            "forbidden",
        ),
    ] {
        assert_eq!(
            answer(server.send(header, r#"PUT kv/k {"value":1}"#), "code"),
            code
        );
    }
    assert_eq!(
        server.ask(r#"POST limiters/l/acquire {"rate":1,"per":1}"#, "granted"),
        true
    );
    assert!(text(server.send("", "GET /metrics")).contains("/api/v1/limiters/{name}/acquire"));
    let is_audited = || {
        let lines = ok(dir, "audit export");
        lines
            .lines()
            .any(|line| line.contains("txn") && line.contains(&std::process::id().to_string()))
    };
    eventually("the audit log names the client", async || {
        is_audited().then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_server_of_a_deleted_directory_leaves_the_new_one_alone() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let old = Server::start(dir);
    assert_eq!(old.ask("POST kv/n/increment", "value"), 1);
    old.signal(Signal::STOP);
    let is_stopped = |task: fs::DirEntry| {
        fs::read_to_string(task.path().join("stat")).is_ok_and(|stat| stat.contains(") T "))
    };
    eventually("all threads of the server stop", async || {
        let tasks = fs::read_dir(old.in_proc("task")).unwrap();
        tasks.flatten().all(is_stopped).then_some(())
    })
    .await;
    let _pending = old.send("", "POST cluster/snapshot");
    let new = std::panic::catch_unwind(|| {
        fs::remove_dir_all(dir).unwrap();
        Server::start(dir)
    });
    old.signal(Signal::CONT);
    old.ended().await;
    let new = new.unwrap();
    assert_eq!(new.ask("POST kv/n/increment", "value"), 1);
    assert_eq!(Server::start(dir).process, new.process);
    assert_eq!(fs::read_dir(dir.join("snapshots")).map_or(0, Iterator::count), 0);
    fs::remove_file(dir.join("http.sock")).unwrap();
    assert_eq!(Server::start(dir).ask("POST kv/n/increment", "value"), 2);
}

#[tokio::test]
async fn a_server_removes_no_file_while_its_directory_is_being_deleted() {
    let root = tempfile::tempdir().unwrap();
    let server = Server::start(root.path());
    assert_eq!(server.ask("POST kv/n/increment", "value"), 1);
    fs::remove_file(root.path().join("http.sock")).unwrap();
    server.ended().await;
    assert!(root.path().join("http.pid").exists());
}

#[tokio::test]
async fn a_server_that_has_lost_its_log_keeps_the_data_until_it_is_stopped() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let run = |words: &[&str]| concord().args(words).current_dir(dir).output().unwrap();
    assert_eq!(Server::start(dir).ask("POST kv/n/increment", "value"), 1);
    control(dir, "--stop");
    // The command that has started the server ends, and the server is idle.
    run(&["--dir", ".", "lock", "l", "--", "rm", "-r", "log"]);
    let mut server = Server::running(dir);
    server.client = None;
    pass(12).await;
    for flag in ["--restart", "--service"] {
        let refused = run(&["serve", ".", flag]);
        assert!(stderr(&refused).contains("the only copy"), "{refused:?}");
    }
    let program = Concord::open(config(dir)).await.unwrap();
    assert!(program.get("n").eventual().await.unwrap().data.is_some());
    program.shutdown().await.unwrap();

    assert_eq!(Server::running(dir).process, server.process);
    control(dir, "--stop");
    server.ended().await;
}

#[test]
fn an_open_connection_writes_nothing_into_a_deleted_directory() {
    let root = tempfile::tempdir().unwrap();
    let mut client = Server::start(root.path()).client.unwrap();
    drop(root);
    let request = "POST /api/v1/kv/n/increment HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let mut answer = String::new();
    drop(
        client
            .write_all(request.as_bytes())
            .and_then(|()| client.read_to_string(&mut answer)),
    );
    assert!(answer.is_empty() || answer.contains("shutting_down"), "{answer}");
}

#[tokio::test]
async fn i30_a_stand_in_keeps_watches_and_locks_while_its_program_comes_and_goes() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let open = async || {
        Concord::open(config(dir).audit(AuditConfig::new()))
            .await
            .unwrap()
    };
    let needs = || {
        let record: Value = serde_json::from_slice(&fs::read(dir.join("program.json")).unwrap()).unwrap();
        record["program"].clone()
    };
    let mut program = Some(open().await);
    let (recorded, server) = (needs(), Server::start(dir));
    let follow = |line| BufReader::new(server.send("", line)).lines().map(Result::unwrap);
    let (mut changes, mut leaders) = (follow("GET watch?prefix=k"), follow("GET elections/e/observe"));
    assert!(changes.any(|line| line.contains("progress")));
    let mut lease = server.ask(r#"POST elections/e {"ttl":600,"value":0}"#, "lease");
    let lock = server.ask(r#"POST locks/l {"ttl":600}"#, "lease");
    for round in 1..=3 {
        let waiting = server.send(
            "",
            &format!(r#"POST elections/e {{"ttl":600,"wait":"1m","value":"v{round}"}}"#),
        );
        let waits = async || server.ask("GET elections/e", "waiting").get(0).cloned();
        eventually("the candidate waits", waits).await;
        match program.take() {
            Some(db) => db.shutdown().await.unwrap(),
            None => assert!(!program.insert(open().await).is_guest()),
        }
        assert_eq!(server.ask("POST kv/k/increment?timeout=1m", "value"), round);
        assert_eq!(server.ask("GET kv/k", "value"), round);
        assert!(changes.any(|line| line.contains(&format!(r#""value":{round}"#))));
        server.ask(&format!("DELETE elections/e?lease={lease}"), "revision");
        lease = answer(waiting, "lease");
        assert!(leaders.any(|line| line.contains(&format!("v{round}"))));
        assert_eq!(server.ask("GET locks/l", "holder")["lease"], lock);
    }
    server.signal(Signal::TERM);
    server.ended().await;
    assert_eq!(needs(), recorded);
    assert_eq!(ok(dir, "audit export").matches(r#""increment""#).count(), 3);
    ok(dir, "audit verify");

    let unshared = Concord::open(concord_kv::Config::at(dir).own_thread())
        .await
        .unwrap();
    let refused = command(dir, "1s").output().unwrap();
    assert!(
        !refused.status.success() && stderr(&refused).contains("shared"),
        "{}",
        stderr(&refused)
    );
    unshared.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_guest_answers_every_route_and_takes_over_from_a_killed_owner() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let mut start = concord();
    start
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(dir)
        .env("CONCORD_SHARED", "true");
    let mut owner = super::Running(
        start
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    owner.line();
    let server = Server::start(dir);
    let document: Value = serde_json::from_str(&concord_http::openapi_json().unwrap()).unwrap();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let line = format!("{} {}", method.to_uppercase(), path.replace(['{', '}'], ""));
            let status = BufReader::new(server.send("", &line)).lines().next();
            assert!(
                status.is_some_and(|status| !status.unwrap().contains(" 500 ")),
                "{line}"
            );
        }
    }
    let lease = server.ask(r#"POST locks/l {"ttl":600}"#, "lease");
    let writes = [(); 20].map(|()| server.send("", "POST kv/n/increment?timeout=1m"));
    drop(owner);
    let mut sums = writes.map(|write| answer(write, "value").as_u64().unwrap());
    sums.sort_unstable();
    assert!(sums.into_iter().eq(1..=20), "{sums:?}");
    assert_eq!(server.ask("GET locks/l", "holder")["lease"], lease);
}
