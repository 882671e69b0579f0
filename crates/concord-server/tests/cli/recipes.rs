//! `concord lock`, `election` and `registry`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, ChildStdout, Stdio};

use concord_remote::http::Request;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::cli::{fails, ok, stdout};
use crate::process::{Cluster, Node, concord, eventually, run};

/// A command line at work. Whatever it runs ends with its standard input.
pub(crate) struct Running {
    child: Child,
    out: BufReader<ChildStdout>,
}

impl Running {
    pub(crate) fn start(node: &Node, words: &[&str]) -> Self {
        Self::start_at(&node.http.to_string(), words)
    }

    /// Starts the program through others that replace themselves with it, such as `nohup`.
    pub(crate) fn start_through(launchers: &[&str], node: &Node, words: &[&str]) -> Self {
        Self::spawn(launchers, &node.http.to_string(), words)
    }

    fn start_at(endpoints: &str, words: &[&str]) -> Self {
        Self::spawn(&[], endpoints, words)
    }

    fn spawn(launchers: &[&str], endpoints: &str, words: &[&str]) -> Self {
        let mut child = concord_launch::isolated("env")
            // Tests that run in the background of a script ignore some signals, and the program would inherit that.
            .args(cfg!(target_os = "linux").then_some("--default-signal"))
            .args(launchers)
            .arg(concord().get_program())
            .env("CONCORD_CONTEXTS", "")
            .env("CONCORD_ENDPOINTS", endpoints)
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        Self { child, out }
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.out.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Returns the next line of standard error.
    pub(crate) fn error_line(&mut self) -> String {
        let bytes = std::io::Read::bytes(BufReader::with_capacity(1, self.child.stderr.as_mut().unwrap()));
        let line = bytes.map(Result::unwrap).take_while(|byte| *byte != b'\n');
        String::from_utf8(line.collect()).unwrap()
    }

    pub(crate) fn write(&mut self, text: &str) {
        std::io::Write::write_all(self.child.stdin.as_mut().unwrap(), text.as_bytes()).unwrap();
    }

    /// Closes standard input.
    pub(crate) fn end_input(&mut self) {
        self.child.stdin = None;
    }

    /// Stops reading what it prints.
    pub(crate) fn stop_reading(self) -> Child {
        self.child
    }

    pub(crate) async fn exit_code(&mut self) -> Option<i32> {
        let child = &mut self.child;
        eventually("it ends", async || child.try_wait().unwrap())
            .await
            .code()
    }
}

pub(crate) async fn shown(node: &Node, path: &str) -> Value {
    let answer = node.client().send(&Request::get(format!("/api/v1/{path}"))).await;
    answer.unwrap().data().unwrap()
}

/// D-REC-3: the command finds the token that its writes are fenced with, and each has a greater one.
#[tokio::test]
async fn a_command_runs_under_the_lock_and_its_exit_code_comes_back() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut last = 0;
    for code in [0, 7] {
        let script = format!("echo $CONCORD_LOCK_NAME $CONCORD_LOCK_TOKEN $CONCORD_LOCK_KEY; exit {code}");
        let output = run(
            node,
            &["lock", "job:1", "--owner", "me", "--", "sh", "-c", &script],
        );
        assert_eq!(output.status.code(), Some(code));
        let words: Vec<&str> = stdout(&output).split_whitespace().collect();
        let [name, token, key] = words.as_slice() else {
            panic!("{words:?}")
        };
        assert_eq!(*name, "job:1");
        assert!(key.starts_with("lock:job:1#"), "{key}");
        let token: u64 = token.parse().unwrap();
        assert!(token > last);
        last = token;
    }
    assert_eq!(shown(node, "locks/job:1").await["holder"], Value::Null);
    assert_eq!(shown(node, "leases").await["leases"], serde_json::json!([]));
    let output = run(node, &["lock", "job:1", "--", "/no/such/program"]);
    assert_eq!(output.status.code(), Some(127), "as shells have it");
    let output = run(node, &["lock", "job:1", "--", "/"]);
    assert_eq!(output.status.code(), Some(126));
    fails(node, &["lock", "a#b#c", "--", "true"], 4, "invalid_request");
    fails(node, &["lock", "a", "--ttl", "0", "--", "true"], 4, "invalid_ttl");
}

/// D-V3-2: what a killed process held is free when its time is over.
#[tokio::test]
async fn a_killed_command_line_frees_the_lock_after_its_time() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let script = "echo in; cat";
    let mut first = Running::start(node, &["lock", "job", "--ttl", "2s", "--", "sh", "-c", script]);
    assert_eq!(first.line(), "in");
    fails(
        node,
        &["lock", "job", "--wait", "0s", "--", "true"],
        5,
        "condition_failed",
    );
    fails(
        node,
        &["lock", "job", "--wait", "50ms", "--", "true"],
        5,
        "condition_failed",
    );
    let mut second = Running::start(node, &["lock", "job", "--", "sh", "-c", "echo in; exit 3"]);
    first.signal(Signal::KILL);
    assert_eq!(first.exit_code().await, None);
    assert_eq!(second.line(), "in");
    assert_eq!(second.exit_code().await, Some(3));
    assert_eq!(shown(node, "locks/job").await["holder"], Value::Null);
}

#[tokio::test]
async fn a_command_is_ended_when_its_lock_is_lost() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // One that ends when it is asked to, and one that does not.
    for script in ["echo in; exec cat", "trap '' TERM; echo in; exec cat"] {
        let words = [
            "lock", "job", "--ttl", "1h", "--grace", "200ms", "--", "sh", "-c", script,
        ];
        let mut held = Running::start(node, &words);
        assert_eq!(held.line(), "in");
        let key = shown(node, "locks/job").await["holder"]["key"].clone();
        ok(node, &["delete", key.as_str().unwrap()]);
        assert_eq!(held.exit_code().await, Some(3));
        assert_eq!(held.line(), "", "nobody writes there any more: it has ended");
        let mut error = String::new();
        std::io::Read::read_to_string(&mut held.child.stderr.take().unwrap(), &mut error).unwrap();
        assert!(error.contains("lease_not_found"), "{error}");
        assert!(error.contains("its key was deleted"), "{error}");
    }
}

/// I26: the restore ends the watch by which the command follows its key.
#[tokio::test]
async fn a_command_keeps_its_lock_through_a_restore_and_notices_a_later_loss() {
    let cluster = Cluster::start(1).await;
    let (node, desk) = (&cluster.nodes[0], tempfile::tempdir().unwrap());
    let file = desk.path().join("b.backup");
    let file = file.to_str().unwrap();
    ok(node, &["backup", "create", "--to", file]);
    let words = [
        "lock",
        "job",
        "--ttl",
        "1h",
        "--",
        "sh",
        "-c",
        "echo in; exec cat",
    ];
    let mut held = Running::start(node, &words);
    assert_eq!(held.line(), "in");
    let holder = shown(node, "locks/job").await["holder"].clone();
    ok(node, &["backup", "restore", file]);
    assert_eq!(shown(node, "locks/job").await["holder"]["token"], holder["token"]);
    assert!(held.child.try_wait().unwrap().is_none());
    ok(node, &["delete", holder["key"].as_str().unwrap()]);
    assert_eq!(held.exit_code().await, Some(3));
}

#[tokio::test]
async fn signals_are_handed_on_and_end_the_wait() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let script = "trap 'exit 9' TERM; echo in; while read line; do :; done";
    let mut held = Running::start(node, &["lock", "job", "--", "sh", "-c", script]);
    assert_eq!(held.line(), "in");
    let mut waiting = Running::start(node, &["lock", "job", "--", "echo", "in"]);
    eventually("it waits", async || {
        let line = shown(node, "locks/job").await;
        (line["waiting"] != serde_json::json!([])).then_some(())
    })
    .await;
    waiting.signal(Signal::INT);
    assert_eq!(waiting.exit_code().await, Some(130));
    assert_eq!(shown(node, "locks/job").await["waiting"], serde_json::json!([]));
    held.signal(Signal::TERM);
    assert_eq!(held.exit_code().await, Some(9));
    assert_eq!(shown(node, "locks/job").await["holder"], Value::Null);
}

#[tokio::test]
async fn elections_are_won_and_followed() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    fails(node, &["election", "leader", "head"], 3, "not_found");
    let mut observer = Running::start(node, &["election", "observe", "head", "--output", "json"]);
    assert_eq!(observer.line(), "null");
    let words = ["election", "campaign", "head", "one", "--ttl", "1h"];
    let mut leader = Running::start(node, &words);
    assert!(leader.line().starts_with("leads head with token "));
    let seen: Value = serde_json::from_str(&observer.line()).unwrap();
    assert_eq!(seen["value"], "one");
    assert!(ok(node, &["election", "leader", "head"]).contains("one"));
    assert!(ok(node, &["election", "list"]).contains("head"));
    let words = ["election", "campaign", "head", "two", "--wait", "0s"];
    fails(node, &words, 5, "condition_failed");
    leader.signal(Signal::TERM);
    assert_eq!(leader.exit_code().await, Some(0));
    assert_eq!(observer.line(), "null");
    let script = "echo $CONCORD_ELECTION_TOKEN";
    let words = ["election", "campaign", "head", "two", "--", "sh", "-c", script];
    assert!(ok(node, &words).trim().parse::<u64>().unwrap() > seen["token"].as_u64().unwrap());
    let seen: Value = serde_json::from_str(&observer.line()).unwrap();
    assert_eq!(seen["value"], "two");
    observer.signal(Signal::KILL);
    observer.exit_code().await;
}

#[tokio::test]
async fn instances_are_registered_while_the_command_runs() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut one = Running::start(node, &["registry", "register", "web", "one", "10.0.0.1:80"]);
    assert!(one.line().starts_with("one is registered with token "));
    let listed = ok(node, &["registry", "list", "web"]);
    assert!(
        listed.contains("one") && listed.contains("10.0.0.1:80"),
        "{listed}"
    );
    assert!(ok(node, &["registry", "list"]).contains("web"));
    let mut watcher = Running::start(node, &["registry", "watch", "web", "--output", "json"]);
    let seen: Value = serde_json::from_str(&watcher.line()).unwrap();
    assert_eq!(seen["instances"][0]["value"], "10.0.0.1:80");
    one.signal(Signal::TERM);
    assert_eq!(one.exit_code().await, Some(0));
    let seen: Value = serde_json::from_str(&watcher.line()).unwrap();
    assert_eq!(seen["instances"], serde_json::json!([]));
    watcher.signal(Signal::KILL);
    watcher.exit_code().await;
}

#[tokio::test]
async fn a_removed_or_replaced_instance_does_not_return() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let start = |value: &str| {
        let mut process = Running::start(
            node,
            &["registry", "register", "web", "one", value, "--ttl", "1h"],
        );
        assert_ne!(process.line(), "");
        process
    };
    let (mut first, mut second) = (start("first"), start("second"));
    assert_eq!(first.exit_code().await, Some(3));
    assert!(ok(node, &["registry", "list", "web"]).contains("second"));
    assert_ne!(ok(node, &["delete", "service:web#one"]), "nothing to delete\n");
    assert_eq!(second.exit_code().await, Some(3));
    assert_eq!(
        shown(node, "services/web").await["instances"],
        serde_json::json!([])
    );
}

#[tokio::test]
async fn a_registered_command_is_listed_while_it_runs_and_gets_a_signal_afterwards() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let program = concord().get_program().to_str().unwrap().to_owned();
    let start = |script: &str| {
        let words = ["registry", "register", "web", "one", "a:1", "--ttl", "1h", "--"];
        Running::start(node, &[&words[..], &["sh", "-c", script, &program]].concat())
    };
    let list = r#""$0" registry list $CONCORD_REGISTRY_SERVICE --output json"#;
    let mut ending = start(&format!("{list} | grep -c a:1; exit 7"));
    assert_eq!(ending.line(), "1");
    assert_eq!(ending.exit_code().await, Some(7));
    assert_eq!(
        shown(node, "services/web").await["instances"],
        serde_json::json!([])
    );

    let mut stopped = start(&format!(
        "trap '{list} | grep -c a:1; exit 9' TERM; echo in; read line"
    ));
    assert_eq!(stopped.line(), "in");
    stopped.signal(Signal::TERM);
    assert_eq!(stopped.line(), "0", "it is deregistered first");
    assert_eq!(stopped.exit_code().await, Some(9));

    let mut removed = start("echo in; exec cat");
    assert_eq!(removed.line(), "in");
    ok(node, &["delete", "service:web#one"]);
    assert_eq!(removed.exit_code().await, Some(3));
    assert_eq!(removed.line(), "", "the command has ended");
}

#[tokio::test]
async fn a_watch_begins_with_the_present_values() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for (key, value) in [("app/a", "1"), ("app/a", "2"), ("other", "3")] {
        ok(node, &["put", key, value]);
    }
    let words = ["watch", "app/", "--initial", "--limit", "2", "--output", "json"];
    let mut watch = Running::start(node, &words);
    assert!(watch.line().contains(r#""value":"2""#));
    ok(node, &["put", "app/b", "4"]);
    assert!(watch.line().contains(r#""value":"4""#));
    assert_eq!(watch.exit_code().await, Some(0));
    for command in ["scan", "export"] {
        let output = run(node, &[command, "--prefix", "app/*"]);
        assert!(crate::cli::stderr(&output).contains("no pattern"), "{output:?}");
    }
}

/// A way to a node that can fall silent: then its connections stay open, and nothing comes of them any more.
struct Way {
    address: SocketAddr,
    is_silent: watch::Sender<bool>,
}

impl Way {
    async fn to(node: &Node) -> Self {
        let target = node.http;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (is_silent, silence) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let mut silence = silence.clone();
                tokio::spawn(async move {
                    let mut far = TcpStream::connect(target).await.unwrap();
                    let is_over = tokio::select! {
                        biased; // silence goes before everything
                        _ = silence.wait_for(|is_silent| *is_silent) => false,
                        _ = copy_bidirectional(&mut near, &mut far) => true,
                    };
                    if !is_over {
                        std::future::pending::<()>().await;
                    }
                });
            }
        });
        Self { address, is_silent }
    }
}

/// When each lease ends unless it is kept alive.
async fn ends_of_leases(node: &Node) -> BTreeMap<u64, u64> {
    let listed = shown(node, "leases").await;
    let leases = listed.get("leases").unwrap().as_array().unwrap().iter();
    leases
        .map(|lease| {
            (
                lease["id"].as_u64().unwrap(),
                lease["expires_at"].as_u64().unwrap(),
            )
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_held_outlives_an_endpoint_that_falls_silent() {
    const TTL_MS: u64 = 3_000;
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let way = Way::to(node).await;
    let endpoints = format!("{},{}", way.address, node.http);
    let holders = [
        &[
            "lock",
            "job",
            "--ttl",
            "3s",
            "--",
            "sh",
            "-c",
            "echo in; exec cat",
        ][..],
        &["election", "campaign", "head", "one", "--ttl", "3s"],
        &["registry", "register", "web", "one", "up", "--ttl", "3s"],
    ];
    let mut holders = holders.map(|words| Running::start_at(&endpoints, words));
    for holder in &mut holders {
        assert_ne!(holder.line(), "");
    }
    way.is_silent.send_replace(true);
    let first = ends_of_leases(node).await;
    assert_eq!(first.len(), 3);
    eventually(
        "all leases are kept alive for longer than they live",
        async || {
            let now = ends_of_leases(node).await;
            let is_later = |(id, end): (&u64, &u64)| now.get(id).is_some_and(|later| *later > end + TTL_MS);
            first.iter().all(is_later).then_some(())
        },
    )
    .await;
    for (holder, code) in holders.iter_mut().zip([143, 0, 0]) {
        holder.signal(Signal::TERM);
        assert_eq!(holder.exit_code().await, Some(code));
    }
}
