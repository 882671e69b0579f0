//! Two clusters with writes meet. One holds through restarts and outages, and an operator chooses under faults (I28).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{BOUND, SECOND, Site, YIELD_WITHIN};

pub(super) const FIRST: [usize; 3] = [0, 1, 2];
pub(super) const SECOND_CLUSTER: [usize; 3] = [3, 4, 5];
/// The number of commands that meet a fault.
const FAULTY_ATTEMPTS: usize = 2;

impl Site<'_> {
    /// Returns the cluster of [`FIRST`], which serves, and that of [`SECOND_CLUSTER`], which has recorded its hold.
    pub(super) fn meet_a_second_cluster(&mut self) -> Result<[Option<u128>; 2], String> {
        self.world.run_for(8 * SECOND)?;
        let clusters = [self.cluster_of(0), self.reinstall(true)?];
        self.start_all(FIRST, true);
        self.until("I28: the lower revision should stop", YIELD_WITHIN, |site| {
            FIRST.iter().all(|number| site.is_ready(*number))
                && SECOND_CLUSTER.iter().all(|number| site.is_held(*number))
        })?;
        self.world.run_for(3 * SECOND)?;
        self.has_lasting_hold = true;
        Ok(clusters)
    }

    pub(super) fn choose_under_faults(&mut self) -> Result<(), String> {
        let clusters = self.meet_a_second_cluster()?;
        self.check_hold_lasts(clusters[1])?;

        let side = self.world.random.index(2);
        let (kept, given_up) = (clusters[side], [SECOND_CLUSTER, FIRST][side]);
        self.choose(kept.expect("it has formed"), FAULTY_ATTEMPTS)?;
        self.until("liveness: the nodes follow the choice", BOUND, |site| {
            let is_settled = |number| site.is_ready(number) || site.has_more_than_the_successor(number);
            (0..6).all(is_settled) && (site.clusters().len() == 1 || site.successor_to_confirm().is_some())
        })?;
        if let Some(successor) = self.successor_to_confirm() {
            self.choose(successor, 0)?;
        }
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
        self.check_have_no_vote(given_up)?;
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

    pub(super) fn votes(&self, number: usize) -> bool {
        self.status(number)
            .is_some_and(|status| status.voters().any(|voter| voter.store_id == status.store_id))
    }

    pub(super) fn check_have_no_vote(&self, given_up: [usize; 3]) -> Result<(), String> {
        match given_up.into_iter().find(|number| self.votes(*number)) {
            Some(number) => Err(format!("I28: node {number} was given up, but votes")),
            None => Ok(()),
        }
    }

    /// Returns whether a node waits for an operator, because it may have writes that the successor lacks.
    pub(super) fn has_more_than_the_successor(&self, number: usize) -> bool {
        let unready = self.status(number).and_then(|status| status.unready);
        unready.is_some_and(|why| why.contains("may have writes that it lacks"))
    }

    /// Returns the cluster that serves beside such a node. That has missed the choice with entries that were not committed.
    fn successor_to_confirm(&self) -> Option<u128> {
        let is_needed = (0..6).any(|number| self.has_more_than_the_successor(number));
        self.cluster_of((0..6).find(|number| is_needed && self.is_ready(*number))?)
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
    fn choose(&mut self, mut keep: u128, faulty_attempts: usize) -> Result<(), String> {
        for attempt in 0..faulty_attempts + 5 {
            keep = self.successor_to_confirm().unwrap_or(keep);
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
            if attempt < faulty_attempts && self.disturb_choice(number)? {
                continue;
            }
            self.until("liveness: the command ends", 3 * BOUND, |_| {
                outcome.lock().is_some()
            })?;
            if attempt >= faulty_attempts && *outcome.lock() == Some(true) {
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
