//! The nodes of a store as child processes, with their data in a temporary directory.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use concord_launch::{Form, Pid, Process, SECRET_FILE, Seat, Signal, free_address};
use tempfile::TempDir;

use super::options::StoreKind;
use super::program::Program;

/// The time until a new store must serve.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The time between two attempts to reach a new store.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The time in which nodes may stop by themselves.
const STOP_WITHIN: Duration = Duration::from_secs(10);
/// The lines of the log that an error shows.
const LOG_LINES_SHOWN: usize = 10;
const SECRET: &[u8] = b"a benchmark has no secrets to keep\n";

/// A running store. Dropping it ends the nodes and removes their data.
#[derive(Debug)]
pub(crate) struct Cluster {
    // In this order: the data goes after the processes that use it.
    nodes: Vec<Node>,
    /// The address of each node for clients: gRPC for Concord and etcd, RESP for Redis.
    pub(crate) clients: Vec<String>,
    /// The address of each node of Concord for HTTP.
    pub(crate) http: Vec<String>,
    directory: TempDir,
}

/// A node, with what is needed to start it again.
#[derive(Debug)]
pub(crate) struct Node {
    process: Process,
    command: Command,
    /// Its data.
    pub(crate) directory: PathBuf,
    log: PathBuf,
}

impl Cluster {
    /// Starts so many nodes, with data below `directory`.
    ///
    /// # Errors
    ///
    /// When a process does not start.
    pub(crate) fn start_with(
        program: &Program,
        count: usize,
        directory: &Path,
        configure: &dyn Fn(&mut Command),
    ) -> Result<Self, String> {
        let directory = tempfile::Builder::new()
            .prefix("concord-bench-")
            .tempdir_in(directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        let mut cluster = Self {
            nodes: Vec::new(),
            clients: Vec::new(),
            http: Vec::new(),
            directory,
        };
        cluster
            .add_nodes(program, count, configure)
            .map_err(|error| error.to_string())?;
        Ok(cluster)
    }

    /// Returns the node with the addresses at this place.
    pub(crate) fn node(&mut self, place: usize) -> Result<&mut Node, String> {
        let node = self.nodes.get_mut(place);
        node.ok_or_else(|| format!("no node at place {place}"))
    }

    fn add_nodes(
        &mut self,
        program: &Program,
        count: usize,
        configure: &dyn Fn(&mut Command),
    ) -> io::Result<()> {
        let root = self.directory.path();
        concord_launch::write_private(&root.join(SECRET_FILE), SECRET)?;
        let peers = (0..count)
            .map(|_| free_address())
            .collect::<io::Result<Vec<_>>>()?;
        let form = if count == 1 {
            Form::Alone
        } else {
            Form::Seeds(peers.clone())
        };
        for (id, peer) in (1..).zip(peers.iter().copied()) {
            let (root, form, http, client) =
                (root.to_owned(), form.clone(), free_address()?, free_address()?);
            let seat = Seat {
                root,
                id,
                http,
                peer,
                form,
            };
            fs::create_dir(seat.dir())?;
            let mut command = concord_launch::isolated(&program.path);
            // Cargo sets it for the compiler. The allocator of Redis would read it too.
            command.env_remove("MALLOC_CONF");
            match program.kind {
                StoreKind::Concord => {
                    command = seat.start(command);
                    command.args(["--etcd", &client.to_string()]);
                }
                StoreKind::Etcd => etcd(&mut command, &seat, client, &peers),
                StoreKind::Redis => redis(&mut command, &seat, client),
            }
            configure(&mut command);
            self.nodes.push(Node::start(command, seat.dir())?);
            self.clients.push(client.to_string());
            self.http.push(http.to_string());
        }
        Ok(())
    }

    /// Returns the process ids of the nodes.
    pub(crate) fn process_ids(&self) -> Vec<u32> {
        let ids = self.nodes.iter().map(|node| node.process.pid().as_raw_nonzero());
        ids.map(|id| id.get().unsigned_abs()).collect()
    }

    /// Repeats an attempt until it succeeds.
    ///
    /// # Errors
    ///
    /// When a node ends, or with the last failure when time is up.
    pub(crate) async fn ready<T>(
        &mut self,
        attempt: impl AsyncFn() -> Result<T, String>,
    ) -> Result<T, String> {
        self.ready_within(READY_WITHIN, attempt).await
    }

    /// Does the same with another time limit.
    pub(crate) async fn ready_within<T>(
        &mut self,
        limit: Duration,
        attempt: impl AsyncFn() -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = Instant::now() + limit;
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
                return Err(format!("not ready after {} s: {why}", limit.as_secs()));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Lets the nodes stop by themselves, for a limited time.
    pub(super) async fn stop(mut self) {
        for node in &self.nodes {
            node.process.signal(Signal::TERM);
        }
        let deadline = Instant::now() + STOP_WITHIN;
        while Instant::now() < deadline && self.nodes.iter_mut().any(|node| node.check().is_ok()) {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

impl Node {
    fn start(mut command: Command, directory: PathBuf) -> io::Result<Self> {
        let log = directory.with_extension("log");
        let process = Process::spawn_logged(&mut command, &log)?;
        Ok(Self {
            process,
            command,
            directory,
            log,
        })
    }

    pub(crate) fn pid(&self) -> Pid {
        self.process.pid()
    }

    /// Ends the process as `kill -9` does.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts a node that was killed, with its data.
    pub(crate) fn start_again(&mut self) -> Result<(), String> {
        let process = Process::spawn_logged(&mut self.command, &self.log);
        self.process = process.map_err(|error| error.to_string())?;
        Ok(())
    }

    /// Fails if the process has ended, with the end of its log.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        let Some(status) = self.process.ended() else {
            return Ok(());
        };
        let end = concord_launch::end_of_log(&self.log, LOG_LINES_SHOWN);
        Err(format!("a node ended with {status}: {end}"))
    }
}

fn etcd(command: &mut Command, seat: &Seat, client: SocketAddr, peers: &[SocketAddr]) {
    let (client, own) = (format!("http://{client}"), format!("http://{}", seat.peer));
    let members = (1..)
        .zip(peers)
        .map(|(id, peer)| format!("node{id}=http://{peer}"));
    command
        .args(["--name", &format!("node{}", seat.id), "--data-dir"])
        .arg(seat.dir())
        .args(["--log-level", "warn"])
        .args(["--listen-client-urls", &client])
        .args(["--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &own, "--initial-advertise-peer-urls", &own])
        .args(["--initial-cluster", &members.collect::<Vec<_>>().join(",")]);
}

fn redis(command: &mut Command, seat: &Seat, client: SocketAddr) {
    command
        .args([
            "--bind",
            "127.0.0.1",
            "--port",
            &client.port().to_string(),
            "--dir",
        ])
        .arg(seat.dir())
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
        let mut cluster = Cluster::start_with(&program("sh"), 1, directory.path(), &|_| {}).unwrap();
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
        let mut cluster = Cluster::start_with(&program("true"), 1, directory.path(), &|_| {}).unwrap();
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
        let error = Cluster::start_with(&program("no/such/store"), 1, directory.path(), &|_| {}).unwrap_err();
        assert!(error.contains("no/such/store"), "{error}");
        let error = Cluster::start_with(&program("true"), 1, Path::new("no/such/disk"), &|_| {}).unwrap_err();
        assert!(error.contains("no/such/disk"), "{error}");
    }
}
