//! `bench compare --embedded`, `--hiqlite` and `--jobs`: builds and runs the programs in `benches/embedded`. They are outside the
//! workspace, so they are built as a user's program is, and their dependencies stay out of Concord's build.

use std::path::PathBuf;
use std::process::Command;

use crate::{Failure, shell};

const EMBEDDED: &str = "benches/embedded";
const HIQLITE: &str = "benches/embedded/hiqlite";
const JOBS: &str = "benches/embedded/jobs";

/// The directories of the packages.
pub(crate) const PACKAGES: [&str; 3] = [EMBEDDED, HIQLITE, JOBS];

/// Builds the programs, and returns the command that compares the stores.
pub(super) fn prepare(with_hiqlite: bool) -> Result<Command, Failure> {
    let mut command = Command::new(build(EMBEDDED, "embedded-bench")?);
    if with_hiqlite {
        command.arg("--hiqlite").arg(build(HIQLITE, "hiqlite-bench")?);
    }
    Ok(command)
}

/// Builds the program that compares queues, and returns its command.
pub(super) fn prepare_jobs() -> Result<Command, Failure> {
    build(JOBS, "jobs-bench").map(Command::new)
}

fn build(package: &str, program: &str) -> Result<PathBuf, Failure> {
    let (directory, target) = (shell::root().join(package), shell::target().join("embedded"));
    // Cargo keeps the versions of the workspace, and adds the other stores.
    let lock = directory.join("Cargo.lock");
    std::fs::copy(shell::root().join("Cargo.lock"), &lock)
        .map_err(|error| format!("cannot write {}: {error}", lock.display()))?;
    shell::run(
        shell::cargo(&["build", "--release", "--manifest-path"])
            .arg(directory.join("Cargo.toml"))
            .arg("--target-dir")
            .arg(&target),
    )?;
    Ok(target.join("release").join(program))
}
