//! A command as a client of `concord serve`: it starts that server, keeps it, and waits for its overdue work (ADR 143).
//!
//! The calls of the command use the socket for guests, as with any other owner. Not here: which commands are clients
//! (`Survey::needs_server`), and running the program (`concord-cli`).

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_node::OpenError;
use concord_node::directory::server::{SOCKET, ServerRecord};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::os;

/// The pause before the next attempt to connect. A new server accepts guests a moment before it accepts clients.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);
const FINISH: &[u8] = b"POST /finish HTTP/1.0\r\n\r\n";
/// The server answers each second while it works.
const FINISH_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const FINISH_REQUESTS_MAX: usize = 600;

/// Runs `concord serve` on a directory, and returns when a server accepts connections. Blocks.
pub type StartServer = Arc<dyn Fn(&Path) -> Result<(), OpenError> + Send + Sync>;

/// What a command needs to be a client.
pub(super) struct Client {
    start: StartServer,
    /// The result of the last attempt to reach the server.
    reached: Mutex<Option<Result<(), String>>>,
}

impl Client {
    pub(super) fn new(start: StartServer) -> Self {
        Self {
            start,
            reached: Mutex::default(),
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
        let directory = directory.to_owned();
        let started = tokio::task::spawn_blocking(move || start(&directory)).await;
        started.map_err(|_| OpenError::NoRuntime)?
    }

    /// Returns the result of the last call of [`Client::reach`].
    pub(super) fn reached(&self) -> Option<Result<(), String>> {
        self.reached.lock().clone()
    }
}

/// Holds a connection until this future is dropped. Without one, the server would end as idle under a long command.
pub(super) async fn keep_server(directory: &Path) {
    loop {
        if let Ok(mut connection) = os::connect(directory, SOCKET).await {
            // The server sends nothing, so this returns when it closes the connection.
            drop(connection.read(&mut [0]).await);
        }
        sleep(CONNECT_PAUSE).await;
    }
}

/// I37: waits for the work that is due, because a container ends a detached server together with this command.
pub(super) async fn await_overdue(directory: &Path) {
    if !ServerRecord::running(directory).is_some_and(|server| server.is_detached) {
        return;
    }
    for _ in 0..FINISH_REQUESTS_MAX {
        // After an error, the next server does the work.
        if !matches!(
            timeout(FINISH_ANSWER_TIMEOUT, is_working(directory)).await,
            Ok(Ok(true))
        ) {
            return;
        }
    }
}

async fn is_working(directory: &Path) -> io::Result<bool> {
    let mut connection = os::connect(directory, SOCKET).await?;
    connection.write_all(FINISH).await?;
    let mut status = *b"HTTP/1.0 000";
    connection.read_exact(&mut status).await?;
    Ok(status.ends_with(b" 202"))
}
