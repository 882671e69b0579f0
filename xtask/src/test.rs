//! `test`: builds and runs the tests of all crates or of one, with `cargo nextest` if it is installed.
//!
//! Every test is in one of three tiers: [`long`] lists the long and the longest ones, and all others are quick. Doctests run apart.

mod long;

use std::num::NonZero;
use std::process::Stdio;
use std::thread::available_parallelism;

use crate::args::Args;
use crate::crates::Crates;
use crate::{Failure, python, shell};

/// The exit code of nextest if no test was selected.
const NO_TESTS: i32 = 4;
/// Unlike `CARGO_INCREMENTAL`, this variable changes no release build.
const INCREMENTAL: &str = "CARGO_PROFILE_DEV_INCREMENTAL";
const ONE_TIER: &str = "use only one of --long, --longest and --doc";

/// Which tests of the selected crates run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tests {
    Quick,
    Long,
    Longest,
    /// Those of all tiers whose names contain this text.
    Matching(String),
    /// The examples in documentation whose names contain this text.
    Doc(String),
}

impl Tests {
    /// `tier` is the one that an option has named.
    fn of(tier: Option<Self>, is_doc: bool, filter: Option<String>) -> Result<Self, Failure> {
        match (tier, is_doc, filter) {
            (tier, false, None) => Ok(tier.unwrap_or(Self::Quick)),
            (None, false, Some(filter)) => Ok(Self::Matching(filter)),
            (None, true, filter) => Ok(Self::Doc(filter.unwrap_or_default())),
            (Some(_), false, Some(_)) => {
                Err("omit --long and --longest: a filter selects from all tiers".to_owned())
            }
            (Some(_), true, _) => Err(ONE_TIER.to_owned()),
        }
    }

    /// Returns the arguments that select the tests. Both runners understand them.
    fn filters(&self) -> Vec<&str> {
        let skip = |names: &'static [&'static str]| names.iter().flat_map(|name| ["--skip", *name]);
        match self {
            Self::Quick => skip(long::TESTS).chain(skip(long::LONGEST)).collect(),
            Self::Long => long::TESTS.iter().copied().chain(skip(long::LONGEST)).collect(),
            Self::Longest => long::LONGEST.to_vec(),
            Self::Doc(filter) if filter.is_empty() => Vec::new(),
            Self::Matching(filter) | Self::Doc(filter) => vec![filter],
        }
    }

    fn none_found(&self, crates: &Crates) -> Failure {
        let owner = match crates {
            Crates::All => "the workspace",
            Crates::One(package) => package,
        };
        match self {
            Self::Quick => format!("{owner} has no tests of its own: run those of all crates"),
            Self::Long => format!("{owner} has no long tests"),
            Self::Longest => format!("{owner} has none of the longest tests"),
            Self::Doc(filter) if filter.is_empty() => format!("{owner} has no doctests"),
            Self::Doc(filter) => format!("{owner} has no doctest whose name contains `{filter}`"),
            Self::Matching(filter) => format!("{owner} has no test whose name contains `{filter}`"),
        }
    }
}

/// The `test` command.
pub(crate) fn command(mut args: Args) -> Result<(), Failure> {
    let shows_output = args.flag("--no-capture") | args.flag("--nocapture");
    if args.subcommand(&["python"]).is_some() {
        return python::command(args, shows_output);
    }
    let tier = match (args.flag("--long"), args.flag("--longest")) {
        (true, true) => return Err(ONE_TIER.to_owned()),
        (true, false) => Some(Tests::Long),
        (false, true) => Some(Tests::Longest),
        (false, false) => None,
    };
    let is_doc = args.flag("--doc");
    let (name, filter) = (args.word(), args.word());
    args.finish()?;
    let tests = Tests::of(tier, is_doc, filter)?;
    let crates = Crates::named(name.as_deref())
        .map_err(|failure| format!("{failure}.\nA filter follows the crate: cargo xtask test all FILTER"))?;
    if crates != Crates::All && !is_incremental(|name| std::env::var(name).ok()) {
        shell::say(&format!(
            "Incremental builds are off. To compile edits faster: export {INCREMENTAL}=true"
        ));
    }
    run(&crates, &tests, shows_output)?;
    if tests == Tests::Quick {
        shell::say(
            "The quick tests passed. Any long tests (--long, --longest) and doctests (--doc) were not run.",
        );
    }
    Ok(())
}

/// Returns whether these variables turn incremental builds on. The first one that is set decides, as in cargo.
fn is_incremental(variable: impl Fn(&str) -> Option<String>) -> bool {
    let names = ["CARGO_INCREMENTAL", "CARGO_BUILD_INCREMENTAL", INCREMENTAL];
    let value = names.into_iter().find_map(variable);
    matches!(value.as_deref(), Some("1" | "true"))
}

/// Builds and runs tests. Fails if there are none.
pub(crate) fn run(crates: &Crates, tests: &Tests, shows_output: bool) -> Result<(), Failure> {
    let has_run = match tests {
        Tests::Doc(_) => with_cargo("--doc", crates, tests, shows_output)?,
        _ if shell::has_cargo_command("nextest") => with_nextest(crates, tests, shows_output)?,
        Tests::Quick | Tests::Long | Tests::Longest | Tests::Matching(_) => {
            with_cargo("--tests", crates, tests, shows_output)?
        }
    };
    has_run.then_some(()).ok_or_else(|| tests.none_found(crates))
}

/// Returns whether a test has run.
fn with_nextest(crates: &Crates, tests: &Tests, shows_output: bool) -> Result<bool, Failure> {
    let mut nextest = shell::cargo(&["nextest", "run", "--locked", "--profile=ci", "--tests"]);
    nextest.args(crates.arguments());
    if shows_output {
        nextest.arg("--no-capture");
    } else {
        // Half of the tests wait most of the time, for example for an election.
        let at_once = 2 * available_parallelism().map_or(1, NonZero::get);
        nextest.arg(format!("--test-threads={at_once}"));
    }
    shell::run_unless(nextest.arg("--").args(tests.filters()), Some(NO_TESTS))
}

/// Returns whether a test has run.
fn with_cargo(targets: &str, crates: &Crates, tests: &Tests, shows_output: bool) -> Result<bool, Failure> {
    let mut cargo = shell::cargo(&["test", "--locked", "--no-fail-fast", targets]);
    cargo
        .args(crates.arguments())
        .args(["--", "--quiet"])
        .args(tests.filters());
    shell::run(cargo.args(shows_output.then_some("--nocapture")))?;
    // A test program also succeeds without tests. The workspace is known to have doctests, and a list compiles them again.
    if *crates == Crates::All && *tests == Tests::Doc(String::new()) {
        return Ok(true);
    }
    Ok(shell::output(cargo.arg("--list").stderr(Stdio::null()))?.contains(": test"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_for_contributors_ends_the_advice_about_incremental_builds() {
        assert!(include_str!("../../CONTRIBUTING.md").contains(&format!("export {INCREMENTAL}=true")));
        assert!(is_incremental(
            |name| (name == INCREMENTAL).then(|| "true".to_owned())
        ));
        assert!(!is_incremental(|_| Some("false".to_owned())));
        assert!(!is_incremental(|_| None));
    }

    #[test]
    fn each_test_is_in_exactly_one_tier() {
        let selects = |tests: &Tests, name: &str| {
            let filters = tests.filters();
            let first_skip = filters.iter().position(|word| *word == "--skip");
            let (wanted, skipped) = filters.split_at(first_skip.unwrap_or(filters.len()));
            let names = |texts: &[&str]| texts.iter().any(|text| name.contains(text));
            (wanted.is_empty() || names(wanted)) && !names(skipped)
        };
        for (name, tier) in [
            ("cli::keys::a_test", Tests::Quick),
            ("cli::directory::a_test", Tests::Long),
            ("cli::directory::openers::a_test", Tests::Longest),
            ("cluster::largest::a_test", Tests::Longest),
        ] {
            for other in [Tests::Quick, Tests::Long, Tests::Longest] {
                assert_eq!(selects(&other, name), other == tier, "{name} in {other:?}");
            }
        }
    }

    #[test]
    fn a_filter_selects_from_all_tiers() {
        let filter = || Some("chaos".to_owned());
        assert_eq!(Tests::of(None, false, filter()).unwrap().filters(), ["chaos"]);
        assert!(
            Tests::of(Some(Tests::Long), false, filter())
                .unwrap_err()
                .contains("omit --long")
        );
    }
}
