//! Plants known bugs, one at a time, and runs seeds until a check finds the bug. This tests the simulator itself.
//!
//! The runs are the same as in a campaign: plan, faults, workload and checks know nothing of the planted bug.
//!
//! `cargo xtask sim --mutants` searches for all of them and prints a table. Without `CONCORD_SIM_MUTANTS`, the test
//! searches only for those that are found quickly.

mod table;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Instant;

use concord_core::mutants;
use parking_lot::Mutex;

use self::table::{MUTANTS, Mutant};
use crate::panics;
use crate::parallel;
use crate::plan::Plan;
use crate::scenario;
use crate::tests::setting;

/// The number of seeds within which every mutant must be found.
const SEEDS_MAX: u64 = 1_000;
/// The number of seeds within which half of the mutants must be found.
const MEDIAN_MAX: u64 = 100;
/// The number of seeds for each mutant in a run without settings.
const SEEDS_QUICK: u64 = 40;

/// Names of mutants, each with a seed that has found it.
const RECORDED: &str = include_str!("../../testdata/mutant-seeds.txt");

/// The mutant that only the new release has.
const OF_NEW_RELEASE: &str = "replica-applies-by-its-own-release";

thread_local! {
    static IS_OF_NEW_RELEASE: Cell<bool> = const { Cell::new(false) };
}

fn plant(name: &'static str) {
    IS_OF_NEW_RELEASE.set(name == OF_NEW_RELEASE);
    mutants::plant(name);
}

/// Sets whether the node that runs next has the old release.
pub(crate) fn run_as(is_old: bool) {
    if IS_OF_NEW_RELEASE.get() {
        mutants::plant(if is_old { "" } else { OF_NEW_RELEASE });
    }
}

/// How a mutant was found.
struct Found {
    /// The number of seeds up to this one.
    seeds: u64,
    reason: String,
}

/// Runs one seed of the scenario that can find the mutant. Returns the violation.
fn run(mutant: &Mutant, seed: u64) -> Result<(), String> {
    let Some(separate) = mutant.scenario else {
        return scenario::run(Plan::from_seed(seed))
            .map(drop)
            .map_err(|violation| violation.reason);
    };
    panics::watch();
    // The hook records the panic.
    drop(std::panic::catch_unwind(|| separate(seed)));
    panics::check()
}

/// Runs one seed with the mutant, and returns the violation that it causes.
fn violation(mutant: &Mutant, seed: u64) -> Option<String> {
    plant(mutant.name);
    panics::expect(true);
    let outcome = run(mutant, seed);
    panics::expect(false);
    plant("");
    let violation = outcome.err()?;
    // A seed that also fails without the mutant proves nothing.
    if let Err(violation) = run(mutant, seed) {
        panic!("seed {seed}, without the mutant {}: {violation}", mutant.name);
    }
    Some(violation)
}

/// Runs seeds until one violates an invariant.
fn search(mutant: &Mutant, base: u64, seeds: u64) -> Option<Found> {
    let found = parallel::first(seeds, |number| violation(mutant, base.wrapping_add(number)));
    found.map(|(number, reason)| Found {
        seeds: number + 1,
        reason,
    })
}

/// Returns the mutants that their recorded seeds still find. A search from seed 0 would need no more seeds, so the
/// limits keep their meaning.
fn found_again(seeds: u64) -> BTreeMap<&'static str, Found> {
    let (lines, found) = (Mutex::new(RECORDED.lines()), Mutex::new(BTreeMap::new()));
    parallel::each(|_| {
        let Some(line) = lines.lock().next() else {
            return false;
        };
        let (name, seed) = line.split_once(' ').expect("a line has a name and a seed");
        let seed: u64 = seed.parse().expect("a seed is a decimal number");
        if seed < seeds
            && let Some(mutant) = MUTANTS.iter().find(|mutant| mutant.name == name)
            && let Some(reason) = violation(mutant, seed)
        {
            found.lock().insert(
                mutant.name,
                Found {
                    seeds: seed + 1,
                    reason,
                },
            );
        }
        true
    });
    found.into_inner()
}

/// Saves a new record beside the build, so that a check never changes the checkout.
fn offer(record: &str) {
    let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/mutant-seeds.txt");
    std::fs::write(path, record).expect("Cargo has made the directory");
    println!("to shorten the next search: cp {path} testing/concord-sim/testdata/");
}

/// Returns the check that found a violation: the ids of invariants, or the kind of failure.
fn checker(reason: &str) -> &str {
    let kind = reason.split(':').next().unwrap_or_default();
    match kind.split_once(' ') {
        Some(("node", rest)) if rest.ends_with("failed") => "a node cannot start",
        Some(("node", _)) => "a node stops",
        Some(_) | None => kind,
    }
}

/// Searches for mutants, and prints how each was found. Returns the number of seeds for each, sorted.
fn report(mutants: &[&Mutant], seeds: u64) -> Vec<u64> {
    let base = setting("CONCORD_SIM_BASE_SEED").unwrap_or(0);
    let (mut table, mut numbers, mut missed) = (String::new(), Vec::new(), Vec::new());
    let uses_record = base == 0 && mutants.len() == MUTANTS.len();
    let mut known = if uses_record {
        found_again(seeds)
    } else {
        BTreeMap::new()
    };
    let mut record = String::new();
    for mutant in mutants {
        let began = Instant::now();
        let found = known.remove(mutant.name).or_else(|| search(mutant, base, seeds));
        let Mutant {
            name, breaks, origin, ..
        } = mutant;
        let (number, by) = match &found {
            Some(found) => (found.seeds.to_string(), checker(&found.reason)),
            None => ("-".to_owned(), "not found"),
        };
        println!(
            "{name}: {number} seeds, {:.1} s, {}",
            began.elapsed().as_secs_f64(),
            found.as_ref().map_or("not found", |found| &found.reason)
        );
        writeln!(table, "| {name} | {breaks} | {origin} | {by} |").expect("a string has room");
        match found {
            Some(found) => {
                writeln!(record, "{name} {}", found.seeds - 1).expect("a string has room");
                numbers.push(found.seeds);
            }
            None => missed.push(*name),
        }
    }
    println!("\n| mutant | what it breaks | origin | found by |\n| --- | --- | --- | --- |\n{table}");
    if uses_record && record != RECORDED {
        offer(&record);
    }
    assert!(missed.is_empty(), "not found within {seeds} seeds: {missed:?}");
    numbers.sort_unstable();
    numbers
}

#[test]
fn known_bugs_are_found() {
    let Some(wanted) = std::env::var_os("CONCORD_SIM_MUTANTS") else {
        let quick: Vec<_> = MUTANTS.iter().filter(|mutant| mutant.is_quick).collect();
        report(&quick, SEEDS_QUICK);
        return;
    };
    let is_wanted = |mutant: &&Mutant| wanted == "all" || wanted == mutant.name;
    let chosen: Vec<_> = MUTANTS.iter().filter(is_wanted).collect();
    assert!(!chosen.is_empty(), "there is no mutant {wanted:?}");
    let seeds = setting("CONCORD_SIM_SEEDS").unwrap_or(SEEDS_MAX);
    let numbers = report(&chosen, seeds);
    let median = numbers[numbers.len() / 2];
    println!(
        "{} mutants found, half of them within {median} seeds",
        numbers.len()
    );
    assert!(
        chosen.len() == 1 || median <= MEDIAN_MAX,
        "the median is {median} seeds"
    );
}
