//! Starts nodes as child processes on this machine, for tests, benchmarks and `cargo xtask`.
//!
//! Not here: clients and readiness. This crate depends on no other crate of Concord, so that `xtask` builds quickly.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};

pub use rustix::process::{Pid, Signal};

/// The name of the file with the cluster secret, which is beside the data directories.
pub const SECRET_FILE: &str = "secret";

/// How a node gets its cluster.
#[derive(Clone, Debug)]
pub enum Form {
    /// It is a cluster of its own, and listens for no peers.
    Alone,
    /// It forms a cluster with the nodes at these addresses.
    Seeds(Vec<SocketAddr>),
    /// It joins the member at this address.
    Join(SocketAddr),
}

/// The place of a node, which is the same at each of its starts.
#[derive(Clone, Debug)]
pub struct Seat {
    /// The directory of the whole cluster.
    pub root: PathBuf,
    /// The node id.
    pub id: u64,
    /// The address for clients.
    pub http: SocketAddr,
    /// The address for peers.
    pub peer: SocketAddr,
    /// How it gets its cluster.
    pub form: Form,
}

impl Seat {
    /// Returns the data directory.
    pub fn dir(&self) -> PathBuf {
        self.root.join(format!("node-{}", self.id))
    }

    /// Adds the arguments that start the node to a command of the program `concord`.
    pub fn start(&self, mut command: Command) -> Command {
        command.args(["start", "--data-dir"]).arg(self.dir());
        command.args(["--http", &self.http.to_string()]);
        let (option, addresses) = match &self.form {
            Form::Alone => return command,
            Form::Seeds(seeds) => ("--seeds", seeds.iter().map(ToString::to_string).collect()),
            Form::Join(member) => ("--join", vec![member.to_string()]),
        };
        command.args([
            "--node-id",
            &self.id.to_string(),
            "--peer",
            &self.peer.to_string(),
        ]);
        command.args([option, &addresses.join(","), "--cluster-secret-file"]);
        command.arg(self.root.join(SECRET_FILE));
        command
    }
}

/// A child process. Dropping this value kills it.
#[derive(Debug)]
pub struct Process {
    child: Child,
    exit: Option<ExitStatus>,
}

impl Process {
    /// Starts a process without input.
    ///
    /// # Errors
    ///
    /// Returns an error that names the program.
    pub fn spawn(
        command: &mut Command,
        stdout: impl Into<Stdio>,
        stderr: impl Into<Stdio>,
    ) -> io::Result<Self> {
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn();
        let child = child.map_err(|error| named(command.get_program(), &error))?;
        Ok(Self { child, exit: None })
    }

    /// Does the same, and appends all output to a file.
    ///
    /// # Errors
    ///
    /// Returns an error that names the program or the file.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> io::Result<Self> {
        Self::spawn(command, open_log(log)?, open_log(log)?)
    }

    /// Takes those outputs that are pipes.
    pub const fn take_output(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdout.take(), self.child.stderr.take())
    }

    /// Returns the process id.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, signal: Signal) {
        // Another process may get the id as soon as the exit status was read.
        if self.exit.is_none() {
            // This fails only if the process has ended.
            let _ = rustix::process::kill_process(self.pid(), signal);
        }
    }

    /// Returns the exit status if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.exit = self.child.try_wait().ok().flatten();
        self.exit
    }

    /// Kills the process, and waits for its end.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.exit = self.child.wait().ok();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns a command that does not inherit the user's settings for Concord and etcd.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CONCORD_") || text.starts_with("ETCD_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Opens a file for the output of a process.
///
/// # Errors
///
/// Returns an error that names the file.
pub fn open_log(path: &Path) -> io::Result<File> {
    let file = File::options().create(true).append(true).open(path);
    file.map_err(|error| named(path.as_os_str(), &error))
}

/// Returns the last lines of such a file. A missing file has none.
pub fn end_of_log(path: &Path, lines: usize) -> String {
    let log = fs::read(path).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let skipped = log.lines().count().saturating_sub(lines);
    log.lines().skip(skipped).collect::<Vec<_>>().join("\n")
}

/// Writes a file that only its owner can read.
///
/// # Errors
///
/// Returns an error that names the file.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = File::options()
        .create(true)
        .write(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    let written = file.and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()));
    written.map_err(|error| named(path.as_os_str(), &error))
}

/// Returns a loopback address for the caller until this process ends. It has no listener, and no other caller gets it.
///
/// Its port is below those that the system assigns to outgoing connections, so that none of them uses it while a node is
/// stopped. A listener on the same port of another loopback address claims it, also against callers in other processes.
///
/// # Errors
///
/// Returns an error if no port is free.
pub fn free_address() -> io::Result<SocketAddr> {
    const PORTS: std::ops::Range<u16> = 16_384..32_768;
    static CLAIMED: Mutex<Vec<Option<TcpListener>>> = Mutex::new(Vec::new());
    let claimed = &mut *CLAIMED.lock().unwrap_or_else(PoisonError::into_inner);
    let first = usize::try_from(std::process::id()).unwrap_or_default() * 101 + claimed.len();
    for port in PORTS.cycle().skip(first % PORTS.len()).take(PORTS.len()) {
        let claim = match TcpListener::bind(SocketAddr::from(([127, 77, 0, 1], port))) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            // Systems that have only one loopback address go without.
            claim => claim.ok(),
        };
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if TcpListener::bind(address).is_ok() {
            claimed.push(claim);
            return Ok(address);
        }
    }
    Err(io::Error::other("no port is free"))
}

fn named(name: &OsStr, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", name.display()))
}
