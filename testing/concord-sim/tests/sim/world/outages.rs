//! Bad days of an application whose instances all have the same settings: DNS that misleads, deploys that kill, and the
//! loss of the quorum.
//!
//! Some of them lose acknowledged writes by design, so the usual checks do not apply. Each instance writes new keys instead,
//! and each scenario says which of them must remain.

mod choice;
mod histories;
mod unfinished_choice;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_kv::Concord;
use concord_raft::StopReason;
use concord_raft::status::NodeStatus;
use parking_lot::Mutex;

use super::{World, status_of};
use crate::network::NameServer;
use crate::plan::Outage;
use crate::workload::replica;

/// How long the instances may take to be one ready cluster.
const BOUND: Duration = Duration::from_secs(25);
/// How long a cluster may still serve after it can reach one that outranks it.
const YIELD_WITHIN: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
const WRITE_EVERY: Duration = Duration::from_millis(250);

/// An acknowledged write.
#[derive(Clone, Debug)]
struct Written {
    key: String,
    cluster_id: Option<u128>,
    revision: Revision,
}

/// The instances of a scenario.
struct Site<'a> {
    world: &'a mut World,
    handles: BTreeMap<usize, Arc<Mutex<Option<Concord>>>>,
    written: Arc<Mutex<Vec<Written>>>,
    /// Whether a cluster has recorded its hold, which then outlasts the other cluster.
    has_lasting_hold: bool,
}

impl World {
    pub(crate) fn run_outage(&mut self, outage: Outage) -> Result<(), String> {
        self.network.set_latency(1..self.plan.latency_ms_max, 0);
        if let Outage::Diskless(day) = outage {
            return self
                .run_without_disks(day)
                .inspect(|()| self.trace.mark(outage.name()));
        }
        let mut site = Site {
            world: self,
            handles: BTreeMap::new(),
            written: Arc::default(),
            has_lasting_hold: false,
        };
        site.start_all(0..3, true);
        site.settle("the first cluster")?;
        site.world.run_for(SECOND)?;
        let outcome = match outage {
            Outage::KillingDeploy => site.deploy_by_killing(),
            Outage::PausedSuccessors => site.stop_beside_paused_successors(),
            Outage::CachedAnswers => site.form_second_cluster(),
            Outage::CutAnswer => site.grow_behind_cut_answer(),
            Outage::AbsentSurvivor => site.replace_all_but_a_stopped_survivor(),
            Outage::RecoveryInPartition => site.recover_in_partition(),
            Outage::LeftoverMember => site.start_a_leftover_member(),
            Outage::EmptyCluster => site.meet_an_empty_cluster(),
            Outage::TwoRecoveries => site.recover_twice(),
            Outage::AbandonedRecovery => site.abandon_a_recovery(),
            Outage::Choice => site.choose_under_faults(),
            Outage::UnfinishedChoice => site.keep_the_survivor_away(),
            Outage::RepeatedChoice => site.repeat_without_the_survivor(),
            Outage::ChoiceOfMinority => site.choose_a_minority(),
            Outage::Diskless(_) => unreachable!("it has its own instances"),
        };
        outcome.inspect(|()| site.world.trace.mark(outage.name()))
    }
}

impl Site<'_> {
    fn start_all(&mut self, numbers: impl IntoIterator<Item = usize>, writes: bool) {
        for number in numbers {
            let (written, began) = (Arc::clone(&self.written), self.world.now_ms);
            let work = async move |db: Concord| {
                for count in (0..).take_while(|_| writes) {
                    let (key, before) = (format!("{number}-{began}-{count}"), replica(&db).cluster_id());
                    if let Ok(answer) = db.put(key.as_str(), "v").await {
                        // A write that has waited for a cluster belongs to the later one.
                        let (cluster_id, revision) = (before.or(replica(&db).cluster_id()), answer.revision);
                        written.lock().push(Written {
                            key,
                            cluster_id,
                            revision,
                        });
                    }
                    tokio::time::sleep(WRITE_EVERY).await;
                }
            };
            let handle = self.world.start_stray(number, super::strays::seeds(), work);
            self.handles.insert(number, handle);
        }
    }

    fn kill(&mut self, number: usize) {
        self.handles.remove(&number);
        self.world.crash(number, true);
    }

    fn handle(&self, number: usize) -> Option<Concord> {
        self.handles.get(&number)?.lock().clone()
    }

    fn status(&self, number: usize) -> Option<NodeStatus> {
        Some(status_of(
            self.world.seats[number].runtime.as_ref(),
            &self.handle(number)?,
        ))
    }

    fn is_ready(&self, number: usize) -> bool {
        self.status(number).is_some_and(|status| status.is_ready())
    }

    fn clusters(&self) -> BTreeSet<u128> {
        self.handles
            .keys()
            .filter_map(|number| self.status(*number)?.cluster_id)
            .collect()
    }

    fn until(&mut self, what: &str, bound: Duration, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        for step in 0..bound.as_millis() / 10 {
            if step % 10 == 0 {
                self.check_rules()?;
                self.check_rank()?;
            }
            if is_done(self) {
                return Ok(());
            }
            self.world.run_for(Duration::from_millis(10))?;
        }
        let brief = |number: &usize| {
            let status = self.status(*number);
            format!(
                "node {number}: {:x?}",
                status.map(|status| (status.cluster_id, status.role, status.unready))
            )
        };
        let all: Vec<String> = self.handles.keys().map(brief).collect();
        Err(format!(
            "{what}, but not within {bound:?}\n    {}",
            all.join("\n    ")
        ))
    }

    /// I32: no node has stopped at a rule of its life cycle.
    fn check_rules(&self) -> Result<(), String> {
        let mut stops = self
            .handles
            .keys()
            .filter_map(|number| self.status(*number)?.stopped);
        match stops.find(|stop| matches!(stop, StopReason::Defect { .. })) {
            Some(defect) => Err(format!("I32: {defect}")),
            None => Ok(()),
        }
    }

    /// Waits until all instances are ready in one cluster, whose voters all run.
    fn settle(&mut self, what: &str) -> Result<(), String> {
        self.until(&format!("liveness: {what}"), BOUND, |site| {
            let statuses: Vec<_> = site
                .handles
                .keys()
                .filter_map(|number| site.status(*number))
                .collect();
            let runs = |store_id| statuses.iter().any(|status| status.store_id == store_id);
            let is_settled = |status: &NodeStatus| {
                status.is_ready()
                    && status.voters_wanted.is_some()
                    && status.voters().all(|voter| runs(voter.store_id))
            };
            statuses.len() == site.handles.len()
                && statuses.iter().all(is_settled)
                && site.clusters().len() == 1
        })
    }

    fn has_key(&self, number: usize, key: &str) -> bool {
        self.handle(number)
            .is_some_and(|db| replica(&db).published().view.contains_key(key.as_bytes()))
    }

    /// I5: waits until an instance has these writes.
    fn check_has(&mut self, number: usize, writes: &[Written]) -> Result<(), String> {
        let what = format!(
            "I5: node {number} should have {} acknowledged writes",
            writes.len()
        );
        self.until(&what, 2 * SECOND, |site| {
            writes.iter().all(|write| site.has_key(number, &write.key))
        })
    }

    fn writes_of(&self, cluster_id: Option<u128>) -> Vec<Written> {
        let mut all = self.written.lock().clone();
        all.retain(|write| write.cluster_id == cluster_id);
        all
    }

    /// Waits for the instances, and checks that they are still the cluster with these writes.
    fn check_kept(&mut self, cluster_id: Option<u128>, what: &str) -> Result<(), String> {
        self.settle(what)?;
        let count = self.writes_of(cluster_id).len();
        self.until(&format!("liveness: a write {what}"), BOUND, |site| {
            site.writes_of(cluster_id).len() > count
        })?;
        let (any, writes) = (
            *self.handles.keys().next().expect("an instance"),
            self.writes_of(cluster_id),
        );
        self.check_has(any, &writes)
    }

    fn cluster_of(&self, number: usize) -> Option<u128> {
        self.status(number)?.cluster_id
    }

    fn set_names(&self, numbers: impl IntoIterator<Item = usize>, server: &NameServer) {
        for number in numbers {
            self.world.network.set_name_server(number, server.clone());
        }
    }

    /// Each old machine is switched off as soon as a new instance is ready. Meanwhile DNS fails for the running instances.
    fn deploy_by_killing(&mut self) -> Result<(), String> {
        let first = self.cluster_of(0);
        for (old, new) in (0..4).zip(3..) {
            self.start_all([new], true);
            self.until("liveness: a new instance is ready", BOUND, |site| {
                site.is_ready(new)
            })?;
            if self.world.random.chance(50) {
                self.set_names([new], &NameServer::Silent);
            }
            let pause = self.world.random.millis(0..500);
            self.world.run_for(pause)?;
            self.kill(old);
            // A process that is killed on a running machine is replaced at once.
            if old < 2 || self.world.random.chance(50) {
                self.world.network.switch_off(old);
            }
        }
        self.check_kept(first, "after a deploy that kills")
    }

    /// All voters stop gracefully while their successors do not answer for a moment.
    fn stop_beside_paused_successors(&mut self) -> Result<(), String> {
        let first = self.cluster_of(0);
        self.start_all(3..6, true);
        self.settle("six instances")?;
        let (now, pause_ms) = (self.world.now_ms, self.world.random.within(1_500..2_200));
        let stopped = Arc::new(Mutex::new(Vec::new()));
        for number in 0..3 {
            let seat = &mut self.world.seats[number + 3];
            (seat.paused_since, seat.paused_until) = (now, Some(now + pause_ms));
            let (db, stopped) = (self.handle(number).expect("it is ready"), Arc::clone(&stopped));
            self.world.spawn_at(number, async move {
                drop(db.shutdown().await);
                stopped.lock().push(number);
            });
        }
        while self.handles.len() > 3 {
            self.until("liveness: a voter stops", BOUND, |_| !stopped.lock().is_empty())?;
            let number = stopped.lock().pop().expect("one has stopped");
            self.kill(number);
        }
        self.check_kept(first, "after all voters have stopped")
    }

    /// New instances get an answer without the members, and the members keep one without the new instances. Then one of all
    /// instances gets the whole answer.
    fn form_second_cluster(&mut self) -> Result<(), String> {
        let (first, writes) = (self.cluster_of(0), self.world.random.chance(50));
        // The second cluster has more writers, and must not catch up.
        self.world.run_for(5 * SECOND)?;
        self.set_names(0..3, &NameServer::Cached((0..3).collect()));
        self.set_names(3..7, &NameServer::Cached((3..7).collect()));
        self.start_all(3..7, writes);
        self.until("liveness: a second cluster", BOUND, |site| {
            (3..7).all(|number| site.is_ready(number))
        })?;
        self.world.run_for(SECOND)?;
        let (second, informed) = (self.cluster_of(3), self.world.random.index(7));
        self.set_names([informed], &NameServer::Whole);
        self.until(
            "I14: the cluster with less data should stop",
            YIELD_WITHIN,
            |site| (3..7).all(|number| !site.is_ready(number) || site.cluster_of(number) == first),
        )?;
        if writes {
            self.world.run_for(3 * SECOND)?;
            let kept = self.writes_of(second);
            if !(3..7).any(|number| kept.iter().all(|write| self.has_key(number, &write.key))) {
                return Err("I5: the second cluster has given up its writes".to_owned());
            }
            (3..7).for_each(|number| self.kill(number));
        }
        self.check_kept(first, "in the first cluster")
    }

    /// Eight new instances get the same answer of eight addresses, none of which is a member's.
    fn grow_behind_cut_answer(&mut self) -> Result<(), String> {
        let first = self.cluster_of(0);
        self.set_names(0..3, &NameServer::Cached((0..3).collect()));
        self.set_names(3..11, &NameServer::Cached((3..11).collect()));
        self.start_all(3..11, false);
        self.run_with_clusters(1, 3 * SECOND)?;
        // Only the members learn of the new instances, and call them.
        self.set_names(0..3, &NameServer::Whole);
        self.check_kept(first, "after a cut answer")
    }

    /// I14: runs, and checks that no further cluster forms.
    fn run_with_clusters(&mut self, count: usize, length: Duration) -> Result<(), String> {
        self.world.run_for(length)?;
        match self.clusters().len() > count {
            true => Err(format!(
                "I14: new instances have formed a cluster: {:x?}",
                self.clusters()
            )),
            false => Ok(()),
        }
    }

    /// Two voters are lost. The third one stops while enough new instances run to form a cluster, and they restart.
    fn replace_all_but_a_stopped_survivor(&mut self) -> Result<(), String> {
        self.kill(0);
        self.kill(1);
        let kept = self.applied_by(&[2]);
        self.start_all(4..6, true);
        self.world.run_for(SECOND)?;
        for number in [2, 4, 5] {
            self.kill(number);
        }
        self.set_names([4], &NameServer::Silent);
        self.start_all(3..6, true);
        self.run_with_clusters(0, SECOND)?;
        self.set_names([4], &NameServer::Whole);
        self.kill(4);
        self.start_all([4], true);
        self.run_with_clusters(0, 3 * SECOND)?;
        self.start_all([2], true);
        self.world.run_for(2 * SECOND)?;
        let asked = 2 + self.world.random.index(4);
        if self.recover(&[asked])? != 1 {
            return Err("liveness: the recovery was refused".to_owned());
        }
        self.settle("after the recovery")?;
        self.check_has(3, &kept)
    }

    /// Returns the acknowledged writes that any of these instances has applied.
    fn applied_by(&self, numbers: &[usize]) -> Vec<Written> {
        let mut all = self.written.lock().clone();
        all.retain(|write| numbers.iter().any(|number| self.has_key(*number, &write.key)));
        all
    }

    /// Begins a recovery on each of these instances at about the same time. Returns how many have succeeded.
    fn recover(&mut self, numbers: &[usize]) -> Result<usize, String> {
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        for number in numbers {
            let (db, outcomes) = (
                self.handle(*number).expect("it has started"),
                Arc::clone(&outcomes),
            );
            let (delay, trace) = (self.world.random.millis(0..20), self.world.trace.clone());
            self.world.spawn_at(*number, async move {
                tokio::time::sleep(delay).await;
                let outcome = db.recover_cluster().confirm().await;
                trace.note(format_args!("recovery: {outcome:?}"));
                outcomes.lock().push(outcome.is_ok());
            });
        }
        self.until("liveness: a recovery ends", BOUND, |_| {
            outcomes.lock().len() == numbers.len()
        })?;
        Ok(outcomes.lock().iter().filter(|is_done| **is_done).count())
    }

    /// A voter and two standbys are cut off, and recover while the other voters still serve. One standby is behind.
    fn recover_in_partition(&mut self) -> Result<(), String> {
        self.start_all(3..5, true);
        self.settle("five instances")?;
        if self.recover(&[3])? > 0 {
            return Err("I14: a cluster with a quorum was recovered".to_owned());
        }
        let first = self.cluster_of(0);
        let mut side = [2, 3, 4];
        side.sort_by_key(|number| self.status(*number).map(|status| status.node_id));
        let behind = *side
            .iter()
            .find(|number| **number != 2)
            .expect("two are standbys");
        self.world.cut_off(&[behind]);
        self.world.run_for(SECOND)?;
        // It hears the others of its side only after they have lost their leader.
        self.world.cut_off(&side);
        self.world.run_for(3 * SECOND)?;
        self.world.network.heal();
        self.world.cut_off(&side);
        let kept = self.applied_by(&side);
        if self.recover(&[behind, 2])? != 1 {
            return Err("I14: of two recoveries at once, not exactly one has taken effect".to_owned());
        }
        self.until("liveness: the others follow", BOUND, |site| {
            side.iter()
                .all(|number| site.is_ready(*number) && site.cluster_of(*number) == site.cluster_of(2))
        })?;
        self.check_has(behind, &kept)?;
        self.let_old_voters_return(first)
    }

    fn let_old_voters_return(&mut self, first: Option<u128>) -> Result<(), String> {
        let (recovered, restarts) = (self.cluster_of(2), self.world.random.chance(50));
        if restarts {
            (0..2).for_each(|number| self.kill(number));
        }
        self.world.network.heal();
        if restarts {
            self.start_all(0..2, true);
            self.world.run_for(SECOND)?;
        }
        self.until("I14: the old voters should stop serving", YIELD_WITHIN, |site| {
            (0..2).all(|number| {
                site.status(number)
                    .is_none_or(|status| status.yields_to_other_cluster || status.cluster_id != first)
            })
        })?;
        let (before, settled) = (self.writes_of(first).len(), self.world.run_for(4 * SECOND));
        let old = self.writes_of(first);
        if old.len() > before + 2 {
            return Err("I14: the old voters still accept writes".to_owned());
        }
        if (0..2).any(|number| self.cluster_of(number) != first) {
            return Err("I5: an old voter has given up writes that the recovered cluster lacks".to_owned());
        }
        (0..2).for_each(|number| self.kill(number));
        settled.and(self.check_kept(recovered, "in the recovered cluster"))?;
        let (latest, earliest) = (
            old.iter().map(|write| write.revision).max(),
            self.writes_of(recovered).iter().map(|write| write.revision).min(),
        );
        match earliest > latest {
            true => Ok(()),
            false => Err(format!(
                "I26: the recovered cluster has issued {earliest:?} after {latest:?}"
            )),
        }
    }
}
