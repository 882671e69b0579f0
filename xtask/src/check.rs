//! `check`: the fast half of the gates. Builds no test.

use crate::args::Args;
use crate::crates::Crates;
use crate::{Failure, bench, deps, ruff, shell, tidy};

/// The `check` command. Only clippy is limited to the named crate: the other gates take seconds.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let name = args.word();
    args.finish()?;
    let crates = Crates::named(name.as_deref())?;
    tidy::run()?;
    deps::run()?;
    fmt()?;
    ruff::run()?;
    clippy(&crates)
}

/// Checks the formatting against `rustfmt.toml`.
pub(crate) fn fmt() -> Result<(), Failure> {
    if !is_available("fmt", "rustfmt")? {
        return Ok(());
    }
    shell::run(&mut shell::cargo(&["fmt", "--all", "--check"]))?;
    bench::embedded::PACKAGES.into_iter().try_for_each(|package| {
        shell::run(shell::cargo(&["fmt", "--check", "--manifest-path"]).arg(format!("{package}/Cargo.toml")))
    })
}

/// Checks that these crates have no warnings. For all crates, it also checks the build that is only embedded, and the one
/// that is only remote.
///
/// Clippy hands the flag for planted bugs only to the crates of the workspace, so it costs no further build. All runs
/// have it, because a change of flags would check their shared crates again.
pub(crate) fn clippy(crates: &Crates) -> Result<(), Failure> {
    if !is_available("clippy", "clippy")? {
        return Ok(());
    }
    let mut builds = vec![[crates.arguments(), vec!["--all-targets"]].concat()];
    if *crates == Crates::All {
        builds.push(vec!["--package=concord-server", "--no-default-features"]);
        builds.push(vec!["--package=concord-handle"]);
    }
    builds.into_iter().try_for_each(|build| {
        let mut clippy = shell::cargo(&["clippy", "--locked", "--quiet"]);
        shell::run(
            clippy
                .args(build)
                .args(["--", "--deny", "warnings", "--cfg", "concord_mutants"]),
        )
    })
}

/// Checks that the documentation comments have no warnings.
pub(crate) fn rustdoc() -> Result<(), Failure> {
    let mut rustdoc = shell::cargo(&[
        "doc",
        "--locked",
        "--no-deps",
        "--document-private-items",
        "--quiet",
    ]);
    rustdoc
        .env("RUSTDOC", shell::root().join("xtask/rustdoc"))
        .env("RUSTDOCFLAGS", "--deny warnings");
    // Without `test-util`, which is not part of the API. Other crates keep the features that clippy has checked them with.
    rustdoc.args(["--no-default-features", "--features=concord-server/default"]);
    shell::run(rustdoc.args(Crates::All.arguments()))
}

/// Returns whether a cargo component is installed. See [`skip`] for a missing one.
fn is_available(command: &str, component: &str) -> Result<bool, Failure> {
    if shell::has_cargo_command(command) {
        return Ok(true);
    }
    let advice = format!("cargo {command} is not installed; `rustup component add {component}` adds it");
    skip(&advice).map(|()| false)
}

/// Skips a gate whose tool is missing. That is an error only in CI, so that new developers can start without the tool.
pub(crate) fn skip(advice: &str) -> Result<(), Failure> {
    if shell::is_ci() {
        return Err(advice.to_owned());
    }
    shell::say(&format!("SKIPPED: {advice}"));
    Ok(())
}
