//! Developer commands: `cargo xtask COMMAND`, one file a command.
//!
//! Depends on no Concord crate, so that it still builds when one of them does not.
//! Every command prints the command lines that it runs; only `golden --update`, `notices`
//! and `publish prepare` write to the tree.

mod api;
mod args;
mod bench;
mod chaos;
mod check;
mod ci;
mod cluster;
mod console;
mod crates;
mod deps;
mod dist;
mod files;
mod fuzz;
mod golden;
mod notices;
mod packages;
mod previous;
mod publish;
mod python;
mod release;
mod ruff;
mod shell;
mod sim;
mod site;
mod systems;
mod test;
mod tidy;
mod toolchain;

use std::process::ExitCode;

use args::Args;

/// Why a command failed, in words for the developer.
type Failure = String;

/// The version of all crates.
const VERSION: &str = env!("CARGO_PKG_VERSION");

const HELP: &str = "\
Developer commands of Concord. Usage: cargo xtask COMMAND

  test [CRATE] [FILTER] [--no-capture]
                            the quick tests of one crate, such as `raft`, or of `all`; with FILTER, the
                            tests of all tiers whose names contain it
  test --long [CRATE]       the slow tests, most of which run many processes
  test --longest [CRATE]    the tests that take a minute or more; `ci` leaves them out
  test --doc [CRATE] [FILTER]
                            the examples in the documentation and in the manual
  test python [FILTER] [--program PATH | --wheels DIR] [--python PATH]
                            the tests of the Python package, and without FILTER also mypy; with --wheels,
                            only the tests, on the installed wheels of that directory
  test python --types [--python PATH]
                            only mypy
  ci [--after-tests]        every gate: the tests, then what else CI checks
  check [CRATE]             the fast half: tidy, deps, fmt, ruff, clippy
  tidy                      style rules that the compiler cannot check
  deps                      rules for dependencies, layers, licences and sources
  notices                   renews LICENSE-THIRD-PARTY, the licences of what the program links
  systems                   compiles for Windows, macOS and ARM64 Linux, with the toolchain in the
                            directory XTASK_SYSTEMS_TOOLCHAIN if that is set
  rustdoc                   the links and the form of documentation comments
  api                       the Rust examples and names of the last release's manual, against the checkout
  sim [--seed N | --seeds N | --minutes M | --mutants | --mutant NAME | --flips | --traces]
                            the simulated cluster: fixed seeds, one seed, fresh ones, or planted bugs
  chaos [--minutes M] [--seed N] [--small-disks] [--clocks] [--program PATH]
                            real nodes under faults: one run, or runs for that long
  fuzz [--minutes M] [--seed N] [--parser NAME]
                            generated input for each parser, for a minute of processor time or M
  release [--program NEW] [--previous OLD] [--dist DIR] [--skip PART,...] [--only PART,...]
                            all checks for which CI has no time: docs/internals/releasing.md
  packages [--no-build]     packs the crates into target/package, and builds them outside the checkout
  dist [--platforms NAME,... | --program PATH] [--wheels DIR]
                            the archives, Debian packages and wheels of a release, in target/dist; or only
                            the wheels, in DIR. Linux builds x86_64-linux and aarch64-linux, and macOS
                            aarch64-macos. It uses XTASK_SYSTEMS_TOOLCHAIN as `systems` does
  publish prepare --repository URL [--keep-pages]
                            before the first release: writes the address into the manifests, and makes the
                            pages install from the registries
  publish STEP [--tag TAG] [--image REGISTRY/NAME]
                            a step of the release workflow: check, pack-image and collect upload nothing,
                            unlike crates, image, chart and github
  site [--test]             the manual as a site in target/site, or the tests of its scripts
  golden [--update] [--hashes]
                            the hashes of formats in documents, and golden files
  bench [CRITERION ARGS]    the criterion benches
  bench load ARGS           the load generator; `bench load --help` lists its flags
  bench compare ARGS        Concord beside the installed etcd and Redis; `bench compare --help`
  bench compare --embedded ARGS
                            a table beside redb and SQLite, or with --hiqlite three nodes beside hiqlite,
                            or with --jobs a queue beside apalis
  bench compare --python [--program PATH] ARGS
                            the Python package beside redis-py, diskcache, huey and Dramatiq
  bench compare --sync-delay MS ...
                            any of these on a simulated slower disk: each sync takes so much longer
  bench capacity ARGS       memory, disk and restart of large stores, beside etcd; `bench capacity --help`
  bench features [--program PATH] ARGS
                            the processor time of each operation, in a plain and a lived-in store
  bench instructions [--update]
                            counts of instructions, against the committed ones
  bench instructions --release ARGS
                            the counts of whole requests in the release build; `--help` lists its flags
  cluster [--nodes 3] [--base-port 4001] [--dir DIR] [--release] [--restart]
                            a cluster of real processes on this machine, until Ctrl-C
  console [--chromium PATH] [--nginx PATH] [--program PATH] [--pictures DIR]
                            tests the web console in headless Chromium
";

#[expect(
    clippy::print_stderr,
    reason = "a developer's terminal is where this program reports"
)]
fn main() -> ExitCode {
    match run(Args::from_env()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("xtask: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(mut args: Args) -> Result<(), Failure> {
    let Some(command) = args.command() else {
        shell::say(HELP);
        return Err("no command given".to_owned());
    };
    if ["test", "check"].contains(&command.as_str()) && args.flag("--help") {
        shell::say(HELP);
        return Ok(());
    }
    match command.as_str() {
        "test" => test::command(args),
        "ci" => ci::run(args),
        "check" => check::run(args),
        "tidy" => args.finish().and_then(|()| tidy::run()),
        "deps" => args.finish().and_then(|()| deps::run()),
        "notices" => args.finish().and_then(|()| notices::run()),
        "site" => site::run(args),
        "systems" => args.finish().and_then(|()| systems::run()),
        "api" => args.finish().and_then(|()| api::run()),
        "rustdoc" => args.finish().and_then(|()| check::rustdoc()),
        "release" => release::run(args),
        "packages" => packages::run(args),
        "dist" => dist::run(args),
        "publish" => publish::run(args),
        "sim" => sim::run(args),
        "golden" => golden::run(args),
        "bench" => bench::run(args),
        "cluster" => cluster::run(args),
        "chaos" => chaos::run(args),
        "fuzz" => fuzz::run(args),
        "console" => console::run(args),
        "help" | "--help" | "-h" => {
            shell::say(HELP);
            Ok(())
        }
        other => Err(format!("unknown command `{other}`; see `cargo xtask help`")),
    }
}
