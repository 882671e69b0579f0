//! The packages for a registry: what each must have, and a build from their archives alone. Nothing is published.

pub(crate) mod source;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;

use crate::args::Args;
use crate::{Failure, shell};

const LICENCES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];
/// The text that crates.io shows for a crate.
const PAGE: &str = "crates-io.md";
/// What the first program in the README prints on its first two runs. The second shows that its data survives.
const README_OUTPUTS: [&str; 2] = ["run 1", "run 2"];

#[derive(Deserialize)]
struct Workspace {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    description: Option<String>,
    readme: Option<String>,
    repository: Option<String>,
    features: BTreeMap<String, Vec<String>>,
    metadata: Value,
    /// The permitted registries. `None` permits all.
    publish: Option<Vec<String>>,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    req: String,
    kind: Option<String>,
    path: Option<PathBuf>,
}

impl Package {
    /// Returns the crates of the workspace that the archive of this one names.
    fn siblings(&self) -> impl Iterator<Item = &Dependency> {
        // Cargo omits such a line from the archive.
        let is_omitted = |used: &Dependency| used.kind.as_deref() == Some("dev") && used.req == "*";
        self.dependencies
            .iter()
            .filter(move |used| used.path.is_some() && !is_omitted(used))
    }
}

/// The `packages` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let only_packs = args.flag("--no-build");
    args.finish()?;
    pack()?;
    if only_packs {
        return Ok(());
    }
    build_outside()
}

/// Returns the names of the publishable packages, each after those that it needs.
pub(crate) fn in_order() -> Result<Vec<String>, Failure> {
    sort(publishable()?)
}

fn sort(mut waiting: Vec<Package>) -> Result<Vec<String>, Failure> {
    let mut sorted = Vec::new();
    while let Some(at) = waiting
        .iter()
        .position(|package| package.siblings().all(|used| sorted.contains(&used.name)))
    {
        sorted.push(waiting.remove(at).name);
    }
    match waiting.first() {
        Some(package) => Err(format!(
            "{} needs a crate that cannot be published before it",
            package.name
        )),
        None => Ok(sorted),
    }
}

fn publishable() -> Result<Vec<Package>, Failure> {
    let json = shell::output(&mut shell::cargo(&[
        "metadata",
        "--format-version=1",
        "--no-deps",
    ]))?;
    let Workspace { mut packages } =
        serde_json::from_str(&json).map_err(|error| format!("cargo metadata: {error}"))?;
    packages.retain(|package| package.publish.as_ref().is_none_or(|to| !to.is_empty()));
    Ok(packages)
}

/// Returns what the publishable packages lack, for `deps`.
pub(crate) fn findings() -> Result<Vec<String>, Failure> {
    let all = publishable()?;
    Ok(all.iter().flat_map(|package| check(package, &all)).collect())
}

fn check(package: &Package, publishable: &[Package]) -> Vec<String> {
    let (name, mut findings) = (&package.name, Vec::new());
    let is_alike = |other: &Package| other.name != *name && other.description == package.description;
    if package.description.as_deref().is_none_or(str::is_empty) || publishable.iter().any(is_alike) {
        findings.push(format!("{name} needs a description of its own"));
    }
    if package.readme.as_deref() != Some(PAGE) {
        findings.push(format!("{name} needs `readme = \"{PAGE}\"`"));
    }
    if package.repository.is_none() {
        findings.push(format!("{name} needs `repository.workspace = true`"));
    }
    let shows_all = package.metadata.pointer("/docs/rs/all-features") == Some(&Value::Bool(true));
    if !package.features.is_empty() && !shows_all {
        findings.push(format!("{name} needs `metadata.docs.rs.all-features = true`"));
    }
    for licence in LICENCES {
        if read(&package.manifest_path.with_file_name(licence)) != read(&shell::root().join(licence)) {
            findings.push(format!("{name} needs a symbolic link to {licence}"));
        }
    }
    for used in package.siblings() {
        if !publishable.iter().any(|other| other.name == used.name) {
            findings.push(format!("{name} depends on {}, which is not published", used.name));
        }
    }
    findings
}

/// Makes the archives in `target/package`, without compiling them.
pub(crate) fn pack() -> Result<(), Failure> {
    let source = source::copy()?;
    let mut command = shell::cargo(&["package", "--locked", "--no-verify", "--allow-dirty", "--quiet"]);
    command.current_dir(source.path());
    command.env("CARGO_TARGET_DIR", shell::root().join(shell::target()));
    for package in publishable()? {
        command.args(["--package", &package.name]);
    }
    shell::run(&mut command)
}

/// Builds all archives outside the checkout, and so without its other files and its settings for Cargo.
/// Cargo's own verification would compile the lower crates again for each set of features.
fn build_outside() -> Result<(), Failure> {
    let outside = std::env::temp_dir().join(format!("concord-packages-{}", std::process::id()));
    fs::create_dir(&outside).map_err(|error| format!("{}: {error}", outside.display()))?;
    let outcome = unpack(&outside).and_then(|()| build_and_run(&outside));
    outcome.and(shell::remove(&outside))
}

/// Makes a workspace of the archives and of the first program in the README.
fn unpack(outside: &Path) -> Result<(), Failure> {
    let mut manifest = format!(
        r#"package = {{ name = "readme", edition = "2024" }}
bin = [{{ name = "readme", path = "main.rs" }}]
workspace.members = ["concord-*"]
profile.dev = {{ debug = false, incremental = false }}
dependencies.concord-kv = "={}"
dependencies.tokio = {{ version = "1", features = ["macros", "rt-multi-thread"] }}
"#,
        env!("CARGO_PKG_VERSION")
    );
    for Package { name, version, .. } in publishable()? {
        let directory = format!("{name}-{version}");
        let archive = shell::target().join(format!("package/{directory}.crate"));
        shell::output(
            Command::new("tar")
                .arg("-xzf")
                .arg(archive)
                .arg("-C")
                .arg(outside),
        )?;
        for licence in LICENCES {
            read(&outside.join(&directory).join(licence))?;
        }
        manifest.push_str(&format!("patch.crates-io.{name}.path = \"{directory}\"\n"));
    }
    let readme = read(&shell::root().join("README.md"))?;
    let program = first_program(&readme).ok_or("README.md has no Rust program")?;
    let lock = read(&shell::root().join("Cargo.lock"))?;
    for (name, text) in [
        ("Cargo.toml", &*manifest),
        ("Cargo.lock", &*lock),
        ("main.rs", program),
    ] {
        fs::write(outside.join(name), text).map_err(|error| format!("cannot write {name}: {error}"))?;
    }
    Ok(())
}

fn first_program(page: &str) -> Option<&str> {
    let blocks = page.split("```").filter(|block| block.starts_with("rust"));
    let mut codes = blocks.filter_map(|block| Some(block.split_once('\n')?.1));
    codes.find(|code| code.contains("fn main()"))
}

fn build_and_run(outside: &Path) -> Result<(), Failure> {
    let target = outside.join("target");
    let mut build = shell::cargo(&["build", "--workspace", "--quiet"]);
    build.env("CARGO_TARGET_DIR", &target);
    shell::run(build.current_dir(outside))?;
    for expected in README_OUTPUTS {
        let printed = shell::output(Command::new(target.join("debug/readme")).current_dir(outside))?;
        if printed.trim_end() != expected {
            return Err(format!(
                "the README's program printed {printed:?}, not {expected:?}"
            ));
        }
    }
    shell::run(Command::new(target.join("debug/concord")).arg("--version"))
}

fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str) -> Package {
        Package {
            name: name.into(),
            version: "1.0.0".into(),
            description: Some("A store".into()),
            readme: Some(PAGE.into()),
            repository: Some(String::new()),
            features: BTreeMap::new(),
            metadata: Value::Null,
            publish: None,
            manifest_path: shell::root().join("crates/concord-kv/Cargo.toml"),
            dependencies: Vec::new(),
        }
    }

    #[test]
    fn a_package_needs_both_licences_and_a_description_of_its_own() {
        let mut one = package("a");
        assert!(check(&one, &[package("a")]).is_empty());
        assert_eq!(check(&one, &[package("b")]), ["a needs a description of its own"]);
        one.description = None;
        one.manifest_path = shell::root().join("xtask/Cargo.toml");
        assert_eq!(check(&one, &[]).len(), 3);
    }

    #[test]
    fn a_package_needs_its_own_page_the_repository_and_all_features_in_its_reference() {
        let mut one = package("a");
        one.readme = Some("../../README.md".into());
        one.repository = None;
        one.features.insert("remote".into(), Vec::new());
        assert_eq!(check(&one, &[]).len(), 3);
        one.metadata = serde_json::json!({"docs": {"rs": {"all-features": true}}});
        assert_eq!(check(&one, &[]).len(), 2);
    }

    #[test]
    fn only_tests_use_an_unpublished_package_and_name_no_version() {
        for (kind, req, count) in [(None, "*", 1), (Some("dev"), "^1", 1), (Some("dev"), "*", 0)] {
            let mut one = package("a");
            one.dependencies.push(Dependency {
                name: "concord-checks".into(),
                req: req.into(),
                kind: kind.map(str::to_owned),
                path: Some("crates".into()),
            });
            assert_eq!(check(&one, &[]).len(), count);
        }
    }

    #[test]
    fn each_crate_is_published_after_those_that_it_needs() {
        let order = in_order().unwrap();
        let position = |name: &String| order.iter().position(|other| other == name).unwrap();
        for package in publishable().unwrap() {
            assert!(
                package
                    .siblings()
                    .all(|used| position(&used.name) < position(&package.name))
            );
        }
        let mut without_core = publishable().unwrap();
        without_core.retain(|package| package.name != "concord-core");
        assert!(
            sort(without_core)
                .unwrap_err()
                .contains("cannot be published before")
        );
    }

    #[test]
    fn the_first_program_of_the_readme_embeds_a_node() {
        let readme = read(&shell::root().join("README.md")).unwrap();
        assert!(first_program(&readme).unwrap().contains("Concord::open"));
        for output in README_OUTPUTS {
            assert!(readme.contains(&format!("prints `{output}`")), "{output}");
        }
    }
}
