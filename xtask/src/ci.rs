//! `ci` runs every gate: all tests first, then what else CI checks. `.ci/run` runs both parts side by side.
//!
//! All builds use the same packages and features ([`ALL`]), because any other selection would compile most crates again.

use std::time::Instant;

use crate::args::Args;
use crate::crates::Crates;
use crate::test::{self, Tests};
use crate::{Failure, api, check, deps, fuzz, packages, python, ruff, shell, site, tidy};

type Gate = (&'static str, fn() -> Result<(), Failure>);

/// All packages, with their default features.
pub(crate) const ALL: [&str; 1] = ["--workspace"];

const TESTS: [Gate; 3] = [
    ("tests", || test::run(&Crates::All, &Tests::Quick, false)),
    ("long tests", || test::run(&Crates::All, &Tests::Long, false)),
    ("python", || python::test(None, None, false)),
];

/// The gates besides the tests. The first five do not lock the build directory of the tests, so they never delay them.
const GATES: [Gate; 11] = [
    ("tidy", tidy::run),
    ("deps", deps::run),
    ("fmt", check::fmt),
    ("ruff", ruff::run),
    ("site", || site::test().and_then(|()| site::build())),
    ("clippy", || check::clippy(&Crates::All)),
    ("rustdoc", check::rustdoc),
    ("api", api::run),
    ("package", packages::pack),
    ("fuzz", fuzz::gate),
    ("doctests", || {
        test::run(&Crates::All, &Tests::Doc(String::new()), false)
    }),
];

/// Runs all gates, or with `--after-tests` all but the tests. Stops at the first failure.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let is_tested = args.flag("--after-tests");
    args.finish()?;
    let started = Instant::now();
    let mut took = Vec::new();
    for (name, gate) in TESTS.into_iter().filter(|_| !is_tested).chain(GATES) {
        pass(name, gate, &mut took)?;
    }
    shell::say(&format!(
        "\nAll gates passed in {:.0} s.\n{}",
        started.elapsed().as_secs_f64(),
        took.join("\n")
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
    let (at, before) = (Instant::now(), processor_seconds());
    gate().map_err(|failure| format!("gate `{name}`: {failure}"))?;
    let (seconds, used) = (at.elapsed().as_secs(), processor_seconds().zip(before));
    let used = used.map(|(now, before)| format!(", {:5} s of processor time", now - before));
    took.push(format!("{name:16} {seconds:5} s{}", used.unwrap_or_default()));
    Ok(())
}

/// Returns the processor time of this process and of its children that have ended, if the system is Linux.
fn processor_seconds() -> Option<u64> {
    const TICKS_PER_SECOND: u64 = 100;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The fields 14 to 17. The second field is a name in parentheses.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: Option<u64> = times.map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}
