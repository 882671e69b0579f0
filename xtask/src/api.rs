//! `api`: checks the documentation comments, and compares the public API with that of the last release.
//!
//! One run of rustdoc serves both. The comparison is a program of its own in `xtask/api`, so that this one builds
//! without its dependencies.

use crate::args::Args;
use crate::{Failure, shell};

/// The `api` command.
pub(crate) fn run(mut args: Args, packages: &[&str]) -> Result<(), Failure> {
    let flags: Vec<&str> = ["--release", "--complete"]
        .into_iter()
        .filter(|flag| args.flag(flag))
        .collect();
    args.finish()?;
    check(packages, &flags)
}

/// Runs the check. With `--release`, the listing then gets the current API. With `--complete`, it must have it already.
pub(crate) fn check(packages: &[&str], flags: &[&str]) -> Result<(), Failure> {
    let (home, target) = (shell::root().join("xtask/api"), shell::target());
    let mut rustdoc = shell::cargo(&[
        "doc",
        "--locked",
        "--no-deps",
        "--document-private-items",
        "--quiet",
    ]);
    rustdoc
        .env("RUSTDOC", home.join("rustdoc"))
        .env("RUSTDOCFLAGS", "--deny warnings");
    // Without `test-util`, which is not part of the API. Other crates keep the features that clippy has checked them with.
    rustdoc.args(["--no-default-features", "--features=concord-server/default"]);
    shell::run(rustdoc.args(packages))?;
    shell::run(shell::cargo(&["build", "--locked", "--quiet", "--example=api"]).args(packages))?;
    let mut compare = std::process::Command::new(target.join("debug/examples/api"));
    compare.arg(target.join("doc")).arg(home.join("released.txt"));
    shell::run(compare.args(flags))
}
