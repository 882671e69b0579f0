//! Switches the pages of the repository from an installation out of the checkout to one by name.
//!
//! The list of changes resembles a diff. `@ PATH` begins a change, `-` marks its old lines, and `+` its new ones. The old
//! text can begin and end inside a line, so most edits of a page do not concern the list. In a new text, `VERSION`
//! stands for the version.

use std::collections::BTreeMap;
use std::path::Path;

use crate::{Failure, VERSION, files};

const CHANGES: &str = "xtask/src/publish/pages.txt";

/// Applies the list, and empties it. Changes nothing if one old text is missing.
pub(super) fn switch(root: &Path) -> Result<(), Failure> {
    for (path, text) in switched(root)? {
        files::write(&root.join(path), &text)?;
    }
    files::write(&root.join(CHANGES), "# The pages install from the registries.\n")
}

/// Returns the new text of each page that the list names.
fn switched(root: &Path) -> Result<BTreeMap<String, String>, Failure> {
    let mut pages = BTreeMap::new();
    for change in files::read(&root.join(CHANGES))?.split("\n@ ").skip(1) {
        let path = change.lines().next().unwrap_or_default();
        let text = pages
            .remove(path)
            .map_or_else(|| files::read(&root.join(path)), Ok)?;
        let old = marked(change, '-');
        if text.matches(&old).count() != 1 {
            return Err(format!("{CHANGES} expects this text once in {path}: {old}"));
        }
        let new = marked(change, '+').replace("VERSION", VERSION);
        pages.insert(path.to_owned(), text.replace(&old, &new));
    }
    Ok(pages)
}

fn marked(change: &str, mark: char) -> String {
    let lines: Vec<_> = change
        .lines()
        .filter_map(|line| line.strip_prefix(mark))
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Staging;
    use crate::shell;

    #[test]
    fn after_the_switch_no_page_for_users_installs_from_the_checkout() {
        let root = shell::root();
        let mut pages = switched(&root).unwrap();
        let mut paths = vec!["README.md".to_owned(), "python/README.md".to_owned()];
        for folder in ["docs/guide", "docs/operations"] {
            let names = files::names(&root.join(folder)).unwrap();
            paths.extend(names.iter().map(|name| format!("{folder}/{name}")));
        }
        for path in paths.iter().filter(|path| path.ends_with(".md")) {
            let text = pages
                .remove(path)
                .unwrap_or_else(|| files::read(&root.join(path)).unwrap());
            for rest in text.split("concord-kv = { version = \"").skip(1) {
                assert!(rest.starts_with(VERSION), "{path} must name version {VERSION}");
            }
            for old in [
                " ./python",
                "./python[",
                " ./crates",
                "../concord/",
                "--path crates",
                "not published",
            ] {
                assert!(!text.contains(old), "{CHANGES} must replace `{old}` in {path}");
            }
        }
    }

    #[test]
    fn the_switch_changes_all_pages_or_none_and_can_be_repeated() {
        let root = Staging::inside(&std::env::temp_dir()).unwrap();
        let write = |path: &str, text: &str| files::write(&root.path().join(path), text).unwrap();
        let read = |path: &str| files::read(&root.path().join(path)).unwrap();
        write(
            CHANGES,
            "# List\n@ a\n-one\n-two\n+1\n\n@ a\n-three\n+3\n\n@ b\n-four\n+4\n",
        );
        write("a", "one\ntwo three");
        write("b", "five");
        assert!(switch(root.path()).unwrap_err().ends_with("in b: four"));
        assert_eq!(read("a"), "one\ntwo three");
        write("b", "four");
        for _ in 0..2 {
            switch(root.path()).unwrap();
            assert_eq!([read("a"), read("b")], ["1 3", "4"]);
        }
    }
}
