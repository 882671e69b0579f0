//! `--dir` and `concord console`, against a program that serves no HTTP.

mod backup_folders;
mod clients;
mod cluster;
mod control;
mod copies;
mod groups;
mod manual;
mod mistakes;
mod openers;
mod refused_starts;
mod rules;
mod scripts;
mod serve;
mod server;
mod stand_in;

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Output, Stdio};

use concord_kv::{Concord, Config, PeerConfig, Secret};
use serde_json::Value;

use super::{stderr, stdout};
use crate::process::{PATIENCE, concord, eventually, free_address};

/// The test blocks while a command runs, so the node has its own thread.
fn config(dir: &Path) -> Config {
    Config::at(dir).shared().own_thread().request_timeout(PATIENCE)
}

fn run(dir: &Path, line: &str) -> Output {
    let mut command = concord();
    command.arg("--dir").arg(dir).args(["--timeout", "60s"]);
    command.args(line.split(' ')).output().unwrap()
}

#[track_caller]
fn ok(dir: &Path, line: &str) -> String {
    let output = run(dir, line);
    assert!(output.status.success(), "{line}: {}", stderr(&output));
    stdout(&output).to_owned()
}

fn json(dir: &Path, line: &str) -> Value {
    serde_json::from_str(&ok(dir, &format!("{line} --output json"))).unwrap()
}

fn limit(dir: &Path) -> Value {
    let status = json(dir, "status");
    status
        .pointer("/storage/size/limit_bytes")
        .cloned()
        .unwrap_or_default()
}

#[track_caller]
fn fails(dir: &Path, line: &str, said: &str) {
    let output = run(dir, line);
    assert!(
        !output.status.success() && stderr(&output).contains(said),
        "{line}: {}",
        stderr(&output)
    );
}

/// A command that runs until it is dropped.
struct Running(Child);

impl Running {
    fn start(dir: &Path, words: &[&str]) -> Self {
        let mut command = concord();
        Self(
            command
                .args(words)
                .arg("--dir")
                .arg(dir)
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    /// Puts `--dir` before the words, which may end with a command to run.
    fn start_before(dir: &Path, words: &[&str]) -> Self {
        let mut command = concord();
        command.arg("--dir").arg(dir).args(words);
        Self(command.stdout(Stdio::piped()).spawn().unwrap())
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        BufReader::with_capacity(1, self.0.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        line
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[tokio::test]
async fn commands_reach_a_running_program_and_open_the_directory_without_one() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    fails(dir, "get k", "has no store");
    assert!(!dir.exists());
    let db = Concord::open(config(dir)).await.unwrap();
    let first = db.put("k", "one").await.unwrap().revision;
    // The commands block the runtime that renews it.
    let _held = db.lock("report").ttl(PATIENCE * 10).acquire().await.unwrap();
    ok(dir, "put k two");
    assert_eq!(db.get("k").await.unwrap().data.unwrap().text(), Some("two"));
    ok(dir, &format!("rollback --key k --to-revision {first} --yes"));
    for (line, printed) in [
        ("get k", "one"),
        ("export k", r#""key":"k""#),
        ("status", "leader"),
        ("members", "leader"),
        ("ready", "ready"),
        ("lock list", "report"),
        ("backup create", "revision"),
        ("backup list", "readable"),
        ("backup cleanup --keep-count 1", "kept"),
    ] {
        assert!(ok(dir, line).contains(printed), "{line}");
    }
    assert!(stdout(&run(dir, "health")).contains("quorum"));
    let copy = root.path().join("copy").display().to_string();
    ok(dir, &format!("backup create --to {copy}"));
    assert!(
        concord()
            .args(["backup", "verify", &copy])
            .output()
            .unwrap()
            .status
            .success()
    );
    fails(dir, "get k --endpoints 127.0.0.1:1", "cannot be combined");
    fails(dir, "top --once", "needs the metrics");
    fails(dir, "audit status", "not available with --dir");
    let token = root.path().join("token");
    std::fs::write(&token, ok(dir, "token create --role viewer")).unwrap();
    fails(
        dir,
        &format!("put k three --token-file {}", token.display()),
        "forbidden",
    );

    fails(
        dir,
        &format!("audit query --token-file {}", token.display()),
        "may not read the audit log",
    );

    // The watch outlasts the program, reads the files meanwhile, and follows each later owner.
    let from = db.revision().next().to_string();
    let mut watch = Running::start(dir, &["watch", "w", "--from-revision", &from]);
    db.put("w", "before").await.unwrap();
    assert!(watch.line().contains("before"));
    db.shutdown().await.unwrap();
    ok(dir, "put w between");
    assert!(watch.line().contains("between"));
    let db = Concord::open(config(dir)).await.unwrap();
    eventually("the program is the owner", async || {
        (!db.is_guest()).then_some(())
    })
    .await;
    db.put("w", "after").await.unwrap();
    assert!(watch.line().contains("after"));
    drop(watch);
    db.shutdown().await.unwrap();
    assert_eq!(ok(dir, "get w"), "after\n");
    let examined = concord().arg("doctor").arg(dir).output().unwrap();
    assert!(examined.status.success() && !stdout(&examined).contains("not part of"));
}

#[tokio::test]
async fn a_command_opens_no_port_and_passes_no_file_to_its_child() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let db = Concord::open(config(dir)).await.unwrap();
    db.shutdown().await.unwrap();
    // The command is the owner here. Its child has neither its locks nor its sockets.
    let inherited = ok(dir, "lock l --ttl 2m -- ls -l /proc/self/fd");
    assert!(inherited.contains("/fd"), "{inherited}");
    assert!(
        !inherited.contains("/data/") && !inherited.contains("socket"),
        "{inherited}"
    );
    // No socket of the command, which is an ancestor of this shell, is one of TCP.
    let owner = r#"$(sed 's/.*"process":\([0-9]*\).*/\1/' "$0/running.json")"#;
    let script = format!("ls -l /proc/{owner}/fd; echo TCP; cat /proc/net/tcp");
    let mut command = concord();
    command
        .arg("--dir")
        .arg(dir)
        .args(["lock", "l", "--ttl", "2m", "--", "sh", "-c", &script]);
    let listed = command.arg(dir).output().unwrap();
    let (files, tcp) = stdout(&listed).split_once("TCP\n").unwrap();
    let sockets: Vec<_> = files
        .split("socket:[")
        .skip(1)
        .filter_map(|it| it.split(']').next())
        .collect();
    let is_tcp = |inode: &&str| {
        tcp.lines()
            .any(|line| line.split_whitespace().nth(9) == Some(inode))
    };
    assert!(!sockets.is_empty() && !sockets.iter().any(is_tcp), "{files}");
}

#[tokio::test]
async fn a_guest_becomes_the_same_member_and_a_command_recovers_its_cluster() {
    let root = tempfile::tempdir().unwrap();
    let addresses = [free_address().to_string(), free_address().to_string()];
    let dirs = [root.path().join("0"), root.path().join("1")];
    let member = |at: usize| {
        let peers = PeerConfig::new(&addresses[at], Secret::new("only for the tests of this file"));
        Concord::open(config(&dirs[at]).peers(peers.seeds(addresses.clone())))
    };
    let (owner, other) = tokio::try_join!(member(0), member(1)).unwrap();
    owner.wait_until_ready(PATIENCE).await.unwrap();
    let (node_id, guest) = (owner.node_id(), member(0).await.unwrap());
    guest.put("k", "one").await.unwrap();
    owner.shutdown().await.unwrap();
    guest.put("k", "two").await.unwrap();
    assert_eq!(
        (guest.node_id(), guest.members().await.unwrap().len()),
        (node_id, 2)
    );

    other.shutdown().await.unwrap();
    fails(&dirs[1], "get k", "a command never runs");
    assert!(["one\n", "two\n"].contains(&ok(&dirs[1], "get k --consistency eventual").as_str()));
    // So it is with the directory of an earlier release and of a program without `shared`.
    for name in ["program.json", "owner.json"] {
        std::fs::rename(dirs[1].join(name), root.path().join(name)).unwrap();
    }
    let terms = std::fs::read(dirs[1].join("terms")).unwrap();
    fails(&dirs[1], "put k lost", "a command never runs");
    assert!(std::fs::read(dirs[1].join("terms")).unwrap() == terms && !dirs[1].join("owner.json").exists());
    for name in ["program.json", "owner.json"] {
        std::fs::rename(root.path().join(name), dirs[1].join(name)).unwrap();
    }
    // The recovery replaces the node. The guest that waits for the directory does not get it meanwhile.
    let waiting = member(0).await.unwrap();
    eventually("the cluster is recovered", async || {
        run(&dirs[0], "cluster recover --yes")
            .status
            .success()
            .then_some(())
    })
    .await;
    assert_eq!(ok(&dirs[0], "get k"), "two\n");
    waiting.put("k", "three").await.unwrap();
    assert!(waiting.is_guest() && guest.members().await.unwrap().len() == 1);
    waiting.shutdown().await.unwrap();
    guest.shutdown().await.unwrap();

    let mut recover = concord();
    recover.args(["recover", "--force-new-cluster", "--yes", "--data-dir"]);
    assert!(recover.arg(&dirs[1]).output().unwrap().status.success());
    ok(&dirs[1], "put k alone");
}

#[tokio::test]
async fn a_server_waits_for_the_owner_and_then_serves_http_and_guests() {
    let dir = tempfile::tempdir().unwrap();
    let (db, address) = (Concord::open(config(dir.path())).await.unwrap(), free_address());
    db.put("k", "v").await.unwrap();
    let mut command = concord();
    command
        .arg("start")
        .env("CONCORD_SHARED", "true")
        .env("CONCORD_DATA_DIR", dir.path());
    let command = command
        .env("CONCORD_HTTP_LISTEN", address.to_string())
        .stderr(Stdio::null());
    let mut server = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let is_waiting = async || (db.running().connections("guests")?.0 == 1).then_some(());
    eventually("the server is a guest", is_waiting).await;
    db.shutdown().await.unwrap();
    assert!(server.line().contains("runs as node"));

    let variables = [
        ("CONCORD_DATA_DIR", dir.path().to_str().unwrap()),
        ("CONCORD_SHARED", "true"),
    ];
    let guest = concord_kv::setup::Setup::from_variables(variables)
        .unwrap()
        .start()
        .await
        .unwrap();
    assert!(guest.is_guest() && guest.exists("k").await.unwrap().data);
    let request = concord_remote::http::Request::get("/metrics");
    let metrics = crate::process::client(&[address]).send(&request).await.unwrap();
    assert!(String::from_utf8_lossy(&metrics.body).contains("concord_guests 1"));
    guest.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_console_needs_its_secret_and_no_route_ends_it() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(config(dir.path())).await.unwrap();
    db.put("users/ada", "here").await.unwrap();
    let _held = db.lock("report").acquire().await.unwrap();
    let mut console = Running::start(dir.path(), &["console", "--timeout", "60s"]);
    let printed = console.line();
    let root = printed.trim().strip_suffix("/console/").unwrap();
    let (bare, _) = root.rsplit_once('/').unwrap();
    assert!(bare.starts_with("http://127.0.0.1:"));
    let send = async |method: &str, url: String| {
        let (address, target) = url.trim_start_matches("http://").split_once('/').unwrap();
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        let head = format!(
            "{method} /{target} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{{}}"
        );
        std::io::Write::write_all(&mut stream, head.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    for refused in [
        format!("{bare}/api/v1/status"),
        format!("{bare}/console/"),
        format!("{root}0/api/v1/status"),
    ] {
        assert!(send("GET", refused).await.contains(" 401 "));
    }
    for (path, shown) in [
        ("console/", "<html"),
        ("api/v1/login", r#""required":false"#),
        ("api/v1/whoami", "everywhere"),
        ("api/v1/browse?separators=/", r#""prefix":"users/""#),
        ("api/v1/kv/users%2Fada/history", "here"),
        ("api/v1/locks?all=true", "report"),
        ("api/v1/leases?with_holders=true", "first_keys"),
        ("api/v1/watch?prefix=users/&from_revision=1&wait=1s", "here"),
        ("metrics", "unsupported"),
    ] {
        let answer = send("GET", format!("{root}/{path}")).await;
        assert!(answer.contains(shown), "{path}: {answer}");
    }
    let document = send("GET", format!("{root}/openapi.json")).await;
    let document: Value = serde_json::from_str(document.split_once("\r\n\r\n").unwrap().1).unwrap();
    for (path, item) in document["paths"].as_object().unwrap() {
        // These wait for changes.
        if path.ends_with("/watch") || path.ends_with("/observe") || path.ends_with("/backups/now") {
            continue;
        }
        let parts = path
            .split('/')
            .map(|part| if part.starts_with('{') { "7" } else { part });
        let path = parts.collect::<Vec<_>>().join("/");
        for method in item.as_object().unwrap().keys() {
            let answer = send(&method.to_uppercase(), format!("{root}{path}")).await;
            assert!(answer.starts_with("HTTP/1."), "{method} {path}: {answer}");
        }
    }
    db.shutdown().await.unwrap();
}
