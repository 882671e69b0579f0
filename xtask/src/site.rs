//! Builds the manual as a site, with search and a reference of the Python API.
//!
//! The scripts in `site/` do the work. They fail on a broken link or anchor.

use std::path::Path;
use std::process::Command;

use crate::args::Args;
use crate::{Failure, python, shell};

/// The `site` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let is_test = args.flag("--test");
    args.finish()?;
    if is_test { test() } else { build() }
}

/// Replaces the folder `site` of the build directory.
pub(crate) fn build() -> Result<(), Failure> {
    let tools = python::tools("site")?;
    let output = shell::root().join(shell::target()).join("site");
    shell::remove(&output)?;
    shell::run(interpreter(&tools).arg("build.py").arg(&output))?;
    shell::say(&format!("The site is in {}.", output.display()));
    Ok(())
}

/// Runs the tests of the scripts, and checks their types.
pub(crate) fn test() -> Result<(), Failure> {
    let tools = python::tools("site")?;
    shell::run(interpreter(&tools).args(["-m", "pytest", "--quiet"]))?;
    shell::run(interpreter(&tools).args(["-m", "mypy", "--strict"]))
}

fn interpreter(tools: &Path) -> Command {
    let mut command = Command::new(tools.join("python"));
    command.current_dir(shell::root().join("site"));
    // The tools are installed without bytecode, so each start would compile them again.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    command
}
