//! `fuzz`: generated input for all parsers, for longer than in a test run.
//!
//! The tests are the modules `fuzz` of each crate. Each runs in a process of its own, with a low priority, until it has
//! used its processor time. So other work on the machine makes a run longer, but not weaker. The settings reach a test in
//! `CONCORD_FUZZ_SECONDS` and `CONCORD_FUZZ_SEED`.

mod parsers;

use std::num::NonZero;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use serde_json::Value;

use self::parsers::PARSERS;
use crate::args::Args;
use crate::{Failure, ci, shell};

/// The crates with such tests.
const CRATES: [&str; 5] = [
    "concord-core",
    "concord-query",
    "concord-raft",
    "concord-net",
    "concord-server",
];
/// The seed of CI, and of a run without `--seed`.
const SEED: u64 = 1;
/// The processor time of each parser in CI.
const SECONDS_IN_CI: u64 = 3;

/// The `fuzz` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let minutes: u64 = args.value("--minutes")?.unwrap_or(1);
    let seed = args.value("--seed")?.unwrap_or(SEED);
    let parser: Option<String> = args.value("--parser")?;
    args.finish()?;
    if let Some(name) = &parser {
        parsers::check_name(name)?;
    }
    // With all assertions, and faster than other tests.
    let mut selection = vec!["--profile", "sim", "--test", "integration"];
    selection.extend(CRATES.iter().flat_map(|name| ["--package", name]));
    let mut campaign = Campaign::build(&selection, minutes.saturating_mul(60), seed)?;
    campaign
        .jobs
        .retain(|job| parser.as_ref().is_none_or(|name| name == job.parser));
    campaign.run()
}

/// The gate of CI: a few seconds for each parser, in the programs that the tests have built.
pub(crate) fn gate() -> Result<(), Failure> {
    let selection = [ci::ALL.as_slice(), &["--bins", "--tests"]].concat();
    Campaign::build(&selection, SECONDS_IN_CI, SEED)?.run()
}

/// A test in a test program.
#[derive(Debug)]
struct Test {
    program: PathBuf,
    /// The directory of its crate.
    directory: PathBuf,
    name: String,
}

/// A test with its share of the time of its parser.
#[derive(Debug)]
struct Job {
    parser: &'static str,
    test: Test,
    seconds: u64,
}

/// The tests of all parsers, ready to run.
#[derive(Debug)]
struct Campaign {
    jobs: Vec<Job>,
    seed: u64,
}

impl Campaign {
    /// Builds the tests. Each parser gets `seconds` of processor time.
    fn build(selection: &[&str], seconds: u64, seed: u64) -> Result<Self, Failure> {
        shell::say("Building the tests of the parsers");
        let mut build = shell::cargo(&["test", "--locked", "--no-run", "--lib"]);
        let messages = shell::output(
            build
                .args(selection)
                .arg("--message-format=json-render-diagnostics"),
        )?;
        let mut tests = Vec::new();
        for (program, directory) in messages.lines().filter_map(test_program) {
            let listed = shell::output(Command::new(&program).args(["--list", "fuzz::any_", "input::any_"]))?;
            let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
            tests.extend(names.map(|name| Test {
                program: program.clone(),
                directory: directory.clone(),
                name: name.to_owned(),
            }));
        }
        let jobs = assign(tests, seconds)?;
        Ok(Self { jobs, seed })
    }

    /// Runs the tests on all processors.
    fn run(&self) -> Result<(), Failure> {
        let next = AtomicUsize::new(0);
        let work = || {
            // On Linux this concerns only this thread and its children. Without it, the tests still run.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(19);
            let jobs = std::iter::from_fn(|| self.jobs.get(next.fetch_add(1, Ordering::Relaxed)));
            jobs.filter_map(|job| self.run_job(job).err()).collect::<Vec<_>>()
        };
        let failures: Vec<Failure> = thread::scope(|scope| {
            let count = thread::available_parallelism().map_or(1, NonZero::get);
            let workers: Vec<_> = (0..count).map(|_| scope.spawn(work)).collect();
            let panicked = |_| vec!["a thread has panicked".to_owned()];
            let ended = workers
                .into_iter()
                .map(|worker| worker.join().unwrap_or_else(panicked));
            ended.flatten().collect()
        });
        if failures.is_empty() {
            Ok(())
        } else {
            Err(failures.join("\n"))
        }
    }

    fn run_job(
        &self,
        Job {
            parser,
            test,
            seconds,
        }: &Job,
    ) -> Result<(), Failure> {
        let mut command = Command::new(&test.program);
        command.args(["--exact", &test.name, "--nocapture"]);
        command.current_dir(&test.directory);
        command.env("CONCORD_FUZZ_SECONDS", seconds.to_string());
        command.env("CONCORD_FUZZ_SEED", self.seed.to_string());
        let printed = shell::output(&mut command)?;
        let result = printed.lines().find_map(|line| line.split_once("fuzzed "));
        let (_, result) = result.ok_or_else(|| format!("{} has tried no input", test.name))?;
        shell::say(&format!("fuzz, {parser}: {result}"));
        Ok(())
    }
}

/// Returns the test program that a message of cargo names, and the directory of its crate.
fn test_program(message: &str) -> Option<(PathBuf, PathBuf)> {
    let message: Value = serde_json::from_str(message).ok()?;
    let path = |name| message.get(name)?.as_str().map(PathBuf::from);
    let (program, manifest) = (path("executable")?, path("manifest_path")?);
    let directory = manifest.parent()?;
    let is_test = message.pointer("/profile/test")?.as_bool()?;
    let is_wanted = CRATES.iter().any(|name| directory.ends_with(name));
    (is_test && is_wanted).then(|| (program, directory.to_owned()))
}

/// Divides the time of each parser among its tests. Fails unless the tests are exactly those of [`PARSERS`].
fn assign(mut tests: Vec<Test>, seconds: u64) -> Result<Vec<Job>, Failure> {
    let mut jobs = Vec::new();
    for (parser, names) in PARSERS {
        for name in names {
            let found = tests
                .iter()
                .position(|test| test.name.rsplit("::").next() == Some(name));
            let found = found.ok_or_else(|| format!("the parser `{parser}` has no test `{name}`"))?;
            jobs.push(Job {
                parser,
                test: tests.remove(found),
                seconds: seconds.div_ceil(names.len() as u64),
            });
        }
    }
    match tests.first() {
        Some(test) => Err(format!("add the test {} to xtask/src/fuzz/parsers.rs", test.name)),
        None => Ok(jobs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tests(names: impl Iterator<Item = &'static str>) -> Vec<Test> {
        let test = |name| Test {
            program: PathBuf::new(),
            directory: PathBuf::new(),
            name: format!("fuzz::{name}"),
        };
        names.map(test).collect()
    }

    #[test]
    fn each_parser_gets_the_whole_time_and_no_test_is_left_out() {
        let all = || PARSERS.into_iter().flat_map(|(_, names)| names).copied();
        let jobs = assign(tests(all()), 60).unwrap();
        for (parser, _) in PARSERS {
            let of_parser = jobs.iter().filter(|job| job.parser == parser);
            assert_eq!(of_parser.map(|job| job.seconds).sum::<u64>(), 60, "{parser}");
        }
        let missing = assign(tests(all().skip(1)), 60).unwrap_err();
        assert!(missing.contains("has no test"), "{missing}");
        let unknown = assign(tests(all().chain(["any_new_format"])), 60).unwrap_err();
        assert!(unknown.contains("fuzz::any_new_format"), "{unknown}");
    }
}
