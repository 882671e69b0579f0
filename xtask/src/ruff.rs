//! Checks the Python files with `ruff`. `ruff.toml` has the rules.

use std::process::Command;

use crate::{Failure, check, shell};

/// Checks the lints and the formatting.
pub(crate) fn run() -> Result<(), Failure> {
    if shell::output(&mut ruff(&["--version"])).is_err() {
        return check::skip("ruff is not on the PATH; `pipx install ruff` adds it");
    }
    shell::run(&mut ruff(&["check", "--no-cache", "--quiet"]))?;
    shell::run(&mut ruff(&["format", "--no-cache", "--quiet", "--diff"]))
}

fn ruff(arguments: &[&str]) -> Command {
    let mut command = Command::new("ruff");
    command.args(arguments).current_dir(shell::root());
    command
}
