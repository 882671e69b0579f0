//! The address of the repository in the manifests. It is the only link from the page of a registry to the manual.

use std::path::Path;

use crate::{Failure, files};

/// Each manifest, with the start of its line for the address. The crates inherit that of the workspace.
const MANIFESTS: [(&str, &str); 3] = [
    ("Cargo.toml", "repository = "),
    ("python/pyproject.toml", "urls.Repository = "),
    ("crates/concord-server/pyproject.toml", "urls.Repository = "),
];
/// The start of the line before which the address stands.
const NEXT: &str = "license = ";
const REMEDY: &str = "run `cargo xtask publish prepare --repository URL`, and commit its changes";

/// Fails unless all manifests have the same address.
pub(super) fn check(root: &Path) -> Result<(), Failure> {
    let mut first = None;
    for (file, start) in MANIFESTS {
        let manifest = files::read(&root.join(file))?;
        let value = manifest.lines().find_map(|line| line.strip_prefix(start));
        let address = value.unwrap_or_default().trim_matches('"');
        if !is_address(address) {
            return Err(format!("{file} lacks the address of the repository: {REMEDY}"));
        }
        if first.get_or_insert_with(|| address.to_owned()) != address {
            return Err(format!(
                "{file} names another repository than Cargo.toml: {REMEDY}"
            ));
        }
    }
    Ok(())
}

/// Writes the address into all manifests. It replaces an earlier one.
pub(super) fn set(root: &Path, address: &str) -> Result<(), Failure> {
    if !is_address(address) {
        return Err("the address of the repository must have the form https://HOST/PATH".to_owned());
    }
    for (file, start) in MANIFESTS {
        let manifest = files::read(&root.join(file))?;
        let lines = manifest.split_inclusive('\n');
        let others: String = lines.filter(|line| !line.starts_with(start)).collect();
        let changed = others.replacen(
            &format!("\n{NEXT}"),
            &format!("\n{start}\"{address}\"\n{NEXT}"),
            1,
        );
        files::write(&root.join(file), &changed)?;
    }
    check(root)
}

/// Accepts no `@`, so that the password in the address of a clone is never published.
fn is_address(text: &str) -> bool {
    let Some((host, path)) = text
        .strip_prefix("https://")
        .and_then(|rest| rest.split_once('/'))
    else {
        return false;
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~:/%".contains(c);
    !host.is_empty() && !path.is_empty() && text.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Staging;
    use crate::shell;

    const ADDRESS: &str = "https://host.invalid/owner/name";

    #[test]
    fn each_manifest_needs_the_same_address() {
        let staging = Staging::inside(&std::env::temp_dir()).unwrap();
        let root = staging.path();
        for (file, _) in MANIFESTS {
            files::copy(&shell::root().join(file), &root.join(file)).unwrap();
        }
        for (file, _) in MANIFESTS {
            for (other, complaint) in [("", "lacks the address"), ("https://host.invalid/a", "another")] {
                set(root, ADDRESS).unwrap();
                let manifest = files::read(&root.join(file)).unwrap();
                assert_eq!(manifest.matches(ADDRESS).count(), 1);
                files::write(&root.join(file), &manifest.replace(ADDRESS, other)).unwrap();
                assert!(check(root).unwrap_err().contains(complaint), "{file}");
            }
        }
    }

    #[test]
    fn only_the_address_of_a_web_page_is_accepted() {
        for text in [
            "URL",
            "git@host.invalid:owner/name",
            "https://host.invalid/",
            "https:///name",
            "https://user:password@host.invalid/name",
            "https://host.invalid/\"name",
        ] {
            assert!(!is_address(text), "{text}");
        }
    }
}
