//! The copy of the workspace from which the crates are packed and published (ADR 153).
//!
//! `cargo install` takes the profile from the manifest in the archive, but Cargo packs no profile of the workspace. In the
//! checkout, a profile in the manifest of a member would cause a warning at each command. So only this copy has it there.

use std::process::Command;

use crate::files::{self, Staging};
use crate::{Failure, shell};

/// All that Cargo needs to load the workspace.
const PATHS: [&str; 6] = [
    "Cargo.toml",
    "Cargo.lock",
    "benches",
    "crates",
    "testing",
    "xtask",
];
const PROGRAM_MANIFEST: &str = "crates/concord-server/Cargo.toml";

/// Copies the files that git knows or would add.
pub(super) fn copy() -> Result<Staging, Failure> {
    let root = shell::root();
    let copy = Staging::inside(&std::env::temp_dir())?;
    let listing = git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
    // The listing also has the deleted files that are not yet staged.
    for path in listing.split('\0').filter(|path| root.join(path).is_file()) {
        files::copy(&root.join(path), &copy.path().join(path))?;
    }
    let manifest = files::read(&root.join(PROGRAM_MANIFEST))?;
    let profile = release_profile(&files::read(&root.join("Cargo.toml"))?);
    files::write(
        &copy.path().join(PROGRAM_MANIFEST),
        &format!("{manifest}{profile}"),
    )?;
    Ok(copy)
}

/// Does the same, but refuses changes that are not committed. Cargo cannot see them in a copy.
pub(crate) fn copy_committed() -> Result<Staging, Failure> {
    let changes = git(&["status", "--porcelain"])?;
    if !changes.is_empty() {
        return Err(format!("commit these changes first:\n{changes}"));
    }
    copy()
}

fn git(arguments: &[&str]) -> Result<String, Failure> {
    let mut git = Command::new("git");
    shell::output(git.args(arguments).args(PATHS).current_dir(shell::root()))
}

/// Returns the tables of the profile `release` in a manifest.
fn release_profile(manifest: &str) -> String {
    let mut profile = String::new();
    for table in manifest.split("\n[") {
        if table.starts_with("profile.release") {
            profile.push_str("\n[");
            profile.push_str(table);
        }
    }
    profile
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_gets_the_whole_release_profile_and_no_other() {
        let profile = release_profile(include_str!("../../../Cargo.toml"));
        let tables: Vec<_> = profile.lines().filter(|line| line.starts_with('[')).collect();
        assert_eq!(tables, ["[profile.release]", "[profile.release.package]"]);
        assert!(profile.contains("\noverflow-checks = true\n"));
        assert!(profile.contains("\npanic = \"abort\"\n"));
    }
}
