//! Provides the files and the program of the last release, for the checks that compare or mix two releases.

use std::path::PathBuf;
use std::process::Command;

use crate::tidy::source::Tree;
use crate::{Failure, shell};

/// The commit of the last release, 0.12.0.
const COMMIT: &str = "05d046bd8bf2f786be8249bbf146df8068b1281f";

fn directory() -> PathBuf {
    shell::target().join("previous")
}

fn git(arguments: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.args(arguments).current_dir(shell::root());
    git
}

/// Returns whether this clone has that commit. A shallow one does not.
pub(crate) fn is_in_history() -> bool {
    shell::output(&mut git(&["cat-file", "-e", COMMIT])).is_ok()
}

/// Reads the files of that commit.
pub(crate) fn tree() -> Result<Tree, Failure> {
    let listing = shell::output(&mut git(&["ls-tree", "-r", "--name-only", COMMIT]))?;
    Ok(Tree::read(&source()?, &listing))
}

/// Unpacks the files of that commit, and returns their directory.
pub(crate) fn source() -> Result<PathBuf, Failure> {
    let (source, archive) = (directory().join("source"), directory().join("source.tar"));
    shell::remove(&source)?;
    std::fs::create_dir_all(&source)
        .map_err(|error| format!("cannot create {}: {error}", source.display()))?;
    shell::output(git(&["archive", COMMIT, "--output"]).arg(&archive)).map_err(|failure| {
        format!("{failure}. Fetch the whole history, or name the program with --previous")
    })?;
    // The files get the time of the commit, so a second call compiles nothing.
    shell::output(
        Command::new("tar")
            .arg("-xf")
            .arg(&archive)
            .arg("-C")
            .arg(&source),
    )?;
    Ok(source)
}

/// Builds that commit without optimization, in a directory of its own, and returns the path of `concord`.
pub(crate) fn build() -> Result<PathBuf, Failure> {
    let mut cargo = shell::cargo(&["build", "--locked", "--bin=concord"]);
    let target = directory().join(COMMIT);
    shell::run(cargo.current_dir(source()?).env("CARGO_TARGET_DIR", &target))?;
    Ok(target.join("debug/concord"))
}
