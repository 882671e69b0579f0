//! Runs other programs, and prints their command lines.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::Failure;

/// A command with more arguments than this is printed only up to about this length.
const ARGUMENTS_MAX: usize = 50;
const LINE_BYTES_MAX: usize = 160;

/// Prints one message for the developer.
#[expect(
    clippy::print_stdout,
    reason = "a developer's terminal is where this program reports"
)]
pub(crate) fn say(text: &str) {
    println!("{}", text.trim_end());
}

/// Returns the root directory of the workspace.
pub(crate) fn root() -> PathBuf {
    // The value of `cargo run` is also right in a checkout that was moved after the build.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let manifest = manifest
        .as_ref()
        .map_or(Path::new(env!("CARGO_MANIFEST_DIR")), Path::new);
    manifest.parent().unwrap_or(manifest).to_path_buf()
}

/// Returns the build directory.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Returns a command for the cargo that runs this program.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = as_cargo(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments);
    command
}

/// Returns a command for another cargo, or for a program that runs cargo.
pub(crate) fn as_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    // With the variables of the `cargo run` that started this program, cargo would see a changed environment and
    // build again.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CARGO_PKG_") || name == "CARGO_MANIFEST_DIR" {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command in the foreground and fails unless it succeeds.
pub(crate) fn run(command: &mut Command) -> Result<(), Failure> {
    run_unless(command, None).map(drop)
}

/// Does the same, but returns `false` if the command exits with the code `expected`.
pub(crate) fn run_unless(command: &mut Command, expected: Option<i32>) -> Result<bool, Failure> {
    let line = describe(command);
    say(&format!("\n$ {line}"));
    let started = Instant::now();
    let status = command
        .stdin(Stdio::null())
        .status()
        .map_err(|e| format!("cannot run `{line}`: {e}"))?;
    if !status.success() && (expected.is_none() || status.code() != expected) {
        return Err(format!("`{line}` failed with {status}"));
    }
    say(&format!("({:.1} s)", started.elapsed().as_secs_f64()));
    Ok(status.success())
}

/// Runs a command and returns what it printed.
pub(crate) fn output(command: &mut Command) -> Result<String, Failure> {
    let line = describe(command);
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|e| format!("cannot run `{line}`: {e}"))?;
    if !output.status.success() {
        return Err(format!(
            "`{line}` failed: {}",
            String::from_utf8_lossy(&output.stderr).trim_end()
        ));
    }
    String::from_utf8(output.stdout).map_err(|_| format!("`{line}` printed something that is not text"))
}

/// Does the same, and prints the command line first.
pub(crate) fn output_shown(command: &mut Command) -> Result<String, Failure> {
    say(&format!("$ {}", describe(command)));
    output(command)
}

/// Removes a directory with its contents, if it exists.
pub(crate) fn remove(directory: &Path) -> Result<(), Failure> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("cannot remove {}: {error}", directory.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Whether `cargo NAME` exists here.
pub(crate) fn has_cargo_command(name: &str) -> bool {
    output(&mut cargo(&[name, "--version"])).is_ok()
}

/// Whether this is a run of CI and not of a developer.
pub(crate) fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| !value.is_empty() && value != "false")
}

fn describe(command: &Command) -> String {
    let mut line = String::new();
    for (name, value) in command.get_envs() {
        if let Some(value) = value {
            line.push_str(&format!(
                "{}={} ",
                name.to_string_lossy(),
                value.to_string_lossy()
            ));
        }
    }
    let program = Path::new(command.get_program());
    line.push_str(&program.file_name().unwrap_or_default().to_string_lossy());
    for (at, argument) in command.get_args().enumerate() {
        if line.len() > LINE_BYTES_MAX && command.get_args().len() > ARGUMENTS_MAX {
            return format!("{line} and {} further arguments", command.get_args().len() - at);
        }
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}
