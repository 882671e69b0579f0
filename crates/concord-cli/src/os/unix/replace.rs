//! Replaces this process with a command that gets further variables.

use std::convert::Infallible;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::io::Errno;

use super::job::in_shell;
use crate::os::{Outcome, huge_pages};

/// Replaces this process with a command, and returns only if that fails. Each variable has another name.
///
/// The command keeps the process id, the signal mask, the ignored signals and the descriptors that this process has
/// inherited. SIGPIPE gets its default action. The descriptors that this process has opened are closed.
pub(crate) async fn replace_process(command: Command, variables: &[(&str, &str)]) -> io::Result<Outcome> {
    huge_pages::restore();
    let mut shell = in_shell(&command);
    let Err(error) = execute(command, variables);
    if Errno::from_io_error(&error) != Some(Errno::NOEXEC) {
        return Err(error);
    }
    Err(shell.envs(variables.iter().copied()).exec())
}

/// [`Command`] would insert each variable into two maps, which takes longer than to read it from the cluster.
#[cfg(target_os = "linux")]
fn execute(command: Command, variables: &[(&str, &str)]) -> io::Result<Infallible> {
    use std::collections::BTreeMap;
    use std::ffi::{CString, OsStr, OsString};
    use std::os::unix::ffi::OsStrExt as _;

    use tokio::signal::unix::{SignalKind, signal};

    let word = |word: &OsStr| CString::new(word.as_bytes());
    let entry = |name: &[u8], value: &[u8]| {
        CString::from_vec_with_nul([name, b"=", value, b"\0"].concat()).map_err(io::Error::other)
    };
    let program = word(command.get_program())?;
    let mut words = vec![program.clone()];
    for argument in command.get_args() {
        words.push(word(argument)?);
    }
    let mut inherited: BTreeMap<OsString, OsString> = std::env::vars_os().collect();
    let mut entries = Vec::with_capacity(variables.len() + inherited.len());
    for (name, value) in variables {
        inherited.remove(OsStr::new(name));
        entries.push(entry(name.as_bytes(), value.as_bytes())?);
    }
    for (name, value) in &inherited {
        entries.push(entry(name.as_bytes(), value.as_bytes())?);
    }
    // Rust ignores SIGPIPE, and the command would inherit that. A signal with a handler gets its default action instead.
    let _handler = signal(SignalKind::pipe())?;
    nix::unistd::execvpe(&program, &words, &entries).map_err(io::Error::from)
}

/// Other systems lack `execvpe`.
#[cfg(not(target_os = "linux"))]
fn execute(mut command: Command, variables: &[(&str, &str)]) -> io::Result<Infallible> {
    Err(command.envs(variables.iter().copied()).exec())
}
