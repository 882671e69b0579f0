//! The release on GitHub, with all files and their checksums.
//!
//! The checksums go last, and mark the files as complete. A new release becomes visible only after that.

use std::path::Path;
use std::process::Command;

use serde::Deserialize;

use super::Remote;
use super::assets::{self, CHECKSUMS};
use super::version::Release;
use crate::{Failure, VERSION, shell};

/// The answer of `gh release view`.
#[derive(Deserialize)]
struct Existing {
    #[serde(rename = "isDraft")]
    is_hidden: bool,
    assets: Vec<Uploaded>,
}

#[derive(Deserialize)]
struct Uploaded {
    name: String,
    state: String,
    digest: Option<String>,
}

impl Existing {
    fn find(&self, name: &str) -> Option<&Uploaded> {
        self.assets
            .iter()
            .find(|asset| asset.name == name && asset.state == "uploaded")
    }
}

pub(super) fn publish(release: &Release, directory: &Path, remote: Remote) -> Result<(), Failure> {
    let assets = assets::verify(directory)?;
    let gh = |action: &str| {
        let mut command = Command::new("gh");
        command
            .args(["release", action, &release.tag])
            .current_dir(shell::root());
        command
    };
    let existing = match remote(gh("view").args(["--json", "isDraft,assets"])) {
        Ok(json) => serde_json::from_str(&json).map_err(|error| format!("gh release view: {error}"))?,
        Err(failure) if failure.contains("release not found") => {
            let title = format!("Concord {VERSION}");
            remote(gh("create").args([
                "--draft",
                "--verify-tag",
                "--title",
                &title,
                "--notes",
                &release.notes,
            ]))?;
            Existing {
                is_hidden: true,
                assets: Vec::new(),
            }
        }
        Err(failure) => return Err(failure),
    };
    if existing.find(CHECKSUMS).is_some() {
        shell::say(&format!("{} already has its files", release.tag));
    } else {
        // A file of an earlier build is replaced, because it would not agree with the checksums.
        let missing = assets.iter().filter(|asset| {
            let digest = existing
                .find(&asset.name)
                .and_then(|found| found.digest.as_deref());
            digest != Some(&format!("sha256:{}", asset.sha256))
        });
        for name in missing.map(|asset| asset.name.as_str()).chain([CHECKSUMS]) {
            remote(gh("upload").arg("--clobber").arg(directory.join(name)))?;
        }
    }
    if existing.is_hidden {
        remote(gh("edit").arg("--draft=false"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::files;
    use crate::publish::fake;

    #[derive(Default)]
    struct GitHub {
        /// `None` without a release.
        is_hidden: Option<bool>,
        digests: BTreeMap<String, String>,
        uploads: usize,
    }

    impl GitHub {
        fn answer(&mut self, command: &Command) -> Result<String, Failure> {
            match fake::words(command)[1..] {
                ["view", ..] => {
                    let asset = |(name, digest)| json!({"name": name, "state": "uploaded", "digest": digest});
                    let assets: Vec<_> = self.digests.iter().map(asset).collect();
                    return Ok(
                        json!({"isDraft": self.is_hidden.ok_or("release not found")?, "assets": assets})
                            .to_string(),
                    );
                }
                ["create", _, "--draft", ..] => assert_eq!(self.is_hidden.replace(true), None),
                ["upload", _, "--clobber", path] => {
                    let sum = shell::output(Command::new("sha256sum").arg(path))?;
                    self.digests.insert(
                        path.rsplit('/').next().unwrap().into(),
                        format!("sha256:{}", &sum[..64]),
                    );
                    self.uploads += 1;
                }
                ["edit", _, "--draft=false"] => self.is_hidden = Some(false),
                ref other => panic!("{other:?}"),
            }
            Ok(String::new())
        }

        /// Publishes over a connection that breaks after so many calls.
        fn attempt(&mut self, directory: &Path, mut calls: usize) -> Result<(), Failure> {
            let release = Release {
                tag: "v1".into(),
                notes: "notes".into(),
            };
            publish(&release, directory, &mut |command| {
                calls = calls.checked_sub(1).ok_or("HTTP 502")?;
                self.answer(command)
            })
        }
    }

    #[test]
    fn a_release_that_stops_at_any_call_stays_hidden_and_is_finished_later() {
        let release = fake::release();
        for calls in 0..14 {
            let mut github = GitHub::default();
            assert!(github.attempt(release.path(), calls).is_err());
            assert_ne!(github.is_hidden, Some(false));
            github.attempt(release.path(), usize::MAX).unwrap();
            github.attempt(release.path(), 1).unwrap();
            assert_eq!(
                (github.is_hidden, github.digests.len(), github.uploads),
                (Some(false), 11, 11)
            );
        }
    }

    #[test]
    fn a_new_build_replaces_the_files_of_an_incomplete_release_only() {
        let (first, second) = (fake::release(), fake::release());
        files::write(&second.path().join(&assets::fixed_names()[1]), "built again").unwrap();
        assets::seal(second.path()).unwrap();
        let mut github = GitHub::default();
        assert!(github.attempt(first.path(), 12).is_err());
        for directory in [&second, &first] {
            github.attempt(directory.path(), usize::MAX).unwrap();
            for asset in assets::verify(second.path()).unwrap() {
                assert!(github.digests[&asset.name].ends_with(&asset.sha256));
            }
        }
    }

    #[test]
    fn a_release_that_the_owner_has_created_gets_its_files() {
        let mut github = GitHub {
            is_hidden: Some(false),
            ..GitHub::default()
        };
        github.attempt(fake::release().path(), usize::MAX).unwrap();
        assert_eq!(github.digests.len(), 11);
    }
}
