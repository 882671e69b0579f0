//! Rejects an import that runs from a layer of `concord-raft` to a higher one. `ARCHITECTURE.md` draws the layers.

use super::imports;
use crate::tidy::source::Tree;

const ROOT: &str = "crates/concord-raft/src/lib.rs";

/// The top modules of each layer, from the lowest. All other top modules are shared, and so below the lowest layer.
const LAYERS: [&[&str]; 5] = [
    &["storage"],
    &["consensus"],
    &["backups"],
    &["lifecycle"],
    &["node", "conversions", "custom"],
];

fn height(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

pub(super) fn findings(tree: &Tree) -> Vec<String> {
    let Some(root) = tree.file(ROOT) else {
        return vec![format!("{ROOT} is missing: correct xtask/src/deps/layers.rs")];
    };
    let mut findings = Vec::new();
    for file in imports::of(tree, root, &[]) {
        let higher = file.uses.iter().filter(|used| height(used) > height(file.module));
        findings.extend(higher.map(|used| {
            format!(
                "{} uses `{used}`, which is above `{}`: move the used item down, or this code up. See \"Folders\" in \
                 ARCHITECTURE.md",
                file.path, file.module
            )
        }));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(file: &str, text: &str) -> usize {
        let root = "pub use lifecycle::{offline, repair};\n";
        let root = format!("mod all;\n{root}pub use node::Node;\n");
        let paths = ["ports", "storage", "consensus", "lifecycle", "node", file]
            .map(|module| format!("crates/concord-raft/src/{module}.rs"));
        let mut files: Vec<(&str, &str)> = paths.iter().map(|path| (path.as_str(), "")).collect();
        files.last_mut().unwrap().1 = text;
        files.push((ROOT, &root));
        findings(&Tree::of(&files)).len()
    }

    #[test]
    fn an_import_that_runs_up_is_found_by_each_of_its_paths() {
        for text in [
            "use crate::consensus::engine::Engine;",
            "fn f() { crate::lifecycle::repair::run() }",
            "use super::super::consensus;",
            "use crate::{ports::Disk, repair};",
            "use crate::Node;",
        ] {
            assert_eq!(found("storage/log", text), 1, "{text}");
        }
        assert_eq!(found("ports/disk", "use crate::storage::log;"), 1);
    }

    #[test]
    fn imports_that_run_down_and_links_in_comments_are_accepted() {
        assert_eq!(
            found(
                "lifecycle/driver",
                "use crate::{consensus, ports, repair, storage};"
            ),
            0
        );
        assert_eq!(found("storage/log", "/// [`crate::Node`]\nuse crate::ports;"), 0);
    }
}
