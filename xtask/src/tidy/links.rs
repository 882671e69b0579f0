//! Rules for the links in documents: each leads to an existing file and heading, and an index links to each page.
//!
//! Paths that are not links are in `paths`. Links to other sites are not checked.

use std::collections::BTreeSet;

use super::markdown;
use super::source::{Finding, Source, Tree};

/// The start of a path, and the index of such pages. The first entry that matches a page applies, unless the page is that index.
const INDEXES: [(&str, &str); 4] = [
    ("docs/adr/", "docs/adr/README.md"),
    ("docs/adr/README.md", "docs/internals/README.md"),
    ("docs/internals/", "docs/internals/README.md"),
    ("docs/", "docs/README.md"),
];

/// The names of the pages that registries show.
const REGISTRY_PAGES: [&str; 2] = ["/crates-io.md", "/pypi.md"];
/// Text that is of no use to a reader without the repository.
const OF_A_CHECKOUT: [&str; 6] = ["checkout", "../", "./python", "./crates", "--path", "docs/"];

/// Requires that the page for a registry needs no other file of the repository.
pub(super) fn registry_page(tree: &Tree) -> Vec<Finding> {
    let is_for_registry = |file: &&Source| REGISTRY_PAGES.iter().any(|name| file.path.ends_with(name));
    let mut findings = Vec::new();
    for file in tree.documents().filter(is_for_registry) {
        for (line, target) in markdown::local_links(file) {
            findings.push(file.finding(line, format!("the link to `{target}` is dead on a registry")));
        }
        for text in OF_A_CHECKOUT.iter().filter(|text| file.text.contains(**text)) {
            findings.push(Finding::about(
                &file.path,
                format!("`{text}` refers to a checkout"),
            ));
        }
    }
    findings
}

/// Requires that a link leads to an existing file, and that its anchor names a heading of that file.
pub(super) fn link(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.documents() {
        for (line, target) in markdown::local_links(file) {
            let (path, anchor) = split_anchor(target);
            if let Err(fault) = check_target(tree, &resolve(file, path), anchor) {
                findings.push(file.finding(line, format!("link to `{target}`: {fault}")));
            }
        }
    }
    findings
}

/// Requires that each page is in its index: that of the manual, of the internals or of the decision records.
pub(super) fn index(tree: &Tree) -> Vec<Finding> {
    let indexes = INDEXES.map(|(directory, index)| (directory, index, linked_files(tree, index)));
    let mut findings = Vec::new();
    for Source { path, .. } in tree.documents() {
        let mut candidates = indexes.iter().filter(|(_, index, _)| index != path);
        if let Some((_, index, linked)) = candidates.find(|(directory, ..)| path.starts_with(directory))
            && !linked.contains(path)
        {
            findings.push(Finding::about(index, format!("no link to `{path}`")));
        }
    }
    findings
}

/// Splits `page.md#anchor`. Without `#`, the anchor is empty.
pub(super) fn split_anchor(target: &str) -> (&str, &str) {
    target.split_once('#').unwrap_or((target, ""))
}

/// Checks that a path from the top of the repository exists. In a document, an anchor must name a heading.
pub(super) fn check_target(tree: &Tree, path: &str, anchor: &str) -> Result<(), &'static str> {
    if !tree.has(path) {
        return Err("there is no such file");
    }
    if !anchor.is_empty()
        && let Some(page) = tree.documents().find(|page| page.path == path)
        && !markdown::anchors(page).contains(anchor)
    {
        return Err("the page has no such heading");
    }
    Ok(())
}

fn linked_files(tree: &Tree, index: &str) -> BTreeSet<String> {
    let Some(index) = tree.file(index) else {
        return BTreeSet::new();
    };
    let links = markdown::local_links(index).into_iter();
    links
        .map(|(_, target)| resolve(index, split_anchor(target).0))
        .collect()
}

/// Turns a path that is relative to `file` into a path from the top. The empty path means `file` itself.
pub(super) fn resolve(file: &Source, target: &str) -> String {
    if target.is_empty() {
        return file.path.clone();
    }
    let mut parts: Vec<&str> = file.path.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            name => parts.push(name),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_for_a_registry_has_no_relative_link_and_no_path_of_a_checkout() {
        let text = "[a](a.md) [b](https://x.y/b) `pip install ./python`\n";
        for (path, count) in [("a/pypi.md", 2), ("a/crates-io.md", 2), ("a/README.md", 0)] {
            assert_eq!(registry_page(&Tree::of(&[(path, text)])).len(), count, "{path}");
        }
    }

    #[test]
    fn dead_links_are_found() {
        let text = "[a](../README.md) [b](adr/1.md) [c](https://x.y/z) [d](adr) [e](adr/2.md)\n";
        let tree = Tree::of(&[("docs/a.md", text), ("README.md", "x"), ("docs/adr/1.md", "x")]);
        assert_eq!(link(&tree).len(), 1);
    }

    #[test]
    fn links_to_missing_headings_are_found() {
        let found = |target: &str| {
            let text = format!("# Here\n\n[a]({target})\n");
            let other = "# Add a node\n```sh\n# comment\n```\n";
            link(&Tree::of(&[("a.md", &text), ("b.md", other), ("c.rs", "")])).len()
        };
        for target in ["#here", "b.md#add-a-node", "c.rs#L1", "https://x.y/b.md#gone"] {
            assert_eq!(found(target), 0, "{target}");
        }
        for target in ["#add-a-node", "b.md#here", "b.md#Add-a-node", "b.md#comment"] {
            assert_eq!(found(target), 1, "{target}");
        }
    }

    #[test]
    fn pages_and_records_that_their_index_omits_are_found() {
        let tree = Tree::of(&[
            ("README.md", "[b](docs/guide/b.md)"),
            ("docs/README.md", "[a](guide/a.md#top) [2](adr/2.md)"),
            ("docs/adr/1.md", ""),
            ("docs/adr/2.md", ""),
            ("docs/adr/README.md", "[1](1.md)"),
            ("docs/guide/a.md", ""),
            ("docs/guide/b.md", ""),
            ("docs/internals/README.md", "[c](c.md)"),
            ("docs/internals/c.md", ""),
            ("docs/internals/d.md", ""),
        ]);
        assert_eq!(
            index(&tree),
            [
                Finding::about("docs/adr/README.md", "no link to `docs/adr/2.md`"),
                Finding::about("docs/internals/README.md", "no link to `docs/adr/README.md`"),
                Finding::about("docs/README.md", "no link to `docs/guide/b.md`"),
                Finding::about("docs/README.md", "no link to `docs/internals/README.md`"),
                Finding::about("docs/internals/README.md", "no link to `docs/internals/d.md`"),
            ]
        );
    }
}
