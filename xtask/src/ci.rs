//! `test` builds and runs all tests. `ci` runs every gate: the tests first, then what else CI checks. `.ci/run` runs both
//! parts side by side.
//!
//! All builds use the same packages and features ([`ALL`]), because any other selection would compile most crates again.

use std::num::NonZero;
use std::thread::available_parallelism;
use std::time::Instant;

use crate::args::Args;
use crate::{Failure, api, bench, check, deps, fuzz, packages, ruff, shell, tidy};

type Gate = (&'static str, fn() -> Result<(), Failure>);

/// All packages, with their default features.
pub(crate) const ALL: [&str; 1] = ["--workspace"];

/// The gates besides the tests. The first four do not lock the build directory of the tests, so they never delay them.
const GATES: [Gate; 10] = [
    ("tidy", tidy::run),
    ("deps", deps::run),
    ("fmt", check::fmt),
    ("ruff", ruff::run),
    ("clippy", check::clippy),
    ("rustdoc and api", || api::check(&ALL, &[])),
    ("package", packages::pack),
    ("fuzz", fuzz::gate),
    ("instructions", bench::check_instructions),
    ("doctests", doctests),
];

/// Runs all gates, or with `--after-tests` all but the tests. Stops at the first failure.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let is_tested = args.flag("--after-tests");
    args.finish()?;
    let started = Instant::now();
    let mut took = Vec::new();
    if !is_tested {
        pass("tests", test, &mut took)?;
    }
    for (name, gate) in GATES {
        pass(name, gate, &mut took)?;
    }
    shell::say(&format!(
        "\nAll gates passed in {:.0} s: {}",
        started.elapsed().as_secs_f64(),
        took.join(", ")
    ));
    Ok(())
}

/// Runs a gate, and notes how long it took.
fn pass(
    name: &str,
    gate: impl FnOnce() -> Result<(), Failure>,
    took: &mut Vec<String>,
) -> Result<(), Failure> {
    shell::say(&format!("\n== {name}"));
    let at = Instant::now();
    gate().map_err(|failure| format!("gate `{name}`: {failure}"))?;
    took.push(format!("{name} {:.0} s", at.elapsed().as_secs_f64()));
    Ok(())
}

/// The `test` command: builds and runs all tests.
pub(crate) fn test() -> Result<(), Failure> {
    let what = ["--locked", "--lib", "--bins", "--tests"];
    let mut command = if shell::has_cargo_command("nextest") {
        // Half of the tests wait most of the time, for example for an election.
        let at_once = 2 * available_parallelism().map_or(1, NonZero::get);
        let mut nextest = shell::cargo(&["nextest", "run", "--profile", "ci", "--cargo-quiet"]);
        nextest.arg(format!("--test-threads={at_once}"));
        nextest
    } else {
        shell::cargo(&["test", "--quiet", "--no-fail-fast"])
    };
    shell::run(command.args(what).args(ALL))
}

fn doctests() -> Result<(), Failure> {
    shell::run(shell::cargo(&["test", "--locked", "--doc", "--quiet"]).args(ALL))
}
