//! A command as a client of `concord serve`: it starts that server, keeps it, waits for its overdue work, and ends it.
//!
//! The calls of the command use the socket for guests, as with any other owner. Not here: which commands are clients
//! (`Survey::needs_server`), and running the program (`concord-cli`).

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_node::OpenError;
use concord_node::directory::is_locked;
use concord_node::directory::server::{self, SOCKET, ServerRecord};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};

use crate::os;

/// The pause before the next attempt to connect. A new server accepts guests a moment before it accepts clients.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);
const FINISH: &[u8] = b"POST /finish HTTP/1.0\r\n\r\n";
/// The server answers each second while it works.
const FINISH_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const FINISH_REQUESTS_MAX: usize = 600;
const LEAVE: &[u8] = b"POST /leave HTTP/1.0\r\n\r\n";
const LEAVE_REQUESTS_MAX: usize = 4;
const LEAVE_PAUSE: Duration = Duration::from_millis(15);
/// How long a command that ends its server waits for the fill of an index, and the pause between two requests meanwhile.
const FILL_TIMEOUT: Duration = Duration::from_mins(10);
const FILL_PAUSE: Duration = Duration::from_millis(25);
const HOLD: &[u8] = b"GET /stay HTTP/1.1\r\nhost: concord\r\n\r\n";
/// Without the header, the server could expect this client to get a lease.
const KEEP: &[u8] = b"POST /stay HTTP/1.0\r\nx-concord-holds-lock: 1\r\n\r\n";
/// How long a backup waits for a server that starts or ends, and the pause between two attempts.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
const HOLD_PAUSE: Duration = Duration::from_millis(5);
/// How long a server without overdue work may take to end, and the pause between two looks at it.
const END_TIMEOUT: Duration = Duration::from_secs(60);
const END_PAUSE: Duration = Duration::from_millis(1);

/// Runs `concord serve` on a directory, and returns when a server accepts connections. Blocks.
pub type StartServer = Arc<dyn Fn(&Path) -> Result<(), OpenError> + Send + Sync>;

/// What a command needs to be a client.
pub(super) struct Client {
    start: StartServer,
    /// The result of the last attempt to reach the server.
    reached: Mutex<Option<Result<(), String>>>,
    /// The start of the server that this command has started.
    started: Mutex<Option<u64>>,
}

impl Client {
    pub(super) fn new(start: StartServer) -> Self {
        Self {
            start,
            reached: Mutex::default(),
            started: Mutex::default(),
        }
    }

    /// Returns when a server accepts connections. Starts one if none does.
    pub(super) async fn reach(&self, directory: &Path) -> Result<(), OpenError> {
        let reached = self.connect_or_start(directory).await;
        *self.reached.lock() = Some(reached.as_ref().copied().map_err(ToString::to_string));
        reached
    }

    async fn connect_or_start(&self, directory: &Path) -> Result<(), OpenError> {
        if os::connect(directory, SOCKET).await.is_ok() {
            return Ok(());
        }
        let start = Arc::clone(&self.start);
        let path = directory.to_owned();
        let started = tokio::task::spawn_blocking(move || start(&path)).await;
        started.map_err(|_| OpenError::NoRuntime)??;
        // A service may have come up in the meantime.
        let server = ServerRecord::running(directory).filter(|server| server.is_detached);
        *self.started.lock() = server.map(|server| server.start);
        Ok(())
    }

    /// Ends the server if this command has started it, and is its only client. So the next line of a script may unmount or
    /// copy the directory, or change its settings. After an error, the server ends when it is idle.
    pub(super) async fn end_server(&self, directory: &Path) {
        let started = *self.started.lock();
        let own = || ServerRecord::running(directory).filter(|server| Some(server.start) == started);
        let Some(record) = own() else { return };
        if !agrees_to_end(directory).await {
            return;
        }
        // A process that exits can lose its locks before it leaves its working directory.
        let ended = async {
            while own().is_some()
                || server::is_changing(directory)
                || os::has_working_directory(record.process)
            {
                sleep(END_PAUSE).await;
            }
        };
        drop(timeout(END_TIMEOUT, ended).await);
    }

    /// Returns the result of the last call of [`Client::reach`].
    pub(super) fn reached(&self) -> Option<Result<(), String>> {
        self.reached.lock().clone()
    }
}

/// Asks the server to end, and waits while it fills an index. It may still count a connection that this command has just
/// closed, so a refusal is checked again.
async fn agrees_to_end(directory: &Path) -> bool {
    let deadline = Instant::now() + FILL_TIMEOUT;
    let mut refusals = 0;
    while refusals < LEAVE_REQUESTS_MAX && Instant::now() < deadline {
        match ask(directory, LEAVE).await.as_ref() {
            Some(b"202") => {
                refusals = 0;
                sleep(FILL_PAUSE).await;
            }
            Some(b"409") => {
                refusals += 1;
                sleep(LEAVE_PAUSE).await;
            }
            status => return status == Some(b"204"),
        }
    }
    false
}

/// Asks the server that runs to outlast the command that has started it. Returns `false` if that comes too late.
#[doc(hidden)]
pub async fn ask_server_to_stay(directory: &Path) -> bool {
    // A server that is paused or busy stays too, so only a refusal and a closed connection count.
    match timeout(HOLD_TIMEOUT, exchange(directory, KEEP)).await {
        Ok(Ok(status)) => status != *b"409",
        Ok(Err(_)) => false,
        Err(_) => true,
    }
}

/// Returns a connection that keeps the running server from ending with its starter. `None` if no server runs, or if it ends.
pub(super) async fn hold_server(directory: &Path) -> Option<os::Stream> {
    let held = async {
        // A new server accepts guests a moment before it accepts clients.
        while is_locked(directory) == Some(true) {
            match send(directory, HOLD).await {
                Ok((status, connection)) if status != *b"409" => return Some(connection),
                Ok(_) | Err(_) => sleep(HOLD_PAUSE).await,
            }
        }
        None
    };
    timeout(HOLD_TIMEOUT, held).await.ok().flatten()
}

/// Holds a connection in `kept`. Without one, the server would end as idle under a long command.
pub(super) async fn keep_server(directory: &Path, kept: &mut Option<os::Stream>) {
    loop {
        if kept.is_none() {
            *kept = os::connect(directory, SOCKET).await.ok();
        }
        if let Some(connection) = kept {
            drop(read_to_end(connection).await);
            *kept = None;
        }
        sleep(CONNECT_PAUSE).await;
    }
}

/// Returns when the server has closed a connection too, so that it does not take that for another client.
pub(super) async fn close(mut connection: os::Stream) {
    if connection.shutdown().await.is_ok() {
        drop(timeout(FINISH_ANSWER_TIMEOUT, read_to_end(&mut connection)).await);
    }
}

/// I37: waits for the work that is due, because a container ends a detached server together with this command.
pub(super) async fn await_overdue(directory: &Path) {
    if !ServerRecord::running(directory).is_some_and(|server| server.is_detached) {
        return;
    }
    for _ in 0..FINISH_REQUESTS_MAX {
        // After an error, the next server does the work.
        if ask(directory, FINISH).await != Some(*b"202") {
            return;
        }
    }
}

/// Returns the status of the answer, when the server has closed the connection.
async fn ask(directory: &Path, request: &[u8]) -> Option<[u8; 3]> {
    timeout(FINISH_ANSWER_TIMEOUT, exchange(directory, request))
        .await
        .ok()?
        .ok()
}

async fn exchange(directory: &Path, request: &[u8]) -> io::Result<[u8; 3]> {
    let (status, mut connection) = send(directory, request).await?;
    read_to_end(&mut connection).await?;
    Ok(status)
}

/// Sends a request on a new connection. Returns that with the status of the answer.
async fn send(directory: &Path, request: &[u8]) -> io::Result<([u8; 3], os::Stream)> {
    let mut connection = os::connect(directory, SOCKET).await?;
    connection.write_all(request).await?;
    let mut line = *b"HTTP/1.0 000";
    connection.read_exact(&mut line).await?;
    let [.., first, second, third] = line;
    Ok(([first, second, third], connection))
}

/// Returns when the server has closed the connection.
async fn read_to_end(connection: &mut os::Stream) -> io::Result<u64> {
    tokio::io::copy(connection, &mut tokio::io::sink()).await
}
