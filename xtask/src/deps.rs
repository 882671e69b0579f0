//! `deps`: checks the rules for dependencies against `cargo metadata`.
//!
//! The rules limit which workspace crates may depend on each other, which of them may use certain external
//! crates, and which crates the pure crates and the embedded build must not contain. For every package in the
//! lock file, they also check licence, source, pinned versions and duplicates. No crate may get a new cycle of modules,
//! no layer may use a higher one, and the embedded build may not grow. All commands must share one build.

mod cycles;
mod graph;
mod imports;
mod layers;
mod licence;
mod one_build;
mod rules;

use graph::Graph;

use crate::tidy::source::Tree;
use crate::{Failure, notices, packages, shell};

/// The most crates that a program compiles for `concord-kv`: see `docs/adr/0056-embedded-footprint.md`.
const EMBEDDED_CRATES_MAX: usize = 158;

/// The `deps` command.
pub(crate) fn run() -> Result<(), Failure> {
    let graph = Graph::load(&[])?;
    let mut findings = rules::findings(&graph);
    findings.extend(licence::findings(&graph));
    findings.extend(notices::findings()?);
    findings.extend(trees()?);
    findings.extend(packages::findings()?);
    findings.extend(one_build::findings()?);
    let tree = Tree::load(&shell::root())?;
    findings.extend(cycles::findings(&tree));
    findings.extend(layers::findings(&tree));
    for finding in &findings {
        shell::say(&format!("deps: {finding}"));
    }
    if findings.is_empty() {
        shell::say(&format!("deps: {} packages obey the rules", graph.packages.len()));
        return Ok(());
    }
    Err(format!("deps: {} findings", findings.len()))
}

/// Returns the names of the packages of the workspace.
pub(crate) fn workspace_packages() -> Result<Vec<String>, Failure> {
    let graph = Graph::load(&["--no-deps"])?;
    Ok(graph.packages.into_iter().map(|package| package.name).collect())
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
    let tree = graph::tree(&["--package", "concord-handle"])?;
    findings.extend(rules::forbidden("concord-handle", &tree, &rules::NOT_IN_CLIENT));
    Ok(findings)
}
