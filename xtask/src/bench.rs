//! `bench`: the criterion benches, in release; the load generator, as `bench load`; the comparison with other stores, as
//! `bench compare` and `bench capacity`; the cost of each operation, as `bench features`; and counts of
//! instructions, as `bench instructions`.
//!
//! Further arguments go to criterion (a filter, for example) or to the load generator. The measured times are only
//! reported, because they vary too much on shared processors. Only the counts of instructions are checked.

pub(crate) mod embedded;
mod instructions;
mod sync_delay;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use self::sync_delay::SyncDelay;
use crate::args::Args;
use crate::{Failure, python, shell};

/// Lets cargo build the load generator. `concord-benches/generator` would name the feature of the dependency by which the
/// tests of that package enable it.
pub(crate) const GENERATOR: &str = "--features=generator";

/// The `bench` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    match args
        .subcommand(&["load", "compare", "capacity", "features", "instructions"])
        .as_deref()
    {
        Some("load") => {
            let load = ["run", "--locked", "--release", "--package", "concord-benches"];
            let load = &mut shell::cargo(&load);
            shell::run(
                load.args([GENERATOR, "--bin", "concord-bench", "--"])
                    .args(args.into_rest()),
            )
        }
        Some("compare") => compare(args),
        Some("capacity") => continue_as(generator("capacity", &[])?, args),
        Some("features") => features(args),
        Some(_) if args.flag("--release") => {
            continue_as(generator("instructions", &["concord-task-puts"])?, args)
        }
        Some(_) => {
            let is_update = args.flag("--update");
            args.finish()?;
            instructions::run(is_update)
        }
        None => {
            let benches = ["bench", "--locked", "--quiet"];
            let benches = &mut shell::cargo(&benches);
            shell::run(
                benches
                    .args(["--benches", "--no-fail-fast", "--"])
                    .args(args.into_rest()),
            )
        }
    }
}

/// The `bench compare` command.
fn compare(mut args: Args) -> Result<(), Failure> {
    let (with_hiqlite, delay) = (args.flag("--hiqlite"), SyncDelay::take(&mut args)?);
    let mut program = if args.flag("--jobs") {
        embedded::prepare_jobs()?
    } else if args.flag("--python") {
        python::benchmark(args.file("--program")?)?
    } else if args.flag("--embedded") || with_hiqlite {
        embedded::prepare(with_hiqlite)?
    } else {
        let stores = delay
            .map(|_| sync_delay::servers(args.value("--stores")?))
            .transpose()?;
        shell::say("Comparing servers. For redb and SQLite, add --embedded; for hiqlite, --hiqlite.");
        let mut program = generator("compare", &[])?;
        program.args(stores.map(|stores| format!("--stores={stores}")));
        program
    };
    if let Some(delay) = delay {
        delay.add_to(&mut program, &shell::target())?;
    }
    continue_as(program, args)
}

/// The `bench features` command. With `--program`, it builds nothing.
fn features(mut args: Args) -> Result<(), Failure> {
    let program = match args.file("--program")? {
        Some(program) => program,
        None => build_generator(&[])?.with_file_name("concord"),
    };
    let mut driver = Command::new(python::tools("bench")?.join("python"));
    driver
        .env("PYTHONPATH", shell::root().join("python/src"))
        .arg(shell::root().join("benches/python/features"))
        .arg("--program")
        .arg(program);
    continue_as(driver, args)
}

/// Builds the programs, and returns this command of the load generator. It finds `concord` beside itself.
fn generator(command: &str, programs: &[&str]) -> Result<Command, Failure> {
    let mut program = Command::new(build_generator(programs)?);
    program.arg(command);
    Ok(program)
}

/// Builds the server, the load generator and further programs, and returns the path of the load generator.
fn build_generator(programs: &[&str]) -> Result<PathBuf, Failure> {
    // In one build, so that both use the same features of their dependencies.
    let mut build = shell::cargo(&["build", "--locked", "--release", "--package", "concord-server"]);
    build
        .args([
            "--package",
            "concord-benches",
            GENERATOR,
            "--bin",
            "concord",
            "--bin",
            "concord-bench",
        ])
        .args(programs.iter().flat_map(|program| ["--bin", program]))
        .args(["--message-format", "json-render-diagnostics"]);
    shell::say("Building the release. The first time takes minutes.");
    let messages = shell::output(build.stderr(Stdio::inherit()))?;
    executable(&messages, "concord-bench")
        .ok_or_else(|| "cargo did not report the path of concord-bench".to_owned())
}

/// Replaces this process, so that signals reach the program and it can end the stores.
fn continue_as(mut program: Command, args: Args) -> Result<(), Failure> {
    let error = program.args(args.into_rest()).exec();
    Err(format!("cannot run {}: {error}", program.get_program().display()))
}

/// Finds the path of a program in the messages of cargo.
fn executable(messages: &str, name: &str) -> Option<PathBuf> {
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|message| message.pointer("/target/name").is_some_and(|found| found == name))
        .find_map(|message| message.get("executable")?.as_str().map(PathBuf::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_is_found_by_its_name() {
        let messages = r#"{"reason":"compiler-artifact","target":{"name":"concord"},"executable":"/t/release/concord"}
{"reason":"compiler-artifact","target":{"name":"concord-bench"},"executable":null}
not json
{"reason":"compiler-artifact","target":{"name":"concord-bench"},"executable":"/t/release/concord-bench"}
{"reason":"build-finished","success":true}"#;
        let found = executable(messages, "concord-bench");
        assert_eq!(found, Some(PathBuf::from("/t/release/concord-bench")));
        assert_eq!(executable(messages, "other"), None);
    }
}
