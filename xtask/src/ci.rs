//! `test` builds and runs all tests. `ci` runs every gate: the tests first, then what else CI checks. `.ci/run` does the
//! same.
//!
//! All builds use the same packages and features (`--workspace`), because any other selection would compile the
//! dependencies again. The feature `s3` is off by default. Clippy and rustdoc check the code with it, and a gate
//! of its own runs only its tests.

use std::ffi::OsStr;
use std::fs;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, available_parallelism};
use std::time::Instant;

use crate::args::Args;
use crate::{Failure, bench, check, deps, fuzz, shell, sim, tidy};

type Gate = (&'static str, fn() -> Result<(), Failure>);

/// The gates after the tests, cheapest first.
const GATES: [Gate; 10] = [
    ("tidy", tidy::run),
    ("deps", deps::run),
    ("fmt", check::fmt),
    ("clippy", check::clippy),
    ("s3", s3),
    ("doctests", doctests),
    ("rustdoc", rustdoc),
    ("package", package),
    ("sim", sim::gate),
    // Uses the build of `sim`.
    ("instructions", bench::check_instructions),
];

/// Runs all gates, or with `--after-tests` all but the tests. Stops at the first failure.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let is_tested = args.flag("--after-tests");
    args.finish()?;
    let started = Instant::now();
    let mut took = Vec::new();
    if !is_tested {
        pass("tests", || run_tests(false), &mut took)?;
    }
    // The parsers use the processor time that the other gates leave, and then the rest of their time.
    let (parsers, is_cancelled) = (fuzz::of_ci()?, AtomicBool::new(false));
    thread::scope(|scope| {
        let fuzzing = scope.spawn(|| parsers.run(&is_cancelled));
        let passed = GATES
            .into_iter()
            .try_for_each(|(name, gate)| pass(name, gate, &mut took));
        is_cancelled.store(passed.is_err(), Ordering::Relaxed);
        passed?;
        let ended = || fuzzing.join().map_err(|_| "a thread has panicked".to_owned())?;
        pass("fuzz", ended, &mut took)
    })?;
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
    run_tests(!builds_incrementally())
}

/// Builds and runs all tests. A build for `once` leaves no data for incremental builds.
fn run_tests(once: bool) -> Result<(), Failure> {
    let what = ["--locked", "--workspace", "--lib", "--bins", "--tests"];
    let mut command = if shell::has_cargo_command("nextest") {
        // Half of the tests wait most of the time, for example for an election.
        let at_once = 2 * available_parallelism().map_or(1, NonZero::get);
        let mut nextest = shell::cargo(&["nextest", "run", "--profile", "ci", "--cargo-quiet"]);
        nextest.arg(format!("--test-threads={at_once}"));
        nextest
    } else {
        shell::cargo(&["test", "--quiet", "--no-fail-fast"])
    };
    command.args(what);
    if once {
        command.env("CARGO_INCREMENTAL", "0");
    }
    shell::run(&mut command)
}

/// Returns whether someone works on Concord here: other commands have then left data for incremental builds. Without
/// such data, a complete build takes a quarter less time.
fn builds_incrementally() -> bool {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| shell::root().join("target"), PathBuf::from);
    let is_of_concord = |name: &OsStr| name.to_string_lossy().starts_with("concord");
    fs::read_dir(target.join("debug/incremental"))
        .is_ok_and(|crates| crates.flatten().any(|found| is_of_concord(&found.file_name())))
}

/// Tests the code that is only built with the feature `s3`.
fn s3() -> Result<(), Failure> {
    shell::run(&mut shell::cargo(&[
        "test",
        "--locked",
        "--workspace",
        "--features=concord-server/s3",
        "--test=s3",
        "--quiet",
    ]))
}

fn doctests() -> Result<(), Failure> {
    shell::run(&mut shell::cargo(&[
        "test",
        "--locked",
        "--workspace",
        "--doc",
        "--quiet",
    ]))
}

/// Checks that all crates for other programs can be packaged and published.
fn package() -> Result<(), Failure> {
    shell::run(&mut shell::cargo(&[
        "package",
        "--locked",
        "--workspace",
        "--exclude",
        "xtask",
        "--exclude",
        "concord-benches",
        "--exclude",
        "concord-checks",
        "--exclude",
        "base2histogram",
        "--no-verify",
        "--allow-dirty",
        "--quiet",
    ]))
}

fn rustdoc() -> Result<(), Failure> {
    shell::run(
        shell::cargo(&[
            "doc",
            "--locked",
            "--workspace",
            "--no-deps",
            // As for clippy, so that the dependencies are not checked again.
            "--features=concord-server/s3",
            "--document-private-items",
            "--quiet",
        ])
        .env("RUSTDOCFLAGS", "--deny warnings"),
    )
}
