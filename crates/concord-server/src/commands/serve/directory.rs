//! The right to serve a directory, and the files of its server.
//!
//! The server makes it the working directory, and names its files by relative paths. These fit into the address of a
//! socket, and never lead into a new directory of the same name. It locks the directory itself, so a start that is
//! refused leaves no file behind.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use concord_cli::{CliError, Exit, ServeArgs};
use concord_http::{DirectorySocket, HttpConfig};
use concord_input::path::FileId;
use concord_kv::Concord;
use concord_kv::interface::LocalNode;
use concord_kv::interface::directory::server::{self, PROCESS_ID, SERVICE, SOCKET};
use concord_kv::interface::directory::{follow_permissions, is_locked};
use tokio::time::sleep;

use crate::os::daemon;

pub(super) const HERE: &str = ".";

/// How often the server looks at its directory and its clients.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two looks at a server that starts or stops.
const WAIT_PAUSE: Duration = Duration::from_millis(10);
/// How long another server may take to start. It may replay a long log.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a socket may refuse this user. A new one gets its permissions after a moment.
const DENIED_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a client waits for a service that does not run. Its manager may be about to start it again.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time, a server that replaces another one looks whether a third has been faster.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two looks at the lock in that time.
const REPLACE_PAUSE: Duration = Duration::from_micros(200);

/// A directory that only this process serves.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    id: FileId,
    /// The file of the socket, while clients need it.
    socket: Mutex<Option<FileId>>,
    _lock: File,
}

pub(super) fn unusable(path: &Path, error: io::Error) -> CliError {
    CliError::io(
        format!(
            "cannot serve {}, which must be a directory that this user may write",
            path.display()
        ),
        error,
    )
}

impl Directory {
    /// Enters and locks a directory. Returns `None` as soon as another process serves it, unless `replace` has asked that
    /// one to end.
    pub(super) fn lock(
        path: &Path,
        args: &ServeArgs,
        replace: impl Fn() -> Result<bool, CliError>,
    ) -> Result<Option<Self>, CliError> {
        let failed = |error| unusable(path, error);
        std::env::set_current_dir(path).map_err(failed)?;
        let lock = File::open(HERE).map_err(failed)?;
        let id = FileId::of(&lock.metadata().map_err(failed)?);
        let has_lock = lock_or_connect(&lock, path, args, replace)?;
        if args.service && !has_lock {
            return Err(in_use(format!(
                "another process serves {}, and does not give way: stop it",
                path.display()
            )));
        }
        Ok(has_lock.then(|| Self {
            path: path.to_owned(),
            id,
            socket: Mutex::default(),
            _lock: lock,
        }))
    }

    /// Replaces the files of the last server, and accepts connections.
    pub(super) fn listen(&self, concord: &Concord, http: &HttpConfig) -> Result<DirectorySocket, CliError> {
        // I36: the clients of the last server may hold their leases without a request to this one.
        let has_no_lease = |node: LocalNode| node.service().node().published().view.lease_count() == 0;
        let are_visible = !server::has_invisible_clients(Path::new(HERE))
            || concord.running_node().is_some_and(has_no_lease);
        self.remove_process_id();
        let id = format!("{}\n", std::process::id());
        // A full disk must not keep clients from deleting keys.
        if let Err(error) = File::create_new(PROCESS_ID).and_then(|mut file| file.write_all(id.as_bytes())) {
            tracing::warn!(%error, "cannot write {PROCESS_ID}");
        }
        self.remove_socket();
        if are_visible {
            server::mark_clients_visible(Path::new(HERE));
        }
        let failed = |error| {
            CliError::io(
                format!("cannot listen on {}", self.path.join(SOCKET).display()),
                error,
            )
        };
        let socket =
            DirectorySocket::start(concord.clone(), Path::new(HERE), SOCKET, http).map_err(failed)?;
        *self.socket() = Some(FileId::of(&fs::metadata(SOCKET).map_err(failed)?));
        Ok(socket)
    }

    pub(super) fn remove_socket(&self) {
        *self.socket() = None;
        // If the file stays, the next bind reports that.
        drop(fs::remove_file(SOCKET));
    }

    pub(super) fn remove_process_id(&self) {
        // The next server replaces a file that stays.
        drop(fs::remove_file(PROCESS_ID));
        server::unmark_clients(Path::new(HERE));
    }

    /// Watches the directory, and lets the permissions of the socket follow it.
    pub(super) async fn exit_when_deleted(self: Arc<Self>) {
        loop {
            sleep(LOOK_INTERVAL).await;
            self.exit_if_deleted();
            if self.socket().is_some()
                && let Err(error) = follow_permissions(Path::new(HERE), SOCKET)
            {
                tracing::debug!(%error, "cannot change the permissions of {SOCKET}");
            }
        }
    }

    /// Ends the process if clients can no longer find it. An orderly stop would write files, perhaps into a directory that
    /// is being deleted. All acknowledged writes are on disk.
    pub(super) fn exit_if_deleted(&self) {
        if is_gone(&self.path, self.id) || self.socket().is_some_and(|id| is_gone(Path::new(SOCKET), id)) {
            let message = format!(
                "{} or its {SOCKET} was deleted or moved, so its server ends",
                self.path.display()
            );
            tracing::warn!("{message}");
            // For a starter that still waits.
            drop(writeln!(io::stderr(), "error: {message}"));
            // No file is removed either: Python's `rmtree` fails if a listed file vanishes.
            std::process::exit(Exit::Storage as i32);
        }
    }

    fn socket(&self) -> MutexGuard<'_, Option<FileId>> {
        self.socket.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_gone(path: &Path, id: FileId) -> bool {
    match fs::symlink_metadata(path) {
        Ok(found) => FileId::of(&found) != id,
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}

/// Returns `true` when this process has the lock, and `false` when the process with the lock accepts connections.
fn lock_or_connect(
    lock: &File,
    path: &Path,
    args: &ServeArgs,
    replace: impl Fn() -> Result<bool, CliError>,
) -> Result<bool, CliError> {
    let (began, mut denied_at, mut served_at) = (Instant::now(), None, Instant::now());
    let try_lock = || match lock.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(unusable(path, error)),
    };
    loop {
        let is_left_to_service = !args.service && server::is_service(Path::new(HERE));
        if !is_left_to_service && try_lock()? {
            return Ok(true);
        }
        if !is_left_to_service || is_locked(Path::new(HERE)) != Some(false) {
            served_at = Instant::now();
        }
        let error = match daemon::listener_of(SOCKET) {
            Ok(_) if is_left_to_service => return Ok(false),
            Ok(_) if !replace()? => match args.for_command || daemon::ask_server_to_stay() {
                true => return Ok(false),
                false => io::Error::other("its server ends with a command"),
            },
            Ok(_) if soon(try_lock)? => return Ok(true),
            Ok(_) => io::Error::other("its server was asked to end"),
            Err(error) => error,
        };
        if error.kind() == ErrorKind::PermissionDenied
            && denied_at.get_or_insert_with(Instant::now).elapsed() > DENIED_TIMEOUT
        {
            return Err(unusable(path, error));
        }
        if served_at.elapsed() > SERVICE_TIMEOUT {
            let message = format!(
                "a service serves {}, but does not run: start it. To let clients start a server again, delete {SERVICE} \
                 in the directory",
                path.display()
            );
            return Err(CliError::Request {
                code: "refused",
                message,
            });
        }
        if began.elapsed() > WAIT_TIMEOUT {
            return Err(in_use(format!(
                "another process has locked {}, but {SOCKET} accepts no connection ({error}): resume or stop that process",
                path.display()
            )));
        }
        pause();
    }
}

/// Takes the lock of a server that is about to end, before the starters of its clients do.
fn soon(try_lock: impl Fn() -> Result<bool, CliError>) -> Result<bool, CliError> {
    let began = Instant::now();
    while began.elapsed() < REPLACE_TIMEOUT {
        if try_lock()? {
            return Ok(true);
        }
        // tidy-allow(sleep): a wait for the lock itself would have no time limit
        std::thread::sleep(REPLACE_PAUSE);
    }
    Ok(false)
}

/// Waits before the next look at another server.
pub(super) fn pause() {
    // tidy-allow(sleep): the other process gives no sign
    std::thread::sleep(WAIT_PAUSE);
}

const fn in_use(message: String) -> CliError {
    CliError::Request {
        code: "in_use",
        message,
    }
}
