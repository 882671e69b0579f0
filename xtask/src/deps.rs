//! `deps`: checks the rules for dependencies against `cargo metadata`.
//!
//! The rules limit which workspace crates may depend on each other, which of them may use certain external
//! crates, and which crates the pure crates and the embedded build must not contain. For every package in the
//! lock file, they also check licence, source, pinned versions and duplicates. No crate may get a new cycle of modules,
//! and the embedded build may not grow.

mod cycles;
mod graph;
mod licence;
mod rules;

use graph::Graph;

use crate::tidy::source::Tree;
use crate::{Failure, packages, shell};

/// The most crates that a program compiles for `concord-kv`: see `docs/adr/0056-embedded-footprint.md`.
const EMBEDDED_CRATES_MAX: usize = 142;

/// The `deps` command.
pub(crate) fn run() -> Result<(), Failure> {
    let graph = Graph::load()?;
    let mut findings = rules::findings(&graph);
    findings.extend(licence::findings(&graph));
    findings.extend(trees()?);
    findings.extend(packages::findings()?);
    findings.extend(cycles::findings(&Tree::load(&shell::root())?));
    for finding in &findings {
        shell::say(&format!("deps: {finding}"));
    }
    if findings.is_empty() {
        shell::say(&format!("deps: {} packages obey the rules", graph.packages.len()));
        return Ok(());
    }
    Err(format!("deps: {} findings", findings.len()))
}

/// Checks the direct and indirect dependencies of the pure crates, the embedded build and the Rust client.
fn trees() -> Result<Vec<String>, Failure> {
    let mut findings = Vec::new();
    for pure in rules::PURE {
        let tree = graph::tree(&["--package", pure])?;
        findings.extend(rules::forbidden(
            &format!("{pure} (pure)"),
            &tree,
            &rules::NOT_IN_PURE,
        ));
    }
    for embedded in ["concord-kv", "concord-server"] {
        let tree = graph::tree(&["--package", embedded, "--no-default-features"])?;
        let what = format!("{embedded} without default features");
        findings.extend(rules::forbidden(&what, &tree, &rules::NOT_EMBEDDED));
    }
    let count = graph::compiled_count("concord-kv")?;
    if count > EMBEDDED_CRATES_MAX {
        findings.push(format!(
            "concord-kv compiles {count} crates, the limit is {EMBEDDED_CRATES_MAX}"
        ));
    }
    for package in graph::compiled_twice()? {
        findings.push(format!(
            "the tests compile a crate again; add its features to concord-features: {package}"
        ));
    }
    for remote in ["concord-handle", "concord-client"] {
        let tree = graph::tree(&["--package", remote])?;
        findings.extend(rules::forbidden(remote, &tree, &rules::NOT_IN_CLIENT));
    }
    Ok(findings)
}
