//! Selects crates for cargo so that every command uses the same compiled dependencies (ADR 87).
//!
//! Cargo resolves features for the selected packages only. A single package would get other features than the workspace,
//! and so a build of its own. `cargo xtask deps` checks that the selections of this module do not.

use crate::{Failure, deps};

/// The package without code that turns on all features of the workspace build.
const FEATURES: &str = "concord-features";
const PREFIX: &str = "concord-";

/// All crates of the workspace, or one of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Crates {
    All,
    One(String),
}

impl Crates {
    pub(crate) fn one(package: &str) -> Self {
        Self::One(package.to_owned())
    }

    /// Returns the packages that have code.
    pub(crate) fn packages() -> Result<Vec<String>, Failure> {
        let mut packages = deps::workspace_packages()?;
        packages.retain(|package| package != FEATURES);
        packages.sort();
        Ok(packages)
    }

    /// Reads an argument: `all`, or a package with or without `concord-`. No argument means all.
    pub(crate) fn named(word: Option<&str>) -> Result<Self, Failure> {
        match word {
            None | Some("all") => Ok(Self::All),
            Some(word) => Self::among(word, &Self::packages()?),
        }
    }

    fn among(word: &str, packages: &[String]) -> Result<Self, Failure> {
        if let Some(package) = packages.iter().find(|package| short(package) == short(word)) {
            return Ok(Self::one(package));
        }
        let names: Vec<&str> = packages.iter().map(|package| short(package)).collect();
        Err(format!(
            "there is no crate `{word}`. Name `all`, or one of these: {}",
            names.join(", ")
        ))
    }

    /// Returns the arguments for cargo.
    pub(crate) fn arguments(&self) -> Vec<&str> {
        match self {
            Self::All => vec!["--workspace"],
            Self::One(package) => vec!["--package", package, "--package", FEATURES],
        }
    }
}

fn short(package: &str) -> &str {
    package.strip_prefix(PREFIX).unwrap_or(package)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_is_found_by_both_names_and_an_unknown_one_lists_all() {
        let among = |word| Crates::among(word, &["concord-raft".to_owned(), "xtask".to_owned()]);
        assert_eq!(among("raft"), Ok(Crates::one("concord-raft")));
        assert_eq!(among("concord-raft"), Ok(Crates::one("concord-raft")));
        assert_eq!(among("xtask"), Ok(Crates::one("xtask")));
        assert!(among("raf").unwrap_err().ends_with("one of these: raft, xtask"));
    }
}
