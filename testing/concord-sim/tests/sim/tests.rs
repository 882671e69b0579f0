//! Runs of many seeds, and runs with special plans.

use std::collections::BTreeMap;
#[cfg(concord_mutants)]
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::parallel;
use crate::plan::{Fault, Outage, Plan, Slowness};
use crate::scenario::{self, Report};
use crate::workload::data::Data;

/// Seeds that have failed before or cause a rare event, with the reason.
const COMMITTED: &str = include_str!("../../testdata/seeds.txt");
/// The seeds of a run without settings, whose build is slow. Between them they have all kinds of clients.
const SHORT_RUN: [u64; 9] = [4, 6, 8, 11, 12, 14, 15, 31, 47];
/// The first of the seeds that follow the committed ones. Campaigns choose another one.
const BASE_SEED: u64 = 1_000;
/// What must have happened besides the faults. The names with `_` are errors of writes.
const EVENTS: &[&str] = &[
    "checked: lease expired",
    "checked: lock changed its holder",
    "checked: unknown outcome was applied",
    "watch: behind compaction",
    "write of a former holder rejected",
    "watch: resumed within a revision",
    "remote call cut",
    "checked: transaction",
    "checked: observer saw a new leader",
    "checked: value proclaimed",
    "crowd divided among entries",
    "index compared with all records",
    "retried with its idempotency key",
    "idempotency_conflict",
    "checked: guarded write",
    "unauthorized",
    "watch of a revoked token ended",
    "node upgraded",
    "older copy recognised",
    "damaged data set aside",
    "damaged member replaced",
    "query by index",
    "query by index at an older revision",
    "query by key",
    "quota_exceeded",
    "rate_limited",
    "checked: quota used up",
    "checked: write under a rate limit",
    "new command rejected by its node",
    "restored",
    "restore abandoned",
    "restore replaced by another",
    "view of a restored backup",
];

fn number(text: &str) -> u64 {
    let parsed = match text.trim().strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.trim().parse(),
    };
    parsed.unwrap_or_else(|_| panic!("{text:?} is not a seed or a number"))
}

pub(crate) fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| number(&text))
}

/// Returns whether this is a run of `cargo xtask sim`, whose build is fast.
pub(crate) fn is_simulation() -> bool {
    setting("CONCORD_SIM_SEEDS")
        .or(setting("CONCORD_SIM_MINUTES"))
        .is_some()
}

fn committed() -> Vec<u64> {
    let seeds = COMMITTED.lines().filter_map(|line| line.split('#').next());
    seeds.filter(|seed| !seed.trim().is_empty()).map(number).collect()
}

/// The totals of all runs.
#[derive(Default)]
struct Totals {
    seeds: u64,
    operations: usize,
    answered: usize,
    terms_led: usize,
    states_compared: u64,
    simulated: Duration,
    marks: BTreeMap<&'static str, u64>,
    violations: Vec<String>,
}

impl Totals {
    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.operations += report.operations;
        self.answered += report.answered;
        self.terms_led += report.terms_led;
        self.states_compared += report.states_compared;
        self.simulated += report.simulated;
        for (mark, times) in report.trace.marks() {
            *self.marks.entry(mark).or_default() += times;
        }
    }

    /// Prints the totals, and fails if any run violated an invariant.
    fn conclude(&self) {
        println!(
            "{} seeds, {:?} simulated, {} operations, {} answered, {} terms led, {} states compared",
            self.seeds, self.simulated, self.operations, self.answered, self.terms_led, self.states_compared
        );
        for (mark, times) in &self.marks {
            println!("  {times:>8} {mark}");
        }
        let broken = &self.violations;
        assert!(
            broken.is_empty(),
            "{} seeds violated an invariant:\n{}",
            broken.len(),
            broken.join("\n")
        );
    }
}

/// Runs a seed, and records its result.
fn run_seed(seed: u64, totals: &Mutex<Totals>) {
    let outcome = scenario::run(Plan::from_seed(seed));
    let mut totals = totals.lock().expect("no thread panics while it holds the totals");
    match outcome {
        Ok(report) => {
            println!(
                "seed {seed:#x}: trace {:016x}, {} of {} operations answered, {} terms",
                report.trace.hash(),
                report.answered,
                report.operations,
                report.terms_led
            );
            totals.add(&report);
        }
        Err(violation) => {
            println!("{violation}\nagain: cargo xtask sim --seed {seed}\n");
            totals
                .violations
                .push(format!("seed {seed:#x}: {}", violation.reason));
        }
    }
}

#[test]
fn all_seeds_hold() {
    let totals = Mutex::new(Totals::default());
    if let Some(seed) = setting("CONCORD_SIM_SEED") {
        run_seed(seed, &totals);
        totals.into_inner().expect("no thread has panicked").conclude();
        return;
    }
    let committed = if is_simulation() {
        committed()
    } else {
        SHORT_RUN.to_vec()
    };
    let base = setting("CONCORD_SIM_BASE_SEED").unwrap_or(BASE_SEED);
    let limit = setting("CONCORD_SIM_MINUTES").map(|minutes| Duration::from_secs(60 * minutes));
    let seeds = setting("CONCORD_SIM_SEEDS").unwrap_or(0);
    println!("seeds from {base:#x}");
    let began = Instant::now();
    parallel::each(|number| {
        let before = committed.len() as u64;
        let seed = match number.checked_sub(before) {
            None => committed[usize::try_from(number).expect("one of few seeds")],
            Some(number) => {
                let is_over = limit.map_or(number >= seeds, |limit| began.elapsed() >= limit);
                if is_over {
                    return false;
                }
                base.wrapping_add(number)
            }
        };
        run_seed(seed, &totals);
        true
    });
    let totals = totals.into_inner().expect("no thread has panicked");
    totals.conclude();
    assert!(totals.answered > 100, "too few answers for a result");
    // The committed seeds alone cause all of these, so the number of further seeds does not matter.
    if is_simulation() {
        for mark in Fault::ALL
            .map(Fault::name)
            .into_iter()
            .chain(EVENTS.iter().copied())
        {
            assert!(
                totals.marks.get(mark).is_some_and(|times| *times > 0),
                "{mark} never happened"
            );
        }
    }
}

// Only in the build of `cargo xtask sim`, where tokio's own choices come from the seed: see `world::new_runtime`.
#[cfg(concord_mutants)]
#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = |seed| {
        scenario::run(Plan::from_seed(seed))
            .unwrap_or_else(|violation| panic!("{violation}"))
            .trace
    };
    let mut hashes = BTreeSet::new();
    for seed in 1..=6 {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(
            first.hash(),
            second.hash(),
            "seed {seed}: {}",
            first.first_difference(&second)
        );
        hashes.insert(first.hash());
    }
    assert_eq!(hashes.len(), 6, "different seeds give different traces");
}

/// I5: the two known faults of the pinned openraft do no harm.
#[test]
fn a_snapshot_is_safe_while_the_log_is_not_synced() {
    for (seed, mark) in [
        (79, "snapshot of entries that are not synced"),
        (95, "snapshot meets a stalled log"),
    ] {
        let mut totals = Totals::default();
        totals.add(&scenario::run(Plan::from_seed(seed)).unwrap_or_else(|violation| panic!("{violation}")));
        totals.conclude();
        assert!(totals.marks.contains_key(mark), "{mark} never happened");
    }
}

/// The first two seeds with slow disks: syncs of 2 s on three nodes, and of 0.8 s on five.
#[test]
fn slow_disks_end_no_service() {
    let is_slow = |plan: &Plan| plan.slowness == Some(Slowness::SlowDisks);
    let mut totals = Totals::default();
    for plan in (0..).map(Plan::from_seed).filter(is_slow).take(2) {
        totals.add(&scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}")));
    }
    totals.conclude();
}

/// I6: with a replica, with new voters, and with five voters.
#[test]
fn a_deposed_leader_confirms_no_read_of_a_follower() {
    let mut totals = Totals::default();
    for plan in (0..)
        .map(Plan::from_seed)
        .filter(|plan| plan.deposes_leaders)
        .take(3)
    {
        totals.add(&scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}")));
    }
    totals.conclude();
    for mark in [
        "suspended leader deposed",
        "leader suspended during a change of members",
        "read index asked of a former leader",
    ] {
        assert!(totals.marks.contains_key(mark), "{mark} never happened");
    }
}

/// I38: one holder at a time, no trace of a refusal, and no silence after a cut. The second run has an upgrade.
#[test]
fn clients_of_the_http_routes_contend_under_faults() {
    let mut totals = Totals::default();
    let plans = (0..).map(Plan::from_seed).filter(|plan| plan.workload.has_http);
    for plan in plans.take(2) {
        totals.add(&scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}")));
    }
    totals.conclude();
    for mark in [
        "http: name acquired",
        "http: retry succeeded",
        "http: rate limited",
        "http: first attempt delayed",
        "http: lease reused after a late release",
        "node stopped gracefully",
        "checked: holder kept its key",
        "checked: definite refusal",
        "checked: client learned of its cut",
    ] {
        assert!(totals.marks.get(mark) > Some(&0), "{mark} never happened");
    }
}

/// I28: a recovery loses no write that the archive has confirmed.
#[test]
fn a_recovery_from_a_stale_survivor_loses_no_confirmed_write() {
    let plans = (0..).map(Plan::from_seed).filter(|plan| plan.outage.is_some());
    for mut plan in plans.take(3) {
        plan.outage = Some(Outage::Diskless(crate::plan::Diskless::StaleSurvivor));
        scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

/// I14, I26: the first seed of each outage.
#[test]
fn the_instances_survive_each_outage() {
    let mut totals = Totals::default();
    let plans = (0..).map(Plan::from_seed).filter(|plan| plan.outage.is_some());
    for plan in plans.take(Outage::ALL.len()) {
        totals.add(&scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}")));
    }
    for outage in Outage::ALL {
        assert!(
            totals.marks.contains_key(outage.name()),
            "{outage:?} never happened"
        );
    }
}

fn restoring(plan: &mut Plan) {
    (plan.nodes, plan.spares) = (3, 0);
    plan.faults = vec![Fault::Kill, Fault::Transfer, Fault::Resets];
    plan.workload.data = Data::none();
    plan.workload.restore();
}

/// I23: leaders change, and clients abandon restores or stop during them.
#[test]
fn a_restore_during_faults_is_complete_or_has_no_effect() {
    let mut totals = Totals::default();
    for seed in 0..3 {
        let mut plan = Plan::from_seed(seed);
        restoring(&mut plan);
        match scenario::run(plan) {
            Ok(report) => totals.add(&report),
            Err(violation) => totals.violations.push(violation.to_string()),
        }
    }
    totals.conclude();
    for mark in [
        "restored",
        "restore abandoned",
        "view of a restored backup",
        "watch: behind compaction",
    ] {
        assert!(
            totals.marks.get(mark).is_some_and(|times| *times > 0),
            "{mark} never happened"
        );
    }
}
