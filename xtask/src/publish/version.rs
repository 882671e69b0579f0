//! Checks that a tag names the version of everything in the checkout.

use std::path::Path;

use crate::{Failure, VERSION, files};

/// Files with a version of their own, and the line that has it.
const LINES: [(&str, &str); 4] = [
    ("python/pyproject.toml", "version = \"VERSION\""),
    ("python/pyproject.toml", "server = [\"concord-server==VERSION\"]"),
    ("deploy/helm/concord/Chart.yaml", "version: VERSION"),
    ("deploy/helm/concord/Chart.yaml", "appVersion: VERSION"),
];

/// A release whose tag agrees with the checkout.
#[derive(Debug)]
pub(super) struct Release {
    pub(super) tag: String,
    /// Its section of the changelog.
    pub(super) notes: String,
}

pub(super) fn check(tag: &str, root: &Path) -> Result<Release, Failure> {
    if tag.strip_prefix('v') != Some(VERSION) {
        return Err(format!(
            "the tag must be `v{VERSION}`, the version in Cargo.toml, but is `{tag}`"
        ));
    }
    for (file, line) in LINES {
        let wanted = line.replace("VERSION", VERSION);
        if !files::read(&root.join(file))?
            .lines()
            .any(|found| found == wanted)
        {
            return Err(format!("{file} lacks the line `{wanted}`"));
        }
    }
    let changelog = files::read(&root.join("CHANGELOG.md"))?;
    let notes = changelog
        .split("\n## ")
        .find_map(|section| section.strip_prefix(VERSION)?.strip_prefix('\n'));
    let notes = notes.ok_or_else(|| format!("CHANGELOG.md lacks the heading `## {VERSION}`"))?;
    Ok(Release {
        tag: tag.to_owned(),
        notes: notes.trim().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Staging;
    use crate::shell;

    #[test]
    fn only_the_tag_of_this_version_passes() {
        let release = check(&format!("v{VERSION}"), &shell::root()).unwrap();
        assert!(!release.notes.is_empty() && !release.notes.contains("\n## "));
        for tag in [
            "",
            "main",
            "v0.0.1",
            VERSION,
            &format!("v{VERSION}-rc1"),
            &format!("vv{VERSION}"),
        ] {
            assert!(
                check(tag, &shell::root())
                    .unwrap_err()
                    .contains("the tag must be"),
                "{tag}"
            );
        }
    }

    #[test]
    fn a_file_with_another_version_is_named() {
        let all = [
            "python/pyproject.toml",
            "deploy/helm/concord/Chart.yaml",
            "CHANGELOG.md",
        ];
        for stale in all {
            let root = Staging::inside(&std::env::temp_dir()).unwrap();
            for file in all {
                let version = format!("{VERSION}{}", if file == stale { "1" } else { "" });
                let text = files::read(&shell::root().join(file)).unwrap();
                files::write(&root.path().join(file), &text.replace(VERSION, &version)).unwrap();
            }
            assert!(
                check(&format!("v{VERSION}"), root.path())
                    .unwrap_err()
                    .starts_with(stale)
            );
        }
    }
}
