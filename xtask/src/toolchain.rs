//! The Rust toolchain that compiles for other systems.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, shell};

/// Names the directory of a toolchain to use instead of the current one.
const VARIABLE: &str = "XTASK_SYSTEMS_TOOLCHAIN";

/// Returns the directory of the toolchain.
pub(crate) fn find() -> Result<PathBuf, Failure> {
    match std::env::var_os(VARIABLE) {
        Some(named) => std::path::absolute(named).map_err(|error| format!("{VARIABLE}: {error}")),
        None => Ok(shell::output(Command::new("rustc").args(["--print", "sysroot"]))?
            .trim()
            .into()),
    }
}

/// Makes a command of Cargo compile with this toolchain.
pub(crate) fn select(cargo: &mut Command, toolchain: &Path) {
    // rustc takes its standard library from the toolchain whose shared library it has loaded. rustup has put that of the
    // current toolchain on the path.
    let mut libraries = toolchain.join("lib").into_os_string();
    if let Some(inherited) = std::env::var_os("LD_LIBRARY_PATH").filter(|path| !path.is_empty()) {
        libraries.push(":");
        libraries.push(inherited);
    }
    cargo
        .env("RUSTC", toolchain.join("bin/rustc"))
        .env("LD_LIBRARY_PATH", libraries);
}

/// Returns whether a build for this target must also compile the standard library. Fails if its source is missing too.
pub(crate) fn must_build_std(toolchain: &Path, target: &str) -> Result<bool, Failure> {
    let has = |part: &str| toolchain.join("lib/rustlib").join(part).is_dir();
    if has(target) || has("src") {
        return Ok(!has(target));
    }
    Err(format!(
        "{} has neither the standard library for {target} nor its source: run `rustup target add {target}`, or set {VARIABLE}",
        toolchain.display()
    ))
}
