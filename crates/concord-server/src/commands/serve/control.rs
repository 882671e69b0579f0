//! Stops, restarts and replaces the running server.
//!
//! The request is a file in the directory, because a process id means nothing in another container. A server that could
//! not write its record gets a signal instead. A server that refuses a restart puts its cause into the same file.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use concord_cli::{CliError, DirectorySettings};
use concord_kv::interface::directory::is_locked;
use concord_kv::interface::directory::server::{self, SOCKET, ServerRecord};

use super::check;
use super::directory::{HERE, pause, unusable};
use super::record::Record;
use crate::os::daemon;

const REQUEST: &str = "http.stop";
const REQUEST_BYTES_MAX: u64 = 16 << 10;
/// How long a server may take to see a request, or to accept connections.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long it may then take to end. It may finish a backup first.
const END_TIMEOUT: Duration = Duration::from_secs(660);
/// How long a server may take to start itself again. Its program may have been deleted.
const AGAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// What a server is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Stop,
    /// Become the installed program, in the same process.
    Restart,
    /// Stop at once, because the next server is waiting.
    Replace,
}

impl Request {
    /// A request names one start, so that it never reaches a later server.
    fn text(self, start: u64) -> String {
        let word = match self {
            Self::Stop => "stop",
            Self::Restart => "restart",
            Self::Replace => "replace",
        };
        format!("{word} {start}\n")
    }

    fn send(self, server: &ServerRecord) -> io::Result<()> {
        write_request_file(&self.text(server.start))
    }
}

fn write_request_file(text: &str) -> io::Result<()> {
    // The file may belong to another user, so it is replaced. If it cannot be removed, the creation fails.
    drop(fs::remove_file(REQUEST));
    daemon::create_readable(REQUEST)?.write_all(text.as_bytes())
}

fn read_request_file() -> Option<String> {
    // Opening another kind of file, such as a pipe, could block.
    let file = Path::new(REQUEST).is_file().then(|| File::open(REQUEST))?.ok()?;
    io::read_to_string(file.take(REQUEST_BYTES_MAX)).ok()
}

/// Returns the request to this start of the server, if there is one.
pub(super) fn take_request(start: u64) -> Option<Request> {
    let text = read_request_file()?;
    let mut all = [Request::Stop, Request::Restart, Request::Replace].into_iter();
    let request = all.find(|request| request.text(start) == text)?;
    drop(fs::remove_file(REQUEST));
    Some(request)
}

/// Tells the sender of a request why this start of the server continues.
pub(super) fn refuse(start: u64, cause: &CliError) {
    tracing::error!(%cause, "refusing to restart");
    if let Err(error) = write_request_file(&format!("refused {start}\n{cause}\n")) {
        tracing::warn!(%error, "cannot write {REQUEST}");
    }
}

/// Fails if this server has refused its request.
fn check_refusal(server: &ServerRecord) -> Result<(), CliError> {
    let text = read_request_file().unwrap_or_default();
    let Some(cause) = text.strip_prefix(&format!("refused {}\n", server.start)) else {
        return Ok(());
    };
    drop(fs::remove_file(REQUEST));
    Err(CliError::Request {
        code: "invalid_config",
        message: format!(
            "{}. The server continues with its previous settings",
            cause.trim_end()
        ),
    })
}

/// `concord serve --stop`
pub(super) fn stop(path: &Path) -> Result<(), CliError> {
    std::env::set_current_dir(path).map_err(|error| unusable(path, error))?;
    end(path, Request::Stop)?;
    // The record goes a moment before the process, which keeps the directory busy.
    let began = Instant::now();
    while server::is_changing(Path::new(HERE)) && began.elapsed() < AGAIN_TIMEOUT {
        pause();
    }
    Ok(())
}

/// The first half of `concord serve --restart`. An ordinary start then waits for the server, or starts one.
pub(super) fn restart(path: &Path) -> Result<(), CliError> {
    std::env::set_current_dir(path).map_err(|error| unusable(path, error))?;
    // The running server checks the file too, but may have a program that does not know all its settings.
    DirectorySettings::load(path)?;
    restart_in_process(path)
}

/// Says so if the server that has replaced `before` has raised the machine version.
pub(super) fn report_upgrade(path: &Path, before: Option<&ServerRecord>) {
    let Some(server) = ServerRecord::running(path) else {
        return;
    };
    if before.is_some_and(|before| before.start == server.start) {
        return;
    }
    if let (Some(from), Some(to)) = (server.raised_from, server.upgrades_to) {
        // The restart has succeeded, also if standard error is closed.
        drop(writeln!(
            io::stderr(),
            "note: raised the machine version of the store from {from} to {to}. Earlier releases can no longer open it"
        ));
    }
}

/// Returns when the running server has started its program again, or has ended.
fn restart_in_process(path: &Path) -> Result<(), CliError> {
    let starts_itself = ServerRecord::running(Path::new(HERE)).is_some();
    end(path, Request::Restart)?;
    let began = Instant::now();
    let mut locked_at = began;
    while starts_itself && ServerRecord::running(Path::new(HERE)).is_none() {
        if is_locked(Path::new(HERE)) == Some(true) {
            locked_at = Instant::now();
        }
        if locked_at.elapsed() > AGAIN_TIMEOUT || began.elapsed() > ANSWER_TIMEOUT {
            break;
        }
        pause();
    }
    Ok(())
}

/// The server that runs now.
enum Running {
    Recorded(ServerRecord),
    /// A full disk has kept it from writing its record. It has no process id in another container.
    Unrecorded(Option<u32>),
}

impl Running {
    /// Returns `None` if no server has the directory. Waits for one that starts, because that has no record yet.
    fn find() -> io::Result<Option<Self>> {
        let began = Instant::now();
        loop {
            let connected = daemon::listener_of(SOCKET);
            let record = ServerRecord::running(Path::new(HERE));
            if is_locked(Path::new(HERE)) != Some(true) {
                return Ok(None);
            }
            if let Some(record) = record {
                return Ok(Some(Self::Recorded(record)));
            }
            match connected {
                Ok(process) => return Ok(Some(Self::Unrecorded(process))),
                Err(error) if began.elapsed() > ANSWER_TIMEOUT => return Err(error),
                Err(_) => pause(),
            }
        }
    }

    fn ask(&self, request: Request) -> io::Result<()> {
        match self {
            Self::Recorded(server) => request.send(server),
            Self::Unrecorded(Some(process)) => daemon::terminate(*process),
            Self::Unrecorded(None) => Err(io::Error::other(
                "it could not write its record, and runs in another container: run this command there",
            )),
        }
    }

    fn has_ended(&self) -> bool {
        let here = Path::new(HERE);
        match self {
            Self::Recorded(server) => {
                ServerRecord::running(here).is_none_or(|found| found.start != server.start)
            }
            Self::Unrecorded(process) => {
                is_locked(here) != Some(true)
                    || daemon::listener_of(SOCKET).is_ok_and(|found| found != *process)
            }
        }
    }
}

/// Returns when the server that runs now has ended.
fn end(path: &Path, request: Request) -> Result<(), CliError> {
    let failed = |error| CliError::io(format!("cannot stop the server of {}", path.display()), error);
    let Some(running) = Running::find().map_err(failed)? else {
        return Ok(());
    };
    running.ask(request).map_err(failed)?;
    let began = Instant::now();
    while !running.has_ended() {
        if let Running::Recorded(server) = &running {
            check_refusal(server)?;
        }
        // A server that has taken the request may finish a backup first, so it gets more time.
        let limit = match Path::new(REQUEST).exists() {
            true => ANSWER_TIMEOUT,
            false => END_TIMEOUT,
        };
        if began.elapsed() > limit {
            drop(fs::remove_file(REQUEST));
            return Err(failed(io::Error::other(
                "it does not react: resume or kill that process",
            )));
        }
        pause();
    }
    Ok(())
}

/// Asks the server that accepts connections to end, if this process replaces it. Returns whether it has asked.
///
/// # Errors
///
/// Why the process of `--restart` or a service could not serve in its place.
pub(super) fn replace(
    path: &Path,
    own: &Record,
    is_restart: bool,
    has_asked: &Cell<bool>,
) -> Result<bool, CliError> {
    let Some(running) = ServerRecord::running(Path::new(HERE)) else {
        // On a full disk, a server has no record. It stays.
        return Ok(false);
    };
    if !own.replaces(&running) {
        return Ok(false);
    }
    // A refusal from before the first request was meant for another process.
    if has_asked.get()
        && let Err(error) = check_refusal(&running)
    {
        return if is_restart || own.is_service() {
            Err(error)
        } else {
            Ok(false)
        };
    }
    if own.is_service() {
        check::service(path, &running)?;
    } else if let Err(error) = check::successor(path) {
        // A client that cannot serve uses the server that runs.
        return if is_restart { Err(error) } else { Ok(false) };
    }
    has_asked.set(Request::Replace.send(&running).is_ok());
    Ok(has_asked.get())
}
