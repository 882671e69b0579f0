//! Each line of `concord health` has a real sabotage, and a promise: something that an operator would do on a bad day.
//!
//! ```text
//!   ok, the promise holds ──▶ sabotage ──▶ not ok, the promise fails ──▶ repair ──▶ ok, the promise holds
//! ```

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "tests fail by panicking, and say what they skip"
)]

mod access;
mod data;
mod files;
mod members;
mod scene;
mod settings;

use std::collections::BTreeSet;
use std::time::Duration;

use concord_kv::cluster::HealthFinding;
use serde_json::Value;

use self::scene::within;
use crate::process::PATIENCE;

/// How long a promise is tried that must fail.
const FAILS_FOR: Duration = Duration::from_millis(1_500);

macro_rules! sabotages {
    ($($module:ident :: $check:ident),+ $(,)?) => {
        const SABOTAGED: &[&str] = &[$(stringify!($check)),+];

        mod line_is_ok_exactly_if_its_promise_holds {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
                async fn $check() {
                    let super::Verified = super::$module::$check(super::Line(stringify!($check))).await;
                }
            )+
        }
    };
}

sabotages![
    members::quorum,
    members::clusters,
    members::members,
    members::connections,
    members::zones,
    files::epoch,
    members::lag,
    members::state,
    data::memory,
    data::store,
    data::indexes,
    data::queues,
    data::alarms,
    files::disk,
    files::files,
    members::certificates,
    files::backups,
    files::archive,
    data::clock,
    files::audit,
    access::access,
    members::secret,
    files::encryption,
    settings::settings,
    members::endpoints,
];

#[test]
fn every_line_has_a_sabotage_and_a_row_in_the_manual() {
    // The command adds the last one.
    let lines: BTreeSet<&str> = HealthFinding::checks().chain(["endpoints"]).collect();
    assert_eq!(lines, SABOTAGED.iter().copied().collect());
    let manual = include_str!("../../../docs/reference/health-checks.md");
    for line in lines {
        assert!(manual.contains(&format!("\n| `{line}`")), "{line}");
    }
}

/// Something whose health can be checked.
trait Checked {
    /// Returns the findings, as in the JSON of the command.
    async fn findings(&self) -> Vec<Value>;
}

/// The name of a check.
struct Line(&'static str);

/// Only [`Line::verify`] and [`Line::skip`] make one.
struct Verified;

/// A row of the table.
struct Row<Sabotage, Promise, Repair> {
    sabotage: Sabotage,
    /// The level of the line after the sabotage, and a part of its message.
    finding: (&'static str, &'static str),
    /// Returns whether the promise holds within a time.
    promise: Promise,
    repair: Repair,
}

impl Line {
    async fn verify<S: Checked>(
        self,
        scene: &mut S,
        mut row: Row<
            impl AsyncFnMut(&mut S),
            impl AsyncFnMut(&mut S, Duration) -> bool,
            impl AsyncFnMut(&mut S),
        >,
    ) -> Verified {
        self.becomes(scene, ("ok", "")).await;
        assert!(
            (row.promise)(scene, PATIENCE).await,
            "the promise fails before the sabotage"
        );
        // A promise may have restarted a node.
        self.becomes(scene, ("ok", "")).await;
        (row.sabotage)(scene).await;
        self.becomes(scene, row.finding).await;
        assert!(
            !(row.promise)(scene, FAILS_FOR).await,
            "the promise holds despite the sabotage"
        );
        (row.repair)(scene).await;
        self.becomes(scene, ("ok", "")).await;
        assert!(
            (row.promise)(scene, PATIENCE).await,
            "the promise fails after the repair"
        );
        Verified
    }

    fn skip(self, lacking: &str) -> Verified {
        println!("SKIPPED: the sabotage of {} needs {lacking}", self.0);
        Verified
    }

    /// Waits until the line has such a finding, and is either wholly `ok` or not at all.
    async fn becomes(&self, scene: &impl Checked, (level, text): (&str, &str)) {
        let mut last = Vec::new();
        let is_found = within(PATIENCE, async || {
            last = scene.findings().await;
            let own = || last.iter().filter(|found| found["check"] == self.0);
            own().any(|found| found["level"] == level && found["message"].as_str().unwrap().contains(text))
                && own().all(|found| (found["level"] == "ok") == (level == "ok"))
        });
        assert!(
            is_found.await,
            "{} is not {level} with `{text}`: {last:#?}",
            self.0
        );
    }
}
