//! Two clusters with writes meet. One holds through restarts and outages, and an operator chooses under faults (I28).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{BOUND, SECOND, Site, YIELD_WITHIN};

const FIRST: [usize; 3] = [0, 1, 2];
const SECOND_CLUSTER: [usize; 3] = [3, 4, 5];
/// The number of commands that meet a fault.
const FAULTY_ATTEMPTS: usize = 2;

impl Site<'_> {
    pub(super) fn choose_under_faults(&mut self) -> Result<(), String> {
        self.world.run_for(8 * SECOND)?;
        let clusters = [self.cluster_of(0), self.reinstall(true)?];
        self.start_all(FIRST, true);
        self.until("I28: the lower revision should stop", YIELD_WITHIN, |site| {
            FIRST.iter().all(|number| site.is_ready(*number))
                && SECOND_CLUSTER.iter().all(|number| site.is_held(*number))
        })?;
        self.world.run_for(3 * SECOND)?;
        self.has_lasting_hold = true;
        self.check_hold_lasts(clusters[1])?;

        let side = self.world.random.index(2);
        let (kept, given_up) = (clusters[side], [SECOND_CLUSTER, FIRST][side]);
        self.choose(kept.expect("it has formed"))?;
        self.settle("after the choice")?;
        let chosen = self.cluster_of(0);
        self.check_kept(chosen, "in the chosen cluster")?;
        let writes = self.writes_of(kept);
        self.check_has(given_up[0], &writes)?;
        let former = clusters.map(|cluster| self.writes_of(cluster)).concat();
        let latest = former.iter().map(|write| write.revision).max();
        let earliest = self.writes_of(chosen).iter().map(|write| write.revision).min();
        if earliest <= latest {
            return Err(format!(
                "I26: the chosen cluster has issued {earliest:?} after {latest:?}"
            ));
        }
        let keeps_files = |number: &usize| {
            let status = self.status(*number);
            status.is_some_and(|status| {
                status
                    .warnings
                    .iter()
                    .any(|warning| warning.contains("given-up-"))
            })
        };
        // A node that is killed between two renames keeps its files in `damaged`.
        match given_up.iter().any(keeps_files) {
            true => Ok(()),
            false => Err("I28: the other cluster has not kept its files".to_owned()),
        }
    }

    fn is_held(&self, number: usize) -> bool {
        self.status(number)
            .is_some_and(|status| status.yields_to_other_cluster)
    }

    /// Restarts the cluster that has stopped, while the other one is down.
    fn check_hold_lasts(&mut self, stopped: Option<u128>) -> Result<(), String> {
        let count = self.writes_of(stopped).len();
        (0..6).for_each(|number| self.kill(number));
        self.start_all(SECOND_CLUSTER, true);
        self.world.run_for(5 * SECOND)?;
        if self.writes_of(stopped).len() > count || SECOND_CLUSTER.iter().any(|number| self.is_ready(*number))
        {
            return Err("I28: a restart has ended a hold".to_owned());
        }
        self.start_all(FIRST, true);
        self.until("liveness: the other cluster serves again", BOUND, |site| {
            let has_found = |number: &usize| {
                site.status(*number)
                    .is_some_and(|status| status.clusters.len() == 2)
            };
            FIRST.iter().all(|number| site.is_ready(*number))
                && FIRST.iter().chain(&SECOND_CLUSTER).all(has_found)
        })?;
        self.world.run_for(SECOND)
    }

    /// Runs the command through any node until it succeeds. The first attempts meet a kill or a partition.
    fn choose(&mut self, keep: u128) -> Result<(), String> {
        for attempt in 0..FAULTY_ATTEMPTS + 5 {
            let (number, outcome) = (self.world.random.index(6), Arc::new(Mutex::new(None)));
            self.until("liveness: a node starts", BOUND, |site| {
                site.handle(number).is_some()
            })?;
            let (db, answer, trace) = (
                self.handle(number),
                Arc::clone(&outcome),
                self.world.trace.clone(),
            );
            self.world.spawn_at(number, async move {
                let chosen = db
                    .expect("it has started")
                    .choose_cluster()
                    .keep(format!("{keep:032x}"))
                    .await;
                trace.note(format_args!("choice: {chosen:?}"));
                *answer.lock() = Some(chosen.is_ok());
            });
            if attempt < FAULTY_ATTEMPTS && self.disturb_choice(number)? {
                continue;
            }
            self.until("liveness: the command ends", 3 * BOUND, |_| {
                outcome.lock().is_some()
            })?;
            if attempt >= FAULTY_ATTEMPTS && *outcome.lock() == Some(true) {
                return Ok(());
            }
            self.world.run_for(SECOND)?;
        }
        Err("liveness: the repeated command does not finish the choice".to_owned())
    }

    /// Kills a node or cuts one off, at some step of the command. Returns whether that has ended the command.
    fn disturb_choice(&mut self, runs_command: usize) -> Result<bool, String> {
        let pause = self.world.random.millis(0..25 * self.world.plan.latency_ms_max);
        self.world.run_for(pause)?;
        let victim = match self.world.random.chance(40) {
            true => runs_command,
            false => self.world.random.index(6),
        };
        let kills = self.world.random.chance(60);
        match kills {
            true => self.kill(victim),
            false => self.world.cut_off(&[victim]),
        }
        let length = self.world.random.millis(0..3_000);
        self.world.run_for(length)?;
        self.world.network.heal();
        if kills {
            self.start_all([victim], true);
        }
        self.world.run_for(Duration::from_millis(500))?;
        Ok(kills && victim == runs_command)
    }
}
