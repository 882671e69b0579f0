//! Checks that `cargo run` and the tests of each single crate compile every package with the features of the workspace
//! build. One other feature would compile that package again, and all packages above it.

use std::collections::BTreeSet;

use crate::crates::Crates;
use crate::{Failure, shell};

/// Packages, each with the features of one compilation.
type Build = BTreeSet<(String, String)>;

const OF_TESTS: &str = "--edges=normal,build,dev";

pub(super) fn findings() -> Result<Vec<String>, Failure> {
    let workspace = build(OF_TESTS, &Crates::All.arguments())?;
    let mut run = build("--edges=normal,build", &[])?;
    // A default member that `cargo run` does not compile.
    run.retain(|(package, _)| !package.starts_with("concord-benches "));
    let mut findings = differences("cargo run", &run, &workspace);
    for package in Crates::packages()? {
        let one = build(OF_TESTS, &Crates::one(&package).arguments())?;
        findings.extend(differences(
            &format!("cargo xtask test {package}"),
            &one,
            &workspace,
        ));
    }
    Ok(findings)
}

fn build(edges: &str, selection: &[&str]) -> Result<Build, Failure> {
    let mut tree = shell::cargo(&["tree", "--locked", "--prefix=none", "--format={p}: {f}", edges]);
    Ok(parse(&shell::output(tree.args(selection))?))
}

fn parse(listing: &str) -> Build {
    let lines = listing
        .lines()
        .filter_map(|line| line.trim_end_matches(" (*)").rsplit_once(':'));
    let owned = |(package, features): (&str, &str)| (package.to_owned(), features.trim().to_owned());
    lines.map(owned).collect()
}

fn differences(command: &str, one: &Build, workspace: &Build) -> Vec<String> {
    let finding = |(package, features): &(String, String)| {
        let shared = workspace.iter().filter(|(shared, _)| shared == package);
        let shared: Vec<&str> = shared.map(|(_, features)| features.as_str()).collect();
        format!(
            "`{command}` compiles {package} again, with the features [{features}] instead of [{}]: add the missing ones \
             to testing/concord-features/Cargo.toml",
            shared.join("] or [")
        )
    };
    one.difference(workspace).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_package_with_other_features_is_found() {
        let workspace = parse("a v1: \nb v1: net,rt\nb v1: rt (*)\nc v1: std\n\nd v1: std");
        let found = |listing| differences("test", &parse(listing), &workspace);
        assert_eq!(found("a v1:  (*)\nb v1: rt\n\nc v1: std (*)"), [""; 0]);
        let [finding] = found("a v1: \nb v1: net").try_into().unwrap();
        assert!(finding.contains("b v1 again, with the features [net] instead of [net,rt] or [rt]"));
    }
}
