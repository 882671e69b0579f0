//! A choice that some nodes of the chosen cluster miss for long, while clients write. No acknowledged write of that cluster
//! may be lost (I5, I28).

use std::sync::Arc;
use std::time::Duration;

use concord_kv::cluster::ClusterChoice;
use parking_lot::Mutex;

use super::choice::{FIRST, SECOND_CLUSTER};
use super::{BOUND, SECOND, Site};

/// Much longer than any timer of the life cycle.
const AWAY: Duration = Duration::from_mins(2);

impl Site<'_> {
    /// The survivor writes the successor, and hangs or is killed. It returns by itself.
    pub(super) fn keep_the_survivor_away(&mut self) -> Result<(), String> {
        let (kept, survivor) = self.choose_until_the_survivor_has_written()?;
        let hangs = self.world.random.chance(50);
        if hangs {
            let (now, seat) = (self.world.now_ms, &mut self.world.seats[survivor]);
            let length_ms = u64::try_from(AWAY.as_millis()).expect("it is short");
            (seat.paused_since, seat.paused_until) = (now, Some(now + length_ms));
        } else {
            self.kill(survivor);
        }
        self.world.run_for(AWAY / 2)?;
        self.restart_some_but(survivor);
        self.world.run_for(AWAY / 2)?;
        if !hangs {
            self.start_all([survivor], true);
        }
        self.settle("after the return of the survivor")?;
        self.check_choice(kept)
    }

    /// The survivor writes the successor, and is killed. It returns when the operator has repeated the command.
    pub(super) fn repeat_without_the_survivor(&mut self) -> Result<(), String> {
        let (kept, survivor) = self.choose_until_the_survivor_has_written()?;
        self.kill(survivor);
        self.restart_some_but(survivor);
        self.world.run_for(5 * SECOND)?;
        let other = (survivor + 1) % FIRST.len();
        self.run_choice(other, Some((kept, None)))?;
        self.settle("after the repeated command")?;
        let chosen = self.cluster_of(other);
        self.world.run_for(5 * SECOND)?;
        self.start_all([survivor], true);
        self.check_kept(chosen, "after the return of the first survivor")?;
        self.check_choice(kept)
    }

    /// The operator chooses while the voters with the latest writes are down. They return, and keep those writes.
    pub(super) fn choose_a_minority(&mut self) -> Result<(), String> {
        let kept = self.meet_a_second_cluster()?[0].expect("it has formed");
        self.world.cut_off(&[2]);
        self.world.run_for(4 * SECOND)?;
        self.kill(0);
        self.kill(1);
        self.world.network.heal();
        self.world.run_for(3 * SECOND)?;
        self.run_choice(2, Some((kept, None)))?;
        self.settle("after the choice")?;
        self.start_all(0..2, true);
        self.until("I28: the voters with longer logs should hold", BOUND, |site| {
            (0..2).all(|number| site.has_more_than_the_successor(number))
        })?;
        // A plan holds only while no client writes to the cluster that it gives up.
        (2..6).for_each(|number| self.kill(number));
        self.start_all(2..6, false);
        self.until("liveness: the successor serves again", BOUND, |site| {
            (2..6).all(|number| site.is_ready(number))
        })?;
        if self.run_choice(0, Some((kept, None))).is_ok() {
            return Err("I28: a repeated command has given writes up".to_owned());
        }
        let shown = self.run_choice(0, None)?.clusters;
        let former = shown
            .into_iter()
            .find(|cluster| cluster.cluster_id == format!("{kept:032x}"));
        self.run_choice(0, Some((kept, former.map(|former| former.plan))))?;
        self.settle("after the second choice")?;
        let writes = self.writes_of(Some(kept));
        self.check_has(2, &writes)
    }

    /// Chooses the cluster that serves. Returns its id, and the node that has just written its successor.
    fn choose_until_the_survivor_has_written(&mut self) -> Result<(u128, usize), String> {
        let kept = self.meet_a_second_cluster()?[0].expect("it has formed");
        let number = self.world.random.index(6);
        let db = self.handle(number).expect("it has started");
        self.world.spawn_at(number, async move {
            drop(db.choose_cluster().keep(format!("{kept:032x}")).await);
        });
        for _ in 0..BOUND.as_millis() {
            self.world.tick()?;
            let has_written = |number: &usize| {
                let paths = self.world.seats[*number].disk.paths();
                paths
                    .iter()
                    .any(|path| path.to_string_lossy().contains("/before-"))
            };
            if let Some(survivor) = FIRST.into_iter().find(has_written) {
                return Ok((kept, survivor));
            }
        }
        Err("liveness: no node writes the successor".to_owned())
    }

    fn restart_some_but(&mut self, survivor: usize) {
        for number in (0..6).filter(|number| *number != survivor) {
            if self.world.random.chance(50) {
                self.kill(number);
                self.start_all([number], true);
            }
        }
    }

    /// Compares the clusters through a node, or keeps one, with or without a plan.
    fn run_choice(
        &mut self,
        number: usize,
        keep: Option<(u128, Option<String>)>,
    ) -> Result<ClusterChoice, String> {
        let (db, outcome) = (
            self.handle(number).expect("it has started"),
            Arc::new(Mutex::new(None)),
        );
        let answer = Arc::clone(&outcome);
        self.world.spawn_at(number, async move {
            let mut choice = db.choose_cluster();
            if let Some((cluster_id, plan)) = keep {
                choice = choice.keep(format!("{cluster_id:032x}"));
                if let Some(plan) = plan {
                    choice = choice.plan(plan);
                }
            }
            let chosen = choice.await;
            *answer.lock() = Some(chosen.map_err(|error| format!("liveness: the choice fails: {error}")));
        });
        self.until("liveness: the command ends", 3 * BOUND, |_| {
            outcome.lock().is_some()
        })?;
        let answer = outcome.lock().take();
        answer.expect("it has ended")
    }

    /// Checks that the successor has all writes of the chosen cluster, and its voters alone.
    fn check_choice(&mut self, kept: u128) -> Result<(), String> {
        let writes = self.writes_of(Some(kept));
        self.check_has(SECOND_CLUSTER[0], &writes)?;
        self.until("liveness: the nodes of the chosen cluster vote", BOUND, |site| {
            FIRST.into_iter().all(|number| site.votes(number))
        })?;
        self.check_have_no_vote(SECOND_CLUSTER)
    }
}
