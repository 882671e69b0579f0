//! The nodes of a store as child processes, with their data in a temporary directory.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::options::StoreKind;
use super::program::Program;
use crate::load::ports;

/// The time until a new store must serve.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The time between two attempts to reach a new store.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The time in which nodes may stop by themselves.
const STOP_WITHIN: Duration = Duration::from_secs(10);
/// The bytes of the log that an error shows.
const LOG_BYTES_SHOWN: usize = 1_000;

/// A running store. Dropping it ends the nodes and removes their data.
#[derive(Debug)]
pub(super) struct Cluster {
    // In this order: the data goes after the processes that use it.
    nodes: Vec<Node>,
    /// The address of each node for clients: gRPC for Concord and etcd, RESP for Redis.
    pub(super) clients: Vec<String>,
    /// The address of each node of Concord for HTTP.
    pub(super) http: Vec<String>,
    directory: TempDir,
}

#[derive(Debug)]
struct Node {
    child: Child,
    log: PathBuf,
}

/// Where a node listens and has its data.
struct Seat<'a> {
    number: usize,
    directory: &'a Path,
    client: &'a str,
    http: &'a str,
    /// The addresses of all nodes for each other; empty for a single node.
    peers: &'a [String],
}

impl Cluster {
    /// Starts so many nodes, with data below `directory`.
    ///
    /// # Errors
    ///
    /// When a process does not start.
    pub(super) fn start(program: &Program, count: usize, directory: &Path) -> Result<Self, String> {
        let io = |error: std::io::Error| error.to_string();
        let directory = tempfile::Builder::new()
            .prefix("concord-bench-")
            .tempdir_in(directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        let addresses = ports::free(3 * count).map_err(io)?;
        let (clients, rest) = addresses.split_at(count);
        let (http, peers) = rest.split_at(count);
        let mut cluster = Self {
            nodes: Vec::new(),
            clients: clients.to_vec(),
            http: http.to_vec(),
            directory,
        };
        let path = cluster.directory.path().to_owned();
        for (number, (client, http)) in (1..).zip(clients.iter().zip(http)) {
            let directory = path.join(number.to_string());
            fs::create_dir(&directory).map_err(io)?;
            let seat = Seat {
                number,
                directory: &directory,
                client,
                http,
                peers: if count == 1 { &[] } else { peers },
            };
            let node = Node::start(command(program, &seat)?, path.join(format!("{number}.log")))?;
            cluster.nodes.push(node);
        }
        Ok(cluster)
    }

    /// Repeats an attempt until it succeeds.
    ///
    /// # Errors
    ///
    /// When a node ends, or with the last failure when time is up.
    pub(super) async fn ready<T>(
        &mut self,
        attempt: impl AsyncFn() -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = Instant::now() + READY_WITHIN;
        loop {
            for node in &mut self.nodes {
                node.check()?;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let why = match tokio::time::timeout(left, attempt()).await {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(error)) => error,
                Err(_) => "no answer".to_owned(),
            };
            if Instant::now() + RETRY_AFTER > deadline {
                return Err(format!("not ready after {} s: {why}", READY_WITHIN.as_secs()));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Lets the nodes stop by themselves, for a limited time. A program that counts for a profile-guided build writes its
    /// counts only then.
    pub(super) async fn stop(mut self) {
        self.nodes.retain_mut(|node| node.check().is_ok());
        for node in &self.nodes {
            // This fails only if the process has ended.
            let _ = kill_process(Pid::from_child(&node.child), Signal::TERM);
        }
        let deadline = Instant::now() + STOP_WITHIN;
        while Instant::now() < deadline && self.nodes.iter_mut().any(|node| node.check().is_ok()) {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

impl Node {
    fn start(mut command: Command, log: PathBuf) -> Result<Self, String> {
        let named = |error: std::io::Error| format!("{}: {error}", log.display());
        let output = File::create(&log).map_err(named)?;
        let errors = output.try_clone().map_err(named)?;
        // Settings of the user's other nodes do not belong here.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CONCORD_") || text.starts_with("ETCD_") {
                command.env_remove(&name);
            }
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .map_err(|error| format!("cannot run {}: {error}", command.get_program().display()))?;
        Ok(Self { child, log })
    }

    /// Fails if the process has ended, with the end of its log.
    fn check(&mut self) -> Result<(), String> {
        let Some(status) = self.child.try_wait().map_err(|error| error.to_string())? else {
            return Ok(());
        };
        let log = fs::read(&self.log).unwrap_or_default();
        let shown = log.get(log.len().saturating_sub(LOG_BYTES_SHOWN)..);
        let text = String::from_utf8_lossy(shown.unwrap_or_default());
        Err(format!("a node ended with {status}: {}", text.trim()))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Without a graceful stop, because nobody needs the data. Both can only fail if the process has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn command(program: &Program, seat: &Seat<'_>) -> Result<Command, String> {
    let mut command = Command::new(&program.path);
    match program.kind {
        StoreKind::Concord => concord(&mut command, seat)?,
        StoreKind::Etcd => etcd(&mut command, seat),
        StoreKind::Redis => redis(&mut command, seat),
    }
    Ok(command)
}

fn concord(command: &mut Command, seat: &Seat<'_>) -> Result<(), String> {
    command
        .args(["start", "--data-dir"])
        .arg(seat.directory)
        .args(["--node-id", &seat.number.to_string()])
        .args(["--http", seat.http, "--etcd", seat.client]);
    if let Some(own) = seat.peers.get(seat.number - 1) {
        // Its data directory must be empty at the first start.
        let secret = seat.directory.with_extension("secret");
        fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&secret)
            .and_then(|mut file| file.write_all(b"a benchmark has no secrets to keep\n"))
            .map_err(|error| format!("{}: {error}", secret.display()))?;
        command
            .args(["--peer", own, "--seeds", &seat.peers.join(",")])
            .arg("--cluster-secret-file")
            .arg(secret);
    }
    Ok(())
}

fn etcd(command: &mut Command, seat: &Seat<'_>) {
    let client = format!("http://{}", seat.client);
    command
        .args(["--name", &format!("node{}", seat.number), "--data-dir"])
        .arg(seat.directory)
        .args(["--log-level", "warn"])
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ]);
    // A single node listens for peers, too. It uses the free port that is meant for HTTP.
    let own = seat.peers.get(seat.number - 1).map_or(seat.http, String::as_str);
    let own = format!("http://{own}");
    let members = (1..)
        .zip(seat.peers)
        .map(|(number, peer)| format!("node{number}=http://{peer}"))
        .collect::<Vec<_>>()
        .join(",");
    let members = if members.is_empty() {
        format!("node1={own}")
    } else {
        members
    };
    command
        .args(["--listen-peer-urls", &own, "--initial-advertise-peer-urls", &own])
        .args(["--initial-cluster", &members]);
}

fn redis(command: &mut Command, seat: &Seat<'_>) {
    let port = seat.client.rsplit(':').next().unwrap_or_default();
    command
        .args(["--bind", "127.0.0.1", "--port", port, "--dir"])
        .arg(seat.directory)
        .args(["--appendonly", "yes", "--appendfsync", "always"])
        // Copies of all data in the background would take processor time from the short measurement.
        .args(["--save", "", "--auto-aof-rewrite-percentage", "0"]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(path: &str) -> Program {
        Program {
            kind: StoreKind::Redis,
            path: path.into(),
            version: "1.0".to_owned(),
        }
    }

    #[tokio::test]
    async fn store_that_ends_is_reported_with_what_it_printed() {
        let directory = tempfile::tempdir().unwrap();
        // A shell does not know the options of a store.
        let mut cluster = Cluster::start(&program("sh"), 1, directory.path()).unwrap();
        let ready = cluster.ready(async || Err::<(), _>("refused".to_owned())).await;
        let error = ready.unwrap_err();
        assert!(
            error.contains("ended with exit status") && error.contains("option"),
            "{error}"
        );
        let data = cluster.directory.path().to_owned();
        drop(cluster);
        assert!(!data.exists());
    }

    #[tokio::test]
    async fn a_stop_lets_a_node_finish_its_work() {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start(&program("true"), 1, directory.path()).unwrap();
        let mut command = Command::new("sh");
        let script = "trap 'touch stopped; exit' TERM; touch started; while :; do sleep 0.05; done";
        command.args(["-c", script]).current_dir(directory.path());
        cluster.nodes = vec![Node::start(command, directory.path().join("log")).unwrap()];
        let exists = |name| fs::metadata(directory.path().join(name)).map_err(|error| error.to_string());
        cluster.ready(async || exists("started")).await.unwrap();
        cluster.stop().await;
        assert!(exists("stopped").is_ok());
    }

    #[test]
    fn missing_program_and_directory_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let error = Cluster::start(&program("no/such/store"), 1, directory.path()).unwrap_err();
        assert!(error.contains("no/such/store"), "{error}");
        let error = Cluster::start(&program("true"), 1, Path::new("no/such/disk")).unwrap_err();
        assert!(error.contains("no/such/disk"), "{error}");
    }
}
