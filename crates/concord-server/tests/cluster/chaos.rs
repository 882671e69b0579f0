//! Real nodes under many faults at once: killed, paused, cut off, with failing disks.
//!
//! ```text
//!   clients ──────── HTTP ───────▶ node 1 ◀──┐
//!   watchers ─────────────────────▶ node 2 ◀──┼── links, which can be cut or slow
//!   faults ─── signals, limits ───▶ node 3 ◀──┘
//!      │
//!      └─▶ history ─▶ the checks of the simulator (`concord-checks`)
//! ```
//!
//! A run has the phases of the [simulator](../../../../testing/concord-sim/tests/sim/scenario.rs): a cluster forms, faults happen,
//! all faults end, and every node must serve again. Then the history is checked.
//!
//! `cargo xtask chaos --minutes 60` makes runs for an hour: see `docs/internals/chaos.md`.

mod clients;
mod clock;
mod contenders;
mod cut_off;
mod disk;
mod faults;
mod observer;
mod plan;
mod requests;
mod run;
mod tally;
mod verdict;
mod watchers;

use std::time::{Duration, Instant};

use self::plan::{Equipment, Plan};
use self::run::Run;
use self::tally::Tally;
use crate::cluster::alone;

/// How long the faults of one run last: in a test, and in a campaign of `cargo xtask chaos`.
const FAULTS_IN_TEST: Duration = Duration::from_secs(10);
const FAULTS_IN_CAMPAIGN: Duration = Duration::from_secs(30);
/// The seed of the test.
const SEED: u64 = 1;

/// Without these, a test or a campaign proves nothing.
const NEEDED: [&str; 6] = [
    "fault: SIGKILL",
    "fault: SIGSTOP",
    "write answered",
    "read answered",
    "checked: answer explained",
    "checked: lock changed its holder",
];

/// Claim: the answers of all nodes have one order in time (I5, I6, I7), watchers miss no change, no lease expires before
/// its time (I25), a lock has one holder (I38), and after the faults every node serves again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_under_faults_keep_their_promises() {
    let _alone = alone().await;
    let minutes: Option<u64> = setting("CONCORD_CHAOS_MINUTES");
    let equipment = Equipment {
        has_small_disks: setting("CONCORD_CHAOS_SMALL_DISKS").unwrap_or(false),
        faketime: setting("CONCORD_CHAOS_FAKETIME"),
    };
    let first = setting("CONCORD_CHAOS_SEED").unwrap_or(SEED);
    let faults_for = minutes.map_or(FAULTS_IN_TEST, |_| FAULTS_IN_CAMPAIGN);
    let end = Instant::now() + Duration::from_secs(60 * minutes.unwrap_or(0));

    let total = Tally::default();
    let mut longest = Duration::ZERO;
    for seed in first.. {
        let started = Instant::now();
        let plan = Plan::from_seed(seed, faults_for, &equipment);
        let (tally, silence) = Run::start(plan, &equipment).await.finish().await;
        println!(
            "seed {seed}: {:.0} s, {} requests answered, {} kills, {} pauses, longest time without a write {:.1} s",
            started.elapsed().as_secs_f64(),
            tally.of("write answered") + tally.of("read answered"),
            tally.of("fault: SIGKILL"),
            tally.of("fault: SIGSTOP"),
            silence.as_secs_f64(),
        );
        total.count("runs without a violation");
        total.merge(&tally);
        longest = longest.max(silence);
        if Instant::now() >= end {
            break;
        }
    }
    println!(
        "{total}{:>10.1}  longest time without a write, in seconds",
        longest.as_secs_f64()
    );
    for kind in NEEDED {
        assert!(total.of(kind) > 0, "there was no event `{kind}`");
    }
}

/// Returns a setting from the environment.
fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    let value = text.parse().ok();
    assert!(value.is_some(), "{name}: `{text}` is not a valid value");
    value
}
