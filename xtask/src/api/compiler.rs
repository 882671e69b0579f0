//! Checks programs against the libraries of the debug build.
//!
//! A package for these programs would resolve other features, and compile most crates again (ADR 87). So this module calls
//! `rustc` itself, with the libraries that cargo gives to the doctests. It links nothing.

use std::collections::BTreeMap;
use std::process::Command;

use crate::files::{self, Staging};
use crate::{Failure, ci, shell};

/// Stands in for rustdoc, to learn its arguments.
const PRINT_ARGUMENTS: &str = "#!/bin/sh\nprintf '%s\\n' \"$@\"\n";

pub(super) struct Compiler {
    /// The arguments of `rustc` that name libraries.
    libraries: Vec<String>,
    directory: Staging,
}

impl Compiler {
    pub(super) fn new(libraries: Vec<String>, directory: Staging) -> Self {
        Self { libraries, directory }
    }

    /// Builds the libraries of the workspace and of its tests, unless the tests have done so.
    pub(super) fn of_workspace() -> Result<Self, Failure> {
        let directory = Staging::inside(&shell::target())?;
        let rustdoc = directory.path().join("rustdoc");
        files::write(&rustdoc, PRINT_ARGUMENTS)?;
        files::executable(&rustdoc)?;
        let mut cargo = shell::cargo(&["test", "--locked", "--quiet", "--doc"]);
        let printed = shell::output_shown(cargo.args(ci::ALL).env("RUSTDOC", rustdoc))?;
        Ok(Self::new(libraries(&printed), directory))
    }

    /// Returns the errors of a program, if it has any. Its tests count too.
    pub(super) fn errors(&self, program: &str) -> Result<Option<String>, Failure> {
        let file = self.directory.path().join("example.rs");
        files::write(&file, program)?;
        let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.args(["--edition=2024", "--test", "--emit=metadata", "--cap-lints=allow"]);
        rustc
            .args(&self.libraries)
            .arg("--out-dir")
            .arg(self.directory.path());
        let output = rustc.arg(file).current_dir(shell::root()).output();
        let output = output.map_err(|error| format!("cannot run rustc: {error}"))?;
        if output.status.success() {
            return Ok(None);
        }
        Ok(Some(
            String::from_utf8_lossy(&output.stderr).trim_end().to_owned(),
        ))
    }
}

/// Returns the arguments that name libraries, among those of several runs of rustdoc. Each library occurs once.
pub(super) fn libraries(printed: &str) -> Vec<String> {
    let mut found = BTreeMap::new();
    for (flag, value) in printed.lines().zip(printed.lines().skip(1)) {
        let name = match flag {
            "--extern" => value.split('=').next().unwrap_or(value),
            "-L" => value,
            _ => continue,
        };
        found.entry(name).or_insert([flag, value]);
    }
    found.into_values().flatten().map(str::to_owned).collect()
}
