//! `concord registry register --check`: an instance is listed while it answers.

use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::recipes::{Running, shown};
use super::registrations::{ECHO, assert_runs, instances, listed, register, stop, unlisted, wait_for_note};
use super::{ok, stderr, stdout};
use crate::process::{Cluster, Node, PATIENCE, eventually, free_address, run};

const NONE: [Value; 0] = [];

/// A server whose test decides about each answer, so that the test knows how many checks have passed and failed.
struct Service {
    address: SocketAddr,
    requests: mpsc::Receiver<(String, TcpStream)>,
    _stop: oneshot::Sender<()>,
}

impl Service {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, requests) = mpsc::channel(1);
        let (stop, stopped) = oneshot::channel();
        let serve = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap_or(0) > 0 {}
                drop(sender.send((head, stream.into_inner())).await);
            }
        };
        tokio::spawn(futures::future::select(Box::pin(serve), stopped));
        Self {
            address,
            requests,
            _stop: stop,
        }
    }

    /// Starts a command whose check never times out, and continues as soon as it has an answer.
    fn register(&self, node: &Node, words: &[&str]) -> Running {
        let url = format!("http://{}/up?deep=1", self.address);
        let check = [
            "--ttl",
            "1h",
            "--check",
            &url,
            "--check-interval",
            "10ms",
            "--check-timeout",
            "5m",
        ];
        register(node, &[&check[..], words].concat())
    }

    async fn next(&mut self) -> (String, TcpStream) {
        timeout(PATIENCE, self.requests.recv()).await.unwrap().unwrap()
    }

    /// Answers one check with each status, and waits until the command has handled them all.
    async fn answer(&mut self, statuses: &[u16]) {
        for status in statuses {
            let answer = format!("HTTP/1.1 {status} X\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n");
            let (head, mut stream) = self.next().await;
            assert!(head.starts_with("GET /up?deep=1 HTTP/1.1\r\n"), "{head}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
        eventually("the next check", async || {
            (!self.requests.is_empty()).then_some(())
        })
        .await;
    }
}

/// Waits until the only instance is shown as failing, and returns it.
async fn failing(node: &Node) -> Value {
    eventually("it fails", async || {
        let states = shown(node, "services/web?states=true").await;
        let one = states.pointer("/instances/0")?;
        (one.get("state")? == "failing").then(|| one.clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_listed_from_a_success_to_three_failures_in_a_row() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut service = Service::start().await;
    let mut command = service.register(node, &ECHO);
    assert_eq!(command.line(), "in");
    service.answer(&[503, 400, 304, 503]).await;
    assert_eq!(instances(node).await, NONE);
    let starting = failing(node).await;
    assert!(
        starting["cause"].as_str().unwrap().contains("status 503"),
        "{starting}"
    );
    // The cause of the start is corrected once.
    service.answer(&[400, 400, 400, 400, 400, 500, 404]).await;
    let broken = eventually("the cause is corrected", async || {
        let one = failing(node).await;
        let is_corrected = one.get("cause")?.as_str()?.contains("status 500");
        is_corrected.then_some(one)
    })
    .await;
    assert_eq!(broken["since"], starting["since"]);

    service.answer(&[204]).await;
    let first = listed(node).await;
    assert!(command.error_line().contains("status 204"));
    let revision = || {
        ok(node, &["put", "k", "v", "--output", "json"])
            .parse::<Value>()
            .unwrap()["revision"]
            .as_u64()
    };
    let before = revision().unwrap();
    service.answer(&[200, 500, 500, 299, 500, 500, 204]).await;
    assert_eq!(revision(), Some(before + 1), "the checks have written nothing");
    assert_eq!(instances(node).await, std::slice::from_ref(&first));

    service.answer(&[500, 500, 404, 500]).await;
    unlisted(node).await;
    let note = command.error_line();
    assert!(
        note.contains("3 times in a row") && note.contains("status 404"),
        "{note}"
    );
    let sick = failing(node).await;
    assert!(sick["cause"].as_str().unwrap().contains("status 404"), "{sick}");
    assert!(sick["since"].as_u64() > starting["since"].as_u64());
    assert_runs(&mut command);
    service.answer(&[200]).await;
    assert!(listed(node).await["token"].as_u64() > first["token"].as_u64());
    assert!(command.error_line().contains("status 200"));
    command.signal(Signal::TERM);
    assert_eq!(command.exit_code().await, Some(143));
    assert_eq!(command.error_line(), "");
    assert_eq!(instances(node).await, NONE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_does_not_hide_a_broken_service() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut service = Service::start().await;
    let mut command = service.register(node, &ECHO);
    assert_eq!(command.line(), "in");
    for status in [200, 500, 500, 500] {
        let (_, mut stream) = service.next().await;
        let redirect = b"HTTP/1.1 301 Moved\r\nLocation: /up/\r\n\r\n";
        stream.write_all(redirect).await.unwrap();
        let (head, mut stream) = service.next().await;
        assert!(head.starts_with("GET /up/ HTTP/1.1\r\n"), "{head}");
        let answer = format!("HTTP/1.1 {status} X\r\n\r\n");
        stream.write_all(answer.as_bytes()).await.unwrap();
        if status == 200 {
            listed(node).await;
        }
    }
    wait_for_note(&mut command, "status 500");
    unlisted(node).await;
    command.signal(Signal::TERM);
    assert_eq!(command.exit_code().await, Some(143));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_listing_replaces_and_a_later_one_gives_way() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut former = register(node, &ECHO);
    assert_eq!(former.line(), "in");
    let mut service = Service::start().await;
    let mut command = service.register(node, &ECHO);
    service.answer(&[503]).await;
    assert_runs(&mut former);
    service.answer(&[200]).await;
    assert_eq!(former.exit_code().await, Some(3));

    service.answer(&[503; 3]).await;
    unlisted(node).await;
    let mut next = register(node, &ECHO);
    assert_eq!(next.line(), "in");
    let taken = instances(node).await;
    service
        .next()
        .await
        .1
        .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
        .await
        .unwrap();
    assert_eq!(command.exit_code().await, Some(3));
    assert_eq!(instances(node).await, taken);
    stop(next).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_does_not_take_its_own_key_for_a_replacement() {
    let mut cluster = Cluster::start(1).await;
    let mut service = Service::start().await;
    let mut command = service.register(&cluster.nodes[0], &[&["--timeout", "2s"], &ECHO[..]].concat());
    assert_eq!(command.line(), "in");
    service.answer(&[200]).await;
    let first = listed(&cluster.nodes[0]).await;

    cluster.node(1).kill();
    service.answer(&[503; 3]).await;
    wait_for_note(&mut command, "cannot deregister");
    service.answer(&[200]).await;
    cluster.start_all();
    cluster.ready().await;
    wait_for_note(&mut command, "is listed now");
    let moved = listed(&cluster.nodes[0]).await;
    assert_eq!(moved["token"], first["token"], "no list has lacked it");
    assert_ne!(moved["lease"], first["lease"]);
    eventually("the former lease ends", async || {
        let leases = shown(&cluster.nodes[0], "leases").await;
        (leases["leases"].as_array().unwrap().len() == 1).then_some(())
    })
    .await;
    assert_runs(&mut command);

    // The deregistration is repeated until the cluster answers.
    cluster.node(1).kill();
    service.answer(&[503; 3]).await;
    wait_for_note(&mut command, "cannot deregister");
    cluster.start_all();
    cluster.ready().await;
    unlisted(&cluster.nodes[0]).await;
    stop(command).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_sends_no_token_uses_no_proxy_and_outlasts_any_answer() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut service = Service::start().await;
    let url = format!("http://{}/", service.address);
    let proxy = format!("http_proxy=http://{}", free_address());
    let words = ["registry", "register", "web", "one", "a:1", "--check", &url];
    let times = ["--check-interval", "10ms", "--check-timeout", "2s"];
    let launcher = ["env", &proxy, "CONCORD_TOKEN=secret"];
    let mut command = Running::start_through(&launcher, node, &[&words[..], &times].concat());
    let (head, mut stream) = service.next().await;
    assert!(
        !head.contains("secret") && !head.to_lowercase().contains("authorization"),
        "{head}"
    );
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let endless = async { while stream.write_all(&[0; 1 << 16]).await.is_ok() {} };
    timeout(PATIENCE, endless).await.expect("the answer is cut off");
    assert!(command.line().starts_with("one is registered with token "));
    // No further check gets an answer.
    wait_for_note(&mut command, "no answer within 2s");
    unlisted(node).await;
    command.signal(Signal::TERM);
    assert_eq!(command.exit_code().await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_is_checked_beside_a_service_that_something_else_starts() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let address = free_address();
    let began = std::time::Instant::now();
    let mut command = register(
        node,
        &["--check", &format!("tcp://{address}"), "--output", "json"],
    );
    let note = command.error_line();
    assert!(
        note.contains("has not passed in 10 s") && note.contains("refused"),
        "{note}"
    );
    assert!(began.elapsed() >= Duration::from_secs(10));
    assert_eq!(instances(node).await, NONE);
    let listener = TcpListener::bind(address).await.unwrap();
    let printed: Value = command.line().parse().unwrap();
    let instance = listed(node).await;
    assert_eq!(
        [&printed["token"], &printed["lease"]],
        [&instance["token"], &instance["lease"]]
    );
    drop(listener);
    unlisted(node).await;
    command.signal(Signal::HUP);
    assert_eq!(command.exit_code().await, Some(0));
}

#[tokio::test]
async fn an_invalid_check_exits_before_the_command_starts() {
    let cluster = Cluster::of(1);
    let address = free_address();
    let tcp = format!("tcp://{address}");
    for (words, reason) in [
        (&["--check", &format!("https://{address}/")][..], "scheme"),
        (&["--check", &address.to_string()], "is invalid"),
        (&["--check", "tcp://127.0.0.1"], "no port"),
        (&["--check", &format!("{tcp}/up")], "has a path"),
        (&["--check", &format!("http://me:hunter2@{address}/")], "password"),
        (&["--check", &format!("ftp://me:hunter2@{address}/")], "scheme"),
        (&["--check", &tcp, "--check-interval", "0s"], "length of time"),
        (&["--check", &tcp, "--check-timeout", "0"], "length of time"),
        (&["--check-timeout", "1s"], "--check <URL>"),
    ] {
        let words = [
            &["registry", "register", "web", "one", "a:1"],
            words,
            &["--", "echo", "in"],
        ]
        .concat();
        let output = run(&cluster.nodes[0], &words);
        assert_eq!(
            (output.status.code(), stdout(&output)),
            (Some(2), ""),
            "{words:?}"
        );
        assert!(stderr(&output).contains(reason), "{output:?}");
        assert!(!stderr(&output).contains("hunter2"), "{output:?}");
    }
}
