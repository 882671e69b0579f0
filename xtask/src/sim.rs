//! `sim`: the deterministic simulation of a cluster (`testing/concord-sim`), in an optimized build.
//!
//! The budget reaches it by environment: `CONCORD_SIM_SEED` runs one seed,
//! `CONCORD_SIM_SEEDS` that many beside the committed ones, `CONCORD_SIM_MINUTES` for that
//! long; they count up from `CONCORD_SIM_BASE_SEED`. `CONCORD_SIM_MUTANTS` names the mutant to search for, or `all`.
//! `CONCORD_SIM_FLIPS` flips all bits in the tests `crash_images` of `concord-raft` instead of a sample.
//!
//! Without options, it always runs the same seeds, and the long form of all tests that CI runs in a short one. `--seeds` and
//! `--minutes` run new seeds.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::args::Args;
use crate::{Failure, shell};

/// The seeds that a run without options tries after the committed ones.
const FIXED_SEEDS: &str = "30";

/// Every build selects both packages, so that the test programs share all compiled crates.
const PACKAGES: [&str; 2] = ["--package=concord-sim", "--package=concord-raft"];
const SIM: &str = "--test=sim";
const RAFT: &str = "--test=integration";

/// The test that runs seeds.
const ALL_SEEDS: Option<&str> = Some("tests::all_seeds_hold");
/// The test that runs seeds twice.
const TRACES: Option<&str> = Some("tests::the_same_seed_gives_the_same_trace");
/// The test that searches for planted bugs.
const MUTANTS: Option<&str> = Some("mutants::known_bugs_are_found");

/// The `sim` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    if args.flag("--traces") {
        return args.finish().and_then(|()| simulate(SIM, TRACES, &[]));
    }
    let seed: Option<String> = args.value("--seed")?;
    let seeds: Option<u64> = args.value("--seeds")?;
    let minutes: Option<u64> = args.value("--minutes")?;
    let mutant: Option<String> = args.value("--mutant")?;
    let mutant = mutant.or_else(|| args.flag("--mutants").then(|| "all".to_owned()));
    let has_flips = args.flag("--flips");
    args.finish()?;
    match (seed, seeds, minutes, mutant) {
        (None, None, None, None) if has_flips => simulate(
            RAFT,
            Some("crash_images::flips::"),
            &[("CONCORD_SIM_FLIPS", "all")],
        ),
        _ if has_flips => Err("--flips takes no other option".to_owned()),
        (None, None, None, None) => fixed(),
        (Some(seed), None, None, None) => {
            let seed = number(&seed)?.to_string();
            simulate(SIM, ALL_SEEDS, &[("CONCORD_SIM_SEED", &seed)])
        }
        (None, Some(seeds), None, None) => campaign(("CONCORD_SIM_SEEDS", seeds)),
        (None, None, Some(minutes), None) => campaign(("CONCORD_SIM_MINUTES", minutes)),
        (None, None, None, Some(mutant)) => {
            check_mutant(&mutant)?;
            simulate(SIM, MUTANTS, &[("CONCORD_SIM_MUTANTS", &mutant)])
        }
        _ => Err("use one of --seed, --seeds, --minutes, --mutant and --mutants".to_owned()),
    }
}

/// Rejects an unknown mutant before the build, which takes minutes.
fn check_mutant(name: &str) -> Result<(), Failure> {
    let table = shell::root().join("testing/concord-sim/tests/sim/mutants/table.rs");
    let table = std::fs::read_to_string(&table).map_err(|error| format!("{}: {error}", table.display()))?;
    if name == "all" || table.contains(&format!("\"{name}\"")) {
        return Ok(());
    }
    Err(format!(
        "there is no mutant `{name}`: docs/internals/reliability.md lists them"
    ))
}

/// A seed as failures print it: decimal, or hexadecimal behind `0x`.
fn number(text: &str) -> Result<u64, Failure> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    }
    .map_err(|error| format!("--seed {text}: {error}"))
}

/// The committed seeds, then a fixed series, and the log after every crash, of which other test runs try a tenth.
fn fixed() -> Result<(), Failure> {
    let seeds = [("CONCORD_SIM_SEEDS", FIXED_SEEDS)];
    simulate(SIM, None, &seeds).and_then(|()| simulate(RAFT, Some("crash_images::"), &seeds))
}

/// Fresh seeds; the base is printed with the command, so the run can be repeated.
fn campaign((budget, amount): (&str, u64)) -> Result<(), Failure> {
    let base = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(1, |since| since.as_secs());
    let (amount, base) = (amount.to_string(), base.to_string());
    simulate(
        SIM,
        ALL_SEEDS,
        &[(budget, &amount), ("CONCORD_SIM_BASE_SEED", &base)],
    )
}

/// Builds a test program, and runs its tests whose names contain `filter`, if it is given.
fn simulate(test: &str, filter: Option<&str>, settings: &[(&str, &str)]) -> Result<(), Failure> {
    let mut command = shell::cargo(&["test", "--locked", "--profile", "sim", "--quiet"]);
    command
        .args(PACKAGES)
        .arg(test)
        .args(["--", "--nocapture"])
        .args(filter);
    command.envs(settings.iter().copied());
    // With `tokio_unstable`, tokio's own choices come from the seed. With `concord_mutants`, bugs can be planted. A
    // directory of its own, so that these builds and all others do not undo each other.
    let flags = format!(
        "{} --cfg tokio_unstable --cfg concord_mutants",
        std::env::var("RUSTFLAGS").unwrap_or_default()
    );
    command.env("RUSTFLAGS", flags.trim_start());
    command.env("CARGO_TARGET_DIR", shell::root().join("target/sim"));
    shell::run(&mut command)?;
    // A test program also succeeds if no test has this name.
    if let Some(filter) = filter
        && !shell::output(command.arg("--list"))?.contains(": test")
    {
        return Err(format!("there is no test `{filter}`"));
    }
    Ok(())
}
