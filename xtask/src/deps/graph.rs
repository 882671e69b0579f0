//! What `cargo metadata` and `cargo tree` say.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::{Failure, shell};

/// Every package that the lock file allows.
#[derive(Debug, Deserialize)]
pub(super) struct Graph {
    pub(super) packages: Vec<Package>,
}

/// One package.
#[derive(Debug, Deserialize)]
pub(super) struct Package {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) license: Option<String>,
    /// `None` for our own.
    pub(super) source: Option<String>,
    pub(super) dependencies: Vec<Dependency>,
}

/// One line of a manifest.
#[derive(Debug, Deserialize)]
pub(super) struct Dependency {
    pub(super) name: String,
    /// The version requirement.
    pub(super) req: String,
    /// `None`, `dev` or `build`.
    pub(super) kind: Option<String>,
    /// Set when it is neither from a registry nor from a repository.
    pub(super) path: Option<String>,
}

impl Graph {
    /// Asks cargo, with these further flags.
    pub(super) fn load(flags: &[&str]) -> Result<Self, Failure> {
        let json = shell::output(shell::cargo(&["metadata", "--format-version=1", "--locked"]).args(flags))?;
        serde_json::from_str(&json).map_err(|e| format!("cargo metadata: {e}"))
    }

    /// The crates of this workspace.
    pub(super) fn ours(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| package.source.is_none())
    }
}

/// The names in a build's dependency tree, without development and build dependencies.
pub(super) fn tree(selection: &[&str]) -> Result<Vec<String>, Failure> {
    let names = packages("normal", selection)?.into_iter();
    Ok(names.map(|(name, _)| name).collect())
}

/// Counts the crates that `cargo build` compiles for a package on Linux: the package, its dependencies, their macros and
/// their build dependencies. Each version of a crate counts once.
pub(super) fn compiled_count(package: &str) -> Result<usize, Failure> {
    let selection = ["--package", package, "--target", "x86_64-unknown-linux-gnu"];
    Ok(packages("normal,build", &selection)?.len())
}

/// Returns the names and versions in a dependency tree with these kinds of edges.
fn packages(edges: &str, selection: &[&str]) -> Result<BTreeSet<(String, String)>, Failure> {
    let mut command = shell::cargo(&[
        "tree", "--locked", "--edges", edges, "--prefix", "none", "--format", "{p}",
    ]);
    let listing = shell::output(command.args(selection))?;
    let package = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        words.next().zip(words.next())
    };
    Ok(listing.lines().filter_map(package).collect())
}
