//! Runs `concord serve` for a command that is its client, as the Python package does.
//!
//! That command detaches the server. This process cannot do so itself: it would lose the descriptors and the priority that
//! the job of `concord lock` inherits.

use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use concord_kv::OpenError;
use concord_kv::error::OpenErrorKind;
use concord_kv::interface::directory::StartServer;

use crate::os::huge_pages;

const OUTPUT_BYTES_MAX: u64 = 16 << 10;
/// How the report of an error begins. Its code follows.
const REPORT: &str = "concord: ";

/// Returns `None` if the path of this program is unknown.
pub(super) fn of_this_program() -> Option<StartServer> {
    // Now, because the system gives no usable path after an upgrade has replaced the file.
    let program = std::env::current_exe().ok()?;
    Some(Arc::new(move |directory| start(&program, directory)))
}

fn start(program: &Path, directory: &Path) -> Result<(), OpenError> {
    let (kind, reason) = match run(program, directory) {
        Ok(None) => return Ok(()),
        Ok(Some(report)) => cause_in(&report, directory),
        Err(error) => (
            OpenErrorKind::Refused,
            format!("cannot run {}: {error}", program.display()),
        ),
    };
    Err(OpenError::Shared {
        directory: directory.to_owned(),
        kind,
        reason,
    })
}

/// Returns what the command has printed, if it has failed.
fn run(program: &Path, directory: &Path) -> io::Result<Option<String>> {
    let mut command = Command::new(program);
    command.arg("serve").arg(directory).arg("--for-command");
    command.env_remove("CONCORD_OUTPUT");
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = huge_pages::with_original(|| command.spawn())?;
    let mut printed = Vec::new();
    let errors = child.stderr.take().expect("standard error is a pipe");
    errors.take(OUTPUT_BYTES_MAX).read_to_end(&mut printed)?;
    let printed = String::from_utf8_lossy(&printed).trim().to_owned();
    match child.wait() {
        Ok(status) if status.success() => Ok(None),
        Ok(status) if printed.is_empty() => Ok(Some(format!("`concord serve` has ended with {status}"))),
        // An ignored SIGCHLD or a job of this process has taken the status. A start that works prints nothing.
        Err(_) if printed.is_empty() => Ok(None),
        Ok(_) | Err(_) => Ok(Some(printed)),
    }
}

/// Returns the kind and the message of a report, so that the command keeps the exit code of the server.
fn cause_in(report: &str, directory: &Path) -> (OpenErrorKind, String) {
    let parts = report
        .split_once(REPORT)
        .and_then(|(_, rest)| rest.split_once(": "));
    let (code, message) = parts.unwrap_or(("", report));
    let kind = match code {
        "invalid_config" => OpenErrorKind::Config,
        "in_use" => OpenErrorKind::InUse,
        "corrupt" => OpenErrorKind::Corrupt,
        "newer_version" => OpenErrorKind::NewerVersion,
        "storage_failed" => OpenErrorKind::StorageFailed,
        _ => OpenErrorKind::Refused,
    };
    let repeated = format!("cannot use the data directory {}: ", directory.display());
    (
        kind,
        message.strip_prefix(&repeated).unwrap_or(message).to_owned(),
    )
}
