//! Real nodes as child processes, for the tests that kill them.
//!
//! Each node keeps its data below one temporary directory and its output in a file there,
//! which is printed when a test fails. Ports must be known before the nodes start, and stay
//! theirs when they are restarted: see [`free_address`].

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::fmt::Debug;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use concord_launch::{Form, Pid, Process, SECRET_FILE, Seat, Signal};
use concord_remote::http::{Client, ClientError, Request};
use serde_json::Value;
use tempfile::TempDir;

/// How long anything that must happen may take on a machine with other work.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// A start without optimisation would spend seconds on looking through 64 MiB of zeros.
const SMALL_LOG: &str = "[log]\nsegment_bytes = \"1MiB\"\n";
const SECRET: &str = "a secret for tests only";

/// Returns the program under test: the one of this build, or that in `CONCORD_TEST_PROGRAM`, such as a release.
pub(crate) fn concord() -> Command {
    let other = std::env::var_os("CONCORD_TEST_PROGRAM");
    let mut command = concord_launch::isolated(other.unwrap_or_else(|| env!("CARGO_BIN_EXE_concord").into()));
    command.env("CONCORD_CONTEXTS", "");
    command.stdin(Stdio::null());
    command
}

/// See [`concord_launch::free_address`].
pub(crate) fn free_address() -> SocketAddr {
    concord_launch::free_address().unwrap()
}

/// Repeats an attempt until it succeeds; the one place that pauses. Panics with the last failure when time is up.
pub(crate) async fn retry<T, E: Debug>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(last) => assert!(
                Instant::now() < deadline,
                "not within {PATIENCE:?}: {what}; last: {last:?}"
            ),
        }
        // tidy-allow(sleep): another process is watched, and it sends no event.
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Looks until `found` finds something. Prefer [`retry`] if a failure has a reason.
pub(crate) async fn eventually<T>(what: &str, mut found: impl AsyncFnMut() -> Option<T>) -> T {
    retry(what, async move || found().await.ok_or("not found")).await
}

/// Returns the standard output of a command that has succeeded, or else all of its output.
pub(crate) fn succeeded(output: Output) -> Result<String, Output> {
    if !output.status.success() {
        return Err(output);
    }
    Ok(String::from_utf8(output.stdout).unwrap())
}

/// A node, running or not.
#[derive(Debug)]
pub(crate) struct Node {
    seat: Seat,
    dir: PathBuf,
    process: Option<Process>,
}

/// For the id and the addresses.
impl std::ops::Deref for Node {
    type Target = Seat;

    fn deref(&self) -> &Seat {
        &self.seat
    }
}

impl Node {
    fn new(root: &Path, id: u64, form: Form, peer: SocketAddr) -> Self {
        let (root, http) = (root.to_owned(), free_address());
        let seat = Seat {
            root,
            id,
            http,
            peer,
            form,
        };
        let (dir, process) = (seat.dir(), None);
        let node = Self { seat, dir, process };
        node.settings("");
        node
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Further settings for its next starts.
    pub(crate) fn settings(&self, toml: &str) {
        fs::write(self.settings_path(), format!("{SMALL_LOG}{toml}")).unwrap();
    }

    fn settings_path(&self) -> PathBuf {
        self.dir.with_extension("toml")
    }

    /// The command line of this node.
    pub(crate) fn command(&self) -> Command {
        let mut command = self.seat.start(concord());
        command.arg("--config").arg(self.settings_path());
        command
    }

    /// The same in a shell that first runs a script, which sets limits.
    pub(crate) fn command_limited(&self, script: &str) -> Command {
        let (plain, mut shell) = (self.command(), concord_launch::isolated("sh"));
        shell.args(["-c", &format!(r#"{script} && exec "$0" "$@""#)]);
        shell.arg(plain.get_program()).args(plain.get_args());
        shell
    }

    /// Starts it; it may not be ready yet.
    pub(crate) fn start(&mut self) {
        let command = self.command();
        self.start_as(command);
    }

    /// Starts it by another command line, such as one of a shell with limits.
    pub(crate) fn start_as(&mut self, command: Command) {
        self.start_with_output(command, self.log_file(), self.log_file());
    }

    /// The same with other places for its output.
    pub(crate) fn start_with_output(
        &mut self,
        mut command: Command,
        stdout: impl Into<Stdio>,
        stderr: impl Into<Stdio>,
    ) {
        assert!(!self.is_running(), "node {} runs already", self.id);
        self.process = Some(Process::spawn(&mut command, stdout, stderr).unwrap());
    }

    /// Opens the file for its output.
    pub(crate) fn log_file(&self) -> File {
        concord_launch::open_log(&self.log_path()).unwrap()
    }

    /// SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    /// SIGTERM, without waiting.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        self.process.as_ref().unwrap().signal(signal);
    }

    pub(crate) fn pid(&self) -> Pid {
        self.process.as_ref().unwrap().pid()
    }

    /// Returns how it ended, if it has ended since it was started.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let exit = self.process.as_mut()?.ended()?;
        self.process = None;
        Some(exit)
    }

    /// Waits for its end.
    pub(crate) async fn exited(&mut self) -> ExitStatus {
        let mut process = self.process.take().unwrap();
        eventually("the node ends", async move || process.ended()).await
    }

    /// Forgets everything that it has stored.
    pub(crate) fn wipe(&self) {
        assert!(!self.is_running());
        fs::remove_dir_all(&self.dir).unwrap();
    }

    /// Everything that it has printed.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// A client of this node alone.
    pub(crate) fn client(&self) -> Client {
        client(&[self.http])
    }

    fn log_path(&self) -> PathBuf {
        self.dir.with_extension("log")
    }
}

/// A client with a short timeout: tests look again rather than wait long.
pub(crate) fn client(addresses: &[SocketAddr]) -> Client {
    Client::new(addresses.iter().map(ToString::to_string), Duration::from_secs(5)).unwrap()
}

/// Nodes with one secret below one directory.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    root: TempDir,
}

impl Cluster {
    /// Nodes that form a cluster from seeds, not started.
    pub(crate) fn of(count: u64) -> Self {
        let peers: Vec<SocketAddr> = (0..count).map(|_| free_address()).collect();
        Self::with_seeds(&peers, &peers)
    }

    /// Nodes that listen for peers at some addresses, and form a cluster from others. Not started.
    pub(crate) fn with_seeds(peers: &[SocketAddr], seeds: &[SocketAddr]) -> Self {
        let root = tempfile::tempdir().unwrap();
        concord_launch::write_private(&root.path().join(SECRET_FILE), SECRET.as_bytes()).unwrap();
        let form = match peers {
            [_] => Form::Alone,
            _ => Form::Seeds(seeds.to_vec()),
        };
        let nodes = (1..)
            .zip(peers.iter().copied())
            .map(|(id, peer)| Node::new(root.path(), id, form.clone(), peer))
            .collect();
        Self { nodes, root }
    }

    /// The same, started and ready.
    pub(crate) async fn start(count: u64) -> Self {
        let mut cluster = Self::of(count);
        cluster.start_all();
        cluster.ready().await;
        cluster
    }

    /// Adds a node that will join, not started.
    pub(crate) fn add_joining(&mut self, id: u64) -> &mut Node {
        let form = Form::Join(self.nodes.first().unwrap().peer);
        self.nodes
            .push(Node::new(self.root.path(), id, form, free_address()));
        self.nodes.last_mut().unwrap()
    }

    pub(crate) fn start_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| !node.is_running()) {
            node.start();
        }
    }

    pub(crate) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    /// Keeps all files after the test, and returns their directory.
    pub(crate) fn keep_files(&mut self) -> &Path {
        self.root.disable_cleanup(true);
        self.root.path()
    }

    /// Waits until every running node has a leader and has caught up.
    pub(crate) async fn ready(&self) {
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            ready(node).await;
        }
    }

    /// A client of all nodes.
    pub(crate) fn client(&self) -> Client {
        client(&self.nodes.iter().map(|node| node.http).collect::<Vec<_>>())
    }

    /// Waits until a running node reports a leader that runs.
    pub(crate) async fn leader(&self) -> u64 {
        eventually("a leader", async || {
            for node in self.nodes.iter().filter(|node| node.is_running()) {
                let leader = status(&node.client())
                    .await
                    .ok()
                    .and_then(|status| status.get("leader")?.as_u64());
                let runs = |id| self.nodes.iter().any(|node| node.id == id && node.is_running());
                if let Some(id) = leader
                    && runs(id)
                {
                    return Some(id);
                }
            }
            None
        })
        .await
    }
}

/// Waits until a node has a leader and has caught up.
pub(crate) async fn ready(node: &Node) {
    let client = node.client();
    let ask = async || client.send(&Request::get("/ready")).await;
    retry(&format!("node {} is ready", node.id), ask).await;
}

/// What a node says of itself.
pub(crate) async fn status(client: &Client) -> Result<Value, ClientError> {
    client.send(&Request::get("/api/v1/status")).await?.data()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.process = None;
        }
        for node in self.nodes.iter().filter(|_| std::thread::panicking()) {
            let end = concord_launch::end_of_log(&node.log_path(), 60);
            eprintln!("--- end of the log of node {}\n{end}\n", node.id);
        }
    }
}

/// Runs the command line as a client of one node.
pub(crate) fn run(node: &Node, words: &[&str]) -> Output {
    run_with_input(node, words, b"")
}

/// The same with something on standard input.
pub(crate) fn run_with_input(node: &Node, words: &[&str], input: &[u8]) -> Output {
    use std::io::Write;
    let mut command = concord();
    command
        .env("CONCORD_ENDPOINTS", node.http.to_string())
        .args(words);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that does not read its input may have ended already.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}
