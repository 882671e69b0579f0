//! The files of a release, and their checksums.

use std::path::Path;
use std::process::Command;

use super::chart;
use crate::dist::{self, Platform, wheels};
use crate::{Failure, files, shell};

/// The file with the checksums of all others.
pub(super) const CHECKSUMS: &str = "SHA256SUMS";

pub(super) struct Asset {
    pub(super) name: String,
    pub(super) sha256: String,
}

/// Returns the names of all files but the wheels of the program, whose tags can vary.
pub(super) fn fixed_names() -> Vec<String> {
    let mut names = vec![wheels::package_name(), chart::file_name()];
    names.extend(Platform::ALL.map(dist::archive_name));
    names.extend(Platform::ALL.into_iter().filter_map(dist::debian_name));
    names
}

/// Writes the checksums. Fails unless the directory has exactly the files of a release.
pub(super) fn seal(directory: &Path) -> Result<(), Failure> {
    files::write(&directory.join(CHECKSUMS), &checksums(directory)?)
}

/// Returns the files, if they are still as they were sealed.
pub(super) fn verify(directory: &Path) -> Result<Vec<Asset>, Failure> {
    let (sealed, found) = (files::read(&directory.join(CHECKSUMS))?, checksums(directory)?);
    if sealed != found {
        return Err(format!(
            "the files in {} differ from {CHECKSUMS}",
            directory.display()
        ));
    }
    let lines = found.lines().filter_map(|line| line.split_once("  "));
    Ok(lines
        .map(|(sha256, name)| Asset {
            name: name.into(),
            sha256: sha256.into(),
        })
        .collect())
}

fn checksums(directory: &Path) -> Result<String, Failure> {
    let mut names = files::names(directory)?;
    names.retain(|name| name != CHECKSUMS);
    let mut expected = fixed_names();
    for platform in Platform::ALL {
        let wheel = names.iter().find(|name| wheels::is_of_program(name, platform));
        expected.push(
            wheel
                .ok_or_else(|| format!("the release lacks the wheel for {}", platform.name()))?
                .clone(),
        );
    }
    if let Some(missing) = expected.iter().find(|name| !names.contains(name)) {
        return Err(format!("the release lacks {missing}"));
    }
    if let Some(other) = names.iter().find(|name| !expected.contains(name)) {
        return Err(format!("{other} does not belong to the release"));
    }
    shell::output(Command::new("sha256sum").args(names).current_dir(directory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::publish::fake;

    #[test]
    fn a_release_needs_each_of_its_files_and_no_other() {
        let assets = verify(fake::release().path()).unwrap();
        assert_eq!(assets.len(), 10);
        for Asset { name, .. } in assets {
            let release = fake::release();
            std::fs::remove_file(release.path().join(&name)).unwrap();
            assert!(seal(release.path()).unwrap_err().contains("lacks"), "{name}");
        }
        let release = fake::release();
        files::write(&release.path().join("concord-0.0.1.tgz"), "").unwrap();
        assert!(seal(release.path()).unwrap_err().contains("does not belong"));
    }

    #[test]
    fn a_changed_file_is_found() {
        let release = fake::release();
        files::write(&release.path().join(chart::file_name()), "changed").unwrap();
        assert!(verify(release.path()).err().unwrap().contains("differ"));
    }
}
