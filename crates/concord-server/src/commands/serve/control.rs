//! Stops, restarts and replaces the running server.
//!
//! The request is a file in the directory, because a process id means nothing in another container. A server of release
//! 0.7 does not look for it, and gets a signal.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use concord_cli::CliError;
use concord_kv::interface::directory::server::{PROCESS_ID, SOCKET, ServerRecord};
use concord_kv::interface::directory::{check_server, is_locked};

use super::directory::{HERE, pause, unusable};
use super::record::Record;
use super::settings::Settings;
use crate::os::daemon;

const REQUEST: &str = "http.stop";
const REQUEST_BYTES_MAX: u64 = 64;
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
        // Creating the file reports one that stays.
        drop(fs::remove_file(REQUEST));
        daemon::create_readable(REQUEST)?.write_all(self.text(server.start).as_bytes())
    }
}

/// Returns the request to this start of the server, if there is one.
pub(super) fn take_request(start: u64) -> Option<Request> {
    // Opening another kind of file, such as a pipe, could block.
    let file = Path::new(REQUEST).is_file().then(|| File::open(REQUEST))?.ok()?;
    let text = io::read_to_string(file.take(REQUEST_BYTES_MAX)).ok()?;
    let mut all = [Request::Stop, Request::Restart, Request::Replace].into_iter();
    let request = all.find(|request| request.text(start) == text)?;
    drop(fs::remove_file(REQUEST));
    Some(request)
}

/// `concord serve --stop`
pub(super) fn stop(path: &Path) -> Result<(), CliError> {
    std::env::set_current_dir(path).map_err(|error| unusable(path, error))?;
    end(path, Request::Stop)
}

/// The first half of `concord serve --restart`. An ordinary start then waits for the server, or starts one.
pub(super) fn restart(path: &Path) -> Result<(), CliError> {
    std::env::set_current_dir(path).map_err(|error| unusable(path, error))?;
    // A mistake in the file must not cost the running server.
    Settings::load(path)?;
    let starts_itself = ServerRecord::running(Path::new(HERE)).is_some();
    end(path, Request::Restart)?;
    let (began, mut locked_at) = (Instant::now(), Instant::now());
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

/// Returns when the server that runs now has ended.
fn end(path: &Path, request: Request) -> Result<(), CliError> {
    let failed = |error| CliError::io(format!("cannot stop the server of {}", path.display()), error);
    let (here, began) = (Path::new(HERE), Instant::now());
    // A server that starts has no record yet.
    let (running, process) = loop {
        let (connected, running) = (daemon::listener_of(SOCKET), ServerRecord::running(here));
        match connected {
            _ if is_locked(here) != Some(true) => return Ok(()),
            Err(error) if running.is_none() && began.elapsed() > ANSWER_TIMEOUT => return Err(failed(error)),
            Err(_) if running.is_none() => pause(),
            connected => break (running, connected.ok().flatten()),
        }
    };
    match &running {
        Some(server) => request.send(server).map_err(failed)?,
        None => process
            .ok_or_else(out_of_sight)
            .and_then(daemon::terminate)
            .map_err(failed)?,
    }
    let still_runs = || match &running {
        Some(server) => ServerRecord::running(here).is_some_and(|found| found.start == server.start),
        None => {
            is_locked(here) == Some(true) && daemon::listener_of(SOCKET).ok().is_none_or(|it| it == process)
        }
    };
    while still_runs() {
        let is_unseen = Path::new(REQUEST).exists();
        if began.elapsed() > if is_unseen { ANSWER_TIMEOUT } else { END_TIMEOUT } {
            drop(fs::remove_file(REQUEST));
            return Err(failed(io::Error::other(
                "it does not react: resume or kill that process",
            )));
        }
        pause();
    }
    Ok(())
}

fn out_of_sight() -> io::Error {
    io::Error::other("it has an earlier release, and runs in another container: run this command there")
}

/// Asks the server that accepts connections to end, if this process replaces it. Returns whether it has asked.
pub(super) fn replace(path: &Path, own: &Record) -> bool {
    let can_serve = || Settings::load(path).is_ok_and(|settings| check_server(&settings.config).is_ok());
    if let Some(running) = ServerRecord::running(Path::new(HERE)) {
        // A service reports its own error, and may be a guest.
        let is_due = own.replaces(&running) && (own.is_service() || can_serve());
        return is_due && Request::Replace.send(&running).is_ok();
    }
    // On a full disk, a server of this release has neither its record nor its process id.
    let is_earlier = fs::metadata(PROCESS_ID).is_ok_and(|file| file.len() > 0);
    let process = daemon::listener_of(SOCKET).ok().flatten().filter(|_| is_earlier);
    process.is_some_and(|process| {
        (own.is_service() || (daemon::is_detached(process) && can_serve()))
            && daemon::terminate(process).is_ok()
    })
}
