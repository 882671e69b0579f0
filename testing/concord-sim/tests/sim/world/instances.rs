//! A scheduler that deploys, scales and loses the instances of an application. It types no cluster command.
//!
//! Each change begins and ends with three running instances that vote. Half of the changes meet faults of the network.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_raft::ReadConsistency;
use concord_raft::sim_disk::SimDisk;
use concord_raft::status::{MemberStatus, NodeStatus, Role};

use super::{Later, World, status_of};
use crate::network::address_of;
use crate::plan::Change;
use crate::workload::replica;

const VOTERS: usize = 3;
/// How long the cluster may take to have its voters again. Faults last for up to five seconds of it.
const BOUND: Duration = Duration::from_secs(20);
/// Longer than the leader waits for a silent voter, and shorter than `cluster.remove_dead_after`.
pub(super) const WHILE: Duration = Duration::from_secs(4);

impl World {
    /// Starts the first instances from the highest address down, so that each takes itself for the first founder.
    pub(super) fn start_instances(&mut self) {
        if self.plan.has_rival_founders() {
            return self.start_rivals();
        }
        let mut delay_ms = 0;
        for number in (0..self.plan.nodes).rev() {
            delay_ms += self.random.within(0..2 * self.plan.latency_ms_max);
            self.at(delay_ms, Later::Restart(number));
        }
        self.network.set_latency(1..self.plan.latency_ms_max, 0);
    }

    /// Starts the lower addresses while the last survey of the higher ones is delayed. That survey begins 200 ms after
    /// the promises, and has found only its own group in DNS.
    fn start_rivals(&mut self) {
        self.at(150, Later::Delay(1_500));
        self.at(400, Later::Calm);
        for (number, delay_ms) in (0..2 * VOTERS).rev().zip([0, 0, 20, 410, 410, 430]) {
            self.at(delay_ms, Later::Restart(number));
        }
    }

    /// Makes the changes of the plan.
    pub(crate) fn change_instances(&mut self) -> Result<(), String> {
        self.scale_down()?;
        for change in self.plan.changes.clone() {
            let (old, has_faults) = (self.running(), self.random.chance(50));
            let victim = *self.random.pick(&old);
            self.trace.note(format_args!(
                "{} ms: {change:?}, node {victim}, faults: {has_faults}",
                self.now_ms
            ));
            match change {
                Change::Deploy => self.exchange(&old[..1], has_faults)?,
                Change::Scale => self.exchange(&old, has_faults)?,
                Change::Pause => {
                    self.add_instance();
                    self.settle()?;
                    let all = self.running();
                    self.stop_in_order(&all, has_faults)?;
                    self.start_again(&all)?;
                }
                Change::LostMachine => {
                    self.seats[victim].retired = true;
                    self.crash(victim, true);
                    self.run_for(WHILE)?;
                    self.add_instance();
                    self.disturb(has_faults)?;
                }
                Change::LostDisk => {
                    self.crash(victim, true);
                    if !has_faults {
                        self.start_without_seeds(victim)?;
                    }
                    self.start_empty(victim);
                    self.disturb(has_faults)?;
                }
                Change::Absence => self.forget(victim)?,
                Change::EarlierStart => self.start_alone_first()?,
                Change::Copy => self.start_copy_of(victim)?,
            }
            self.scale_down()?;
            self.trace.mark("instances changed");
        }
        Ok(())
    }

    /// Stops all instances except the three newest.
    fn scale_down(&mut self) -> Result<(), String> {
        self.settle()?;
        let running = self.running();
        self.stop_in_order(&running[..running.len() - VOTERS], false)?;
        self.settle()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.seats.len())
            .filter(|number| self.seats[*number].runtime.is_some())
            .collect()
    }

    /// Returns a machine that has not run yet.
    pub(super) fn new_machine(&self) -> usize {
        let unused = self
            .seats
            .iter()
            .position(|seat| seat.incarnation == 0 && !seat.is_stray);
        unused.expect("the plan has enough machines")
    }

    pub(super) fn add_instance(&mut self) -> usize {
        let number = self.new_machine();
        self.start_empty(number);
        number
    }

    fn start_empty(&mut self, number: usize) {
        let applied = self
            .statuses()
            .iter()
            .map(|(_, status)| status.applied_index)
            .max();
        let seat = &mut self.seats[number];
        (seat.disk, seat.node_id) = (SimDisk::new(self.random.bits()), None);
        seat.empty_at = applied.unwrap_or(seat.empty_at);
        self.start(number);
    }

    /// Starts new instances, and stops as many old ones.
    fn exchange(&mut self, old: &[usize], has_faults: bool) -> Result<(), String> {
        let new: Vec<usize> = old.iter().map(|_| self.add_instance()).collect();
        if has_faults {
            self.cut_off(&new);
            self.run_for(WHILE + WHILE / 2)?;
            self.network.heal();
        }
        self.settle()?;
        self.stop_in_order(old, has_faults)?;
        if has_faults && old.len() > 1 {
            // Most voters may have stopped with their votes, so the cluster needs their directories.
            self.start_again(old)?;
        }
        Ok(())
    }

    /// Cuts a voter off until a standby has its vote, and the leader has forgotten it.
    fn forget(&mut self, victim: usize) -> Result<(), String> {
        self.add_instance();
        self.settle()?;
        self.cut_off(&[victim]);
        self.run_until("an absent member is forgotten", BOUND, |world| {
            world.statuses().iter().any(|(_, status)| {
                status.role == Role::Leader
                    && status
                        .members
                        .iter()
                        .all(|member| member.address != address_of(victim))
            })
        })?;
        self.network.heal();
        Ok(())
    }

    pub(super) fn cut_off(&self, side: &[usize]) {
        for other in (0..self.seats.len()).filter(|other| !side.contains(other)) {
            for number in side {
                self.network.block(*number, other, true);
                self.network.block(other, *number, true);
            }
        }
    }

    /// Injects two faults within the time that a change of the voters takes.
    fn disturb(&mut self, has_faults: bool) -> Result<(), String> {
        for _ in 0..2 * u8::from(has_faults) {
            let pause = self.random.millis(0..20 * self.plan.latency_ms_max);
            self.run_for(pause)?;
            let fault = *self.random.pick(&self.plan.faults);
            self.inject(fault);
        }
        Ok(())
    }

    /// Stops instances at about the same time. Each process ends when its shutdown returns.
    fn stop_in_order(&mut self, numbers: &[usize], has_faults: bool) -> Result<(), String> {
        let mut stopping = Vec::new();
        for (number, db) in self
            .nodes()
            .into_iter()
            .filter(|(number, _)| numbers.contains(number))
        {
            let (delay, is_done) = (
                self.random.millis(0..10 * self.plan.latency_ms_max),
                Arc::new(AtomicBool::new(false)),
            );
            stopping.push((number, Arc::clone(&is_done)));
            self.seats[number].retired = true;
            self.spawn_at(number, async move {
                tokio::time::sleep(delay).await;
                replica(&db).shutdown().await;
                is_done.store(true, Ordering::Relaxed);
            });
        }
        self.disturb(has_faults)?;
        self.run_until("instances stop", BOUND, |world| {
            for (number, _) in stopping.extract_if(.., |(_, is_done)| is_done.load(Ordering::Relaxed)) {
                world.crash(number, false);
            }
            stopping.is_empty()
        })
    }

    fn start_again(&mut self, numbers: &[usize]) -> Result<(), String> {
        for number in numbers {
            self.seats[*number].retired = false;
            self.start(*number);
            let pause = self.random.millis(0..500);
            self.run_for(pause)?;
        }
        Ok(())
    }

    /// Waits until all faults have ended, and all instances are ready and agree on three of them as voters.
    fn settle(&mut self) -> Result<(), String> {
        let mut since_ms = self.now_ms;
        self.run_until("running instances have all votes", BOUND, |world| {
            let statuses = world.statuses();
            let runs = |member: &MemberStatus| {
                statuses
                    .iter()
                    .any(|(_, status)| status.store_id == member.store_id)
            };
            let is_settled = |(_, status): &(usize, NodeStatus)| {
                let knows_all = status.members.iter().filter(|member| runs(member)).count() == statuses.len();
                let has_voters = status.voters().count() == VOTERS && status.voters().all(runs);
                status.is_ready() && status.voters_wanted.is_some() && knows_all && has_voters
            };
            if !world.later.is_empty()
                || statuses.len() < world.running().len()
                || !statuses.iter().all(is_settled)
            {
                since_ms = world.now_ms;
            }
            // Readiness outlasts the loss of a leader for a moment.
            world.now_ms - since_ms >= 300
        })
    }

    /// Checks what must hold during all changes.
    pub(super) fn look_at_instances(&self) -> Result<(), String> {
        if self.plan.changes.is_empty() {
            return Ok(());
        }
        let mut clusters = BTreeSet::new();
        for (number, db) in self.nodes() {
            let seat = &self.seats[number];
            let status = status_of(seat.runtime.as_ref(), &db);
            clusters.extend(status.cluster_id);
            if clusters.len() > 1 {
                return Err(format!(
                    "I14: the instances have two clusters; {}",
                    self.describe()
                ));
            }
            if status.role == Role::Leader && status.voters().count() < VOTERS {
                return Err(format!(
                    "voters: the cluster has lost a vote; {}",
                    self.describe()
                ));
            }
            let is_lost =
                |voter: &MemberStatus| voter.address == address_of(number) && voter.node_id != status.node_id;
            if status.is_ready() && status.voters().any(is_lost) {
                return Err(format!(
                    "readiness: node {number} is ready without the vote of its address"
                ));
            }
            let read = replica(&db).read_now(ReadConsistency::Eventual);
            if read.is_some_and(|read| read.applied < seat.empty_at) {
                return Err(format!(
                    "I16: node {number} answers reads before it has caught up"
                ));
            }
        }
        Ok(())
    }
}
