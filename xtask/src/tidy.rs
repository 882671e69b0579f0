//! `tidy`: checks the style rules that neither the compiler nor clippy can check.
//!
//! Each rule is a function from sources to findings, and has a test with a violation. A comment on a line, or directly
//! above it, can allow an exception. It names the rule and the reason:
//! `tidy-allow(sleep): the child process sends no event`.

mod documents;
mod formats;
mod invariants;
mod lines;
mod links;
pub(crate) mod markdown;
mod names;
mod paths;
pub(crate) mod source;
mod structure;
mod systems;

pub(crate) use formats::renew_hashes;
use source::{Finding, Tree};

use crate::{Failure, shell};

type Rule = (&'static str, fn(&Tree) -> Vec<Finding>);

const RULES: [Rule; 26] = [
    ("module header", structure::module_header),
    ("file length", structure::file_length),
    ("no logic in lib.rs", structure::no_logic_in_lib),
    ("no mod.rs", structure::no_mod_rs),
    ("undeclared test", structure::tests_are_declared),
    ("operating system", systems::one_module),
    ("unfinished", lines::unfinished),
    ("locked stream", lines::locked_stream),
    ("ignored test", lines::ignored_test),
    ("sleep", lines::sleep),
    ("fixed port", lines::fixed_port),
    ("lint exception", lines::lint_exception),
    ("test name", lines::test_name),
    ("name", names::standard_terms),
    ("select order", lines::select_order),
    ("machine path", documents::machine_path),
    ("one build", documents::bare_package),
    ("link", links::link),
    ("index", links::index),
    ("registry page", links::registry_page),
    ("path", paths::in_documents),
    ("page", paths::pages_in_sources),
    ("figure", documents::figure),
    ("planted bug", documents::planted_bug),
    ("invariants", invariants::complete),
    ("format hash", formats::hashes_match),
];

/// Applies every rule to the tree and prints what it found.
pub(crate) fn run() -> Result<(), Failure> {
    let tree = Tree::load(&shell::root())?;
    let findings = findings(&tree);
    for finding in &findings {
        shell::say(finding);
    }
    if findings.is_empty() {
        shell::say(&format!("tidy: {} files obey {} rules", tree.len(), RULES.len()));
        return Ok(());
    }
    Err(format!("tidy: {} findings", findings.len()))
}

fn findings(tree: &Tree) -> Vec<String> {
    RULES
        .iter()
        .flat_map(|(name, rule)| {
            rule(tree)
                .into_iter()
                .map(move |finding| format!("{finding} [{name}]"))
        })
        .collect()
}
