//! Finds the licence texts of crates.
//!
//! `cargo-bundle-licenses` finds the licence of each crate. It leaves out NOTICE files and the licences of bundled code,
//! such as that of mimalloc and zstd. This module adds those.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{Failure, files, shell};

const TOOL: &str = "cargo-bundle-licenses";
const TOOL_VERSION: &str = "5.0.0";
/// What the tool gives instead of a missing text.
const NOT_FOUND: &str = "NOT FOUND";

/// The output of the tool.
#[derive(Deserialize)]
struct Bundle {
    third_party_libraries: Vec<Library>,
}

#[derive(Deserialize)]
struct Library {
    package_name: String,
    package_version: String,
    repository: String,
    licenses: Vec<Licence>,
}

#[derive(Deserialize)]
struct Licence {
    text: String,
}

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: String,
    repository: Option<String>,
    manifest_path: PathBuf,
}

/// Returns the texts for each of these crates, which are named as `NAME vVERSION`.
pub(super) fn collect(names: &BTreeSet<String>) -> Result<BTreeMap<String, Vec<String>>, Failure> {
    let bundle = run_tool()?;
    let Metadata { packages } = json(&mut shell::cargo(&["metadata", "--locked", "--format-version=1"]))?;
    let mut texts = BTreeMap::new();
    for package in packages {
        let name = format!("{} v{}", package.name, package.version);
        if names.contains(&name) {
            texts.insert(
                name,
                [bundle.licences_of(&package)?, further_texts(&package)?].concat(),
            );
        }
    }
    Ok(texts)
}

/// Installs the tool into the build directory, and runs it.
fn run_tool() -> Result<Bundle, Failure> {
    let directory = shell::root().join(shell::target()).join(TOOL);
    // An optimized build would take longer than it saves.
    let mut install = shell::cargo(&["install", "--locked", "--debug", TOOL, "--version", TOOL_VERSION]);
    shell::run(install.arg("--root").arg(&directory))?;
    let mut tool = shell::as_cargo(directory.join("bin").join(TOOL));
    tool.current_dir(shell::root().join("crates/concord-server"));
    json(tool.args(["--format=json", "--prefer=MIT"]))
}

fn json<T: DeserializeOwned>(command: &mut Command) -> Result<T, Failure> {
    serde_json::from_str(&shell::output_shown(command)?)
        .map_err(|error| format!("unexpected output: {error}"))
}

impl Bundle {
    fn licences_of(&self, package: &Package) -> Result<Vec<String>, Failure> {
        let own = self.texts(|library| {
            library.package_name == package.name && library.package_version == package.version
        });
        if !own.is_empty() {
            return Ok(own);
        }
        // The crate has no licence file. The Apache License names no author, so any copy of it serves.
        if package.license.split(" OR ").any(|name| name == "Apache-2.0") {
            return Ok(vec![files::read(&shell::root().join("LICENSE-APACHE"))?]);
        }
        let of_repository = self.texts(|library| package.repository.as_ref() == Some(&library.repository));
        if of_repository.is_empty() {
            return Err(format!("{} has no licence text", package.name));
        }
        Ok(of_repository)
    }

    fn texts(&self, is_wanted: impl Fn(&&Library) -> bool) -> Vec<String> {
        let libraries = self.third_party_libraries.iter().filter(is_wanted);
        let licences = libraries.flat_map(|library| &library.licenses);
        licences
            .map(|licence| licence.text.clone())
            .filter(|text| text != NOT_FOUND)
            .collect()
    }
}

fn further_texts(package: &Package) -> Result<Vec<String>, Failure> {
    let directory = package.manifest_path.with_file_name("");
    let listing = shell::output(
        Command::new("find")
            .args([".", "-type", "f"])
            .current_dir(&directory),
    )?;
    let paths: BTreeSet<_> = listing.lines().map(Path::new).collect();
    let further = paths.iter().filter(|path| is_further(path, &package.license));
    further.map(|path| files::read(&directory.join(path))).collect()
}

/// Returns whether a file applies in addition to the chosen licence of a crate with this SPDX expression.
fn is_further(path: &Path, expression: &str) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with("NOTICE") {
        return true;
    }
    let is_of_bundled_code = path.parent() != Some(Path::new(".")) || name.contains("THIRD-PARTY");
    name.starts_with("LICENSE") && (is_of_bundled_code || expression.contains(" AND "))
}
