//! `systems`: checks that the default members of the workspace compile for Windows, macOS and ARM64. For macOS, it also
//! checks what else the workflows compile there: `xtask` and some tests.
//!
//! It links and runs nothing, and leaves out the parts in C. So it needs no compiler or SDK of those systems.

use std::path::Path;
use std::process::Command;

use crate::crates::Crates;
use crate::{Failure, shell, toolchain};

const MACOS: &str = "aarch64-apple-darwin";
const TARGETS: [&str; 3] = ["x86_64-pc-windows-msvc", MACOS, "aarch64-unknown-linux-gnu"];

/// The crate whose tests the workflow runs on macOS.
const TESTED_ON_MACOS: &str = "concord-raft";

/// The packages whose build scripts compile C.
const WITH_C: [&str; 4] = ["concord-allocator", "libmimalloc-sys", "ring", "zstd-sys"];

/// Checks every target. Fails at once if the toolchain lacks one.
pub(crate) fn run() -> Result<(), Failure> {
    let toolchain = toolchain::find()?;
    let libraries = c_libraries()?;
    let checks = TARGETS.map(|target| check(&toolchain, target, &libraries));
    let mut checks = checks.into_iter().collect::<Result<Vec<_>, _>>()?;
    checks.iter_mut().try_for_each(shell::run)?;
    shell::run(check(&toolchain, MACOS, &libraries)?.args(["--package", "xtask"]))?;
    let tested = Crates::one(TESTED_ON_MACOS);
    shell::run(
        check(&toolchain, MACOS, &libraries)?
            .arg("--tests")
            .args(tested.arguments()),
    )
}

/// Returns the `links` keys of [`WITH_C`]. That of `ring` changes with its version.
fn c_libraries() -> Result<Vec<String>, Failure> {
    let text = shell::output(&mut shell::cargo(&[
        "metadata",
        "--locked",
        "--format-version",
        "1",
    ]))?;
    let metadata: serde_json::Value =
        serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata.get("packages").and_then(serde_json::Value::as_array);
    let library = |package: &serde_json::Value| {
        let (name, links) = (package.get("name")?.as_str()?, package.get("links")?.as_str()?);
        WITH_C.contains(&name).then(|| links.to_owned())
    };
    Ok(packages.into_iter().flatten().filter_map(library).collect())
}

fn check(toolchain: &Path, target: &str, libraries: &[String]) -> Result<Command, Failure> {
    let mut command = Command::new(toolchain.join("bin/cargo"));
    command
        .args(["check", "--locked", "--target", target])
        .current_dir(shell::root())
        .env("CARGO_TARGET_DIR", shell::target().join("systems"))
        // For `-Zbuild-std`. It is set for all targets, because a change would compile the macros again.
        .env("RUSTC_BOOTSTRAP", "1");
    toolchain::select(&mut command, toolchain);
    for library in libraries {
        // With such a setting, Cargo does not run the build script.
        command.args([
            "--config",
            &format!("target.{target}.{library}.rustc-link-lib=[]"),
        ]);
    }
    if toolchain::must_build_std(toolchain, target)? {
        command.arg("-Zbuild-std");
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_job_for_macos_compiles_only_the_checked_tests() {
        let workflow = include_str!("../../.github/workflows/test.yml");
        let (_, job) = workflow.split_once("\n  macos:\n").unwrap();
        let checked = format!("xtask test {} ", TESTED_ON_MACOS.trim_start_matches("concord-"));
        assert!(job.contains(&checked));
        for command in job.split("cargo ").skip(1) {
            assert!(
                command.starts_with(&checked) || command.starts_with("xtask test python"),
                "{command}"
            );
        }
    }

    #[test]
    fn a_target_that_cannot_be_checked_is_an_error() {
        let failure = check(&shell::root(), "aarch64-apple-darwin", &[]).unwrap_err();
        assert!(
            failure.contains("rustup target add aarch64-apple-darwin"),
            "{failure}"
        );
    }
}
