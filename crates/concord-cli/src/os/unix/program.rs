//! Tells what the start of a program would do, without starting it.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

/// The folders that the system searches without the variable `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/bin:/usr/bin";
/// The system reads no longer first line of a script.
const FIRST_LINE_BYTES_MAX: u64 = 256;
const SHELLS: [&[u8]; 11] = [
    b"sh", b"ash", b"bash", b"csh", b"dash", b"fish", b"ksh", b"mksh", b"tcsh", b"yash", b"zsh",
];
/// Programs whose next argument names the program that runs.
const LAUNCHERS: [&[u8]; 2] = [b"env", b"busybox"];

/// Fails as the start of a program would, if it or the interpreter of its script is missing or cannot be executed.
pub(crate) fn check_executable(program: &OsStr) -> io::Result<()> {
    find(program).map(drop)
}

/// Returns whether a program is a shell, or a script for one.
pub(super) fn starts_shell(program: &OsStr) -> bool {
    let line = find(program).ok().and_then(|path| interpreter_line(&path));
    is_shell([program.as_bytes()]) || line.is_some_and(|line| is_shell(words(&line)))
}

/// Returns whether these arguments, the program first, are those of a shell.
pub(super) fn is_shell<'a>(arguments: impl IntoIterator<Item = &'a [u8]>) -> bool {
    let mut names = arguments.into_iter().map(|argument| {
        let name = argument.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        // A hyphen marks a login shell.
        name.strip_prefix(b"-").unwrap_or(name)
    });
    let name = names.find(|name| !LAUNCHERS.contains(name));
    name.is_some_and(|name| SHELLS.contains(&name))
}

fn find(program: &OsStr) -> io::Result<PathBuf> {
    search(program, check_with_interpreter)
}

/// Searches as `execvp` does: a file that cannot be executed does not hide a later one.
fn search(program: &OsStr, check: fn(&Path) -> io::Result<()>) -> io::Result<PathBuf> {
    if program.is_empty() || program.as_bytes().contains(&b'/') {
        return check(program.as_ref()).map(|()| program.into());
    }
    let mut failure = io::Error::from(Errno::NOENT);
    for folder in env::split_paths(&env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into())) {
        let path = folder.join(program);
        match check(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied || path.exists() => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

fn check_with_interpreter(path: &Path) -> io::Result<()> {
    check_file(path)?;
    let line = interpreter_line(path).unwrap_or_default();
    let words: Vec<&[u8]> = words(&line).collect();
    let Some(interpreter) = words.first().map(|word| OsStr::from_bytes(word)) else {
        return Ok(());
    };
    check_file(interpreter.as_ref()).map_err(|error| of_interpreter(interpreter, &error))?;
    // With an option or a variable, `env` may search elsewhere.
    if let [launcher, name] = words.as_slice()
        && launcher.ends_with(b"/env")
        && !name.starts_with(b"-")
        && !name.contains(&b'=')
    {
        let name = OsStr::from_bytes(name);
        search(name, check_file).map_err(|error| of_interpreter(name, &error))?;
    }
    Ok(())
}

fn of_interpreter(name: &OsStr, error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("its interpreter {}: {error}", name.display()),
    )
}

fn check_file(path: &Path) -> io::Result<()> {
    if !path.metadata()?.is_file() {
        return Err(Errno::ACCESS.into());
    }
    Ok(access(path, Access::EXEC_OK)?)
}

/// Returns the first line of a script, without its `#!`. A program that cannot be read may still be executed.
fn interpreter_line(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    let mut file = File::open(path).ok()?.take(FIRST_LINE_BYTES_MAX);
    file.read_to_end(&mut head).ok()?;
    let rest = head.strip_prefix(b"#!")?;
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    rest.get(..end).map(<[u8]>::to_vec)
}

fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| b" \t".contains(byte))
        .filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_is_known_by_its_first_arguments() {
        for line in [
            "sh -c x",
            "/bin/bash ./run",
            "-zsh",
            "/usr/bin/env bash",
            "busybox sh",
        ] {
            assert!(is_shell(words(line.as_bytes())), "{line}");
        }
        for line in [
            "",
            "ssh host",
            "python3 sh",
            "/usr/bin/env python3",
            "busybox httpd",
            "/bin/sh/x",
        ] {
            assert!(!is_shell(words(line.as_bytes())), "{line}");
        }
    }
}
