//! Injects faults into the world.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_checks::interfaces::CUT_OFF_BOUND_MS;
use concord_raft::status::{NodeStatus, Role};

use super::{Later, World};
use crate::plan::Fault;

impl World {
    /// Injects faults for the time in the plan.
    pub(crate) fn inject_faults(&mut self) -> Result<(), String> {
        let end = self.now_ms + u64::try_from(self.plan.unsafe_for.as_millis()).expect("seconds");
        self.network.set_latency(1..self.plan.latency_ms_max, 0);
        self.upgrade_soon(end - self.now_ms);
        while self.now_ms < end {
            let pause = self.random.within(20..self.plan.fault_every_ms);
            self.run_for(Duration::from_millis(pause))?;
            let fault = *self.random.pick(&self.plan.faults);
            self.inject(fault);
        }
        Ok(())
    }

    /// Cuts one node off for longer than it may keep its clients waiting.
    pub(crate) fn cut_one_off(&mut self) -> Result<(), String> {
        let (victim, began_ms) = (self.random.index(self.seats.len()), self.now_ms);
        self.cut_off(&[victim]);
        self.run_for(Duration::from_millis(CUT_OFF_BOUND_MS + 2_500))?;
        let cut = (victim, began_ms..self.now_ms);
        self.clients.experience.lock().cuts.push(cut);
        self.network.heal();
        Ok(())
    }

    /// Stops a node as SIGTERM does, and starts it again.
    pub(crate) fn restart_gracefully(&mut self, number: usize, bound: Duration) -> Result<(), String> {
        let Some(db) = self.servers.node(number) else {
            return Ok(());
        };
        let has_stopped = Arc::new(AtomicBool::new(false));
        let signal = Arc::clone(&has_stopped);
        self.seats[number].retired = true;
        self.spawn_at(number, async move {
            db.shutdown().await.expect("the disk works");
            signal.store(true, Ordering::Relaxed);
        });
        self.run_until("a node stops", bound, |_| has_stopped.load(Ordering::Relaxed))?;
        self.trace.mark("node stopped gracefully");
        self.crash(number, false);
        self.run_for(Duration::from_millis(200))?;
        self.seats[number].retired = false;
        self.start(number);
        Ok(())
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        let victim = self.random.index(self.seats.len());
        let is_up = self.seats[victim].runtime.is_some();
        let happened = match fault {
            Fault::Kill | Fault::PowerCut if is_up => {
                self.crash(victim, fault == Fault::PowerCut);
                let delay = self.random.within(50..3_000);
                self.at(delay, Later::Restart(victim));
                true
            }
            Fault::PowerCutOfAll => {
                self.cut_power();
                true
            }
            Fault::DiskStop if is_up && !self.seats[victim].disk_stopped => {
                self.seats[victim].disk_stopped = true;
                let changes = self.random.within(0..20);
                self.seats[victim].disk.stop_after(changes);
                let delay = self.random.within(100..1_500);
                self.at(delay, Later::CrashStopped(victim));
                true
            }
            Fault::Pause if is_up && self.seats[victim].paused_until.is_none() => {
                let length = self.random.within(10..5_000);
                self.seats[victim].paused_since = self.now_ms;
                self.seats[victim].paused_until = Some(self.now_ms + length);
                self.trace.note(format_args!(
                    "{} ms: node {victim} pauses for {length} ms",
                    self.now_ms
                ));
                true
            }
            Fault::Kill | Fault::PowerCut | Fault::DiskStop | Fault::Pause => false,
            Fault::Partition | Fault::OneWay | Fault::IsolateLeader => self.cut(fault, victim),
            Fault::LateAnswers => self.hold_answers(),
            Fault::OlderCopy => self.copy_directory(),
            Fault::BytesRot => self.rot(victim),
            Fault::Resets => {
                self.network.reset_some(50);
                true
            }
            Fault::Turbulence => {
                self.network.set_latency(1..80, 100);
                let length = self.random.within(100..2_000);
                self.at(length, Later::Calm);
                true
            }
            Fault::ClockJump => {
                let by = i64::try_from(self.random.within(0..7_200_000)).expect("small") - 3_600_000;
                self.seats[victim].clock.jump(by * self.plan.clock_jump_hours);
                true
            }
            Fault::Transfer | Fault::Snapshot => self.administer(fault, victim),
            Fault::Join => self.join(),
            Fault::Remove => self.remove(victim),
        };
        if happened {
            self.trace.mark(fault.name());
            self.trace.note(format_args!(
                "{} ms: {} (node {victim})",
                self.now_ms,
                fault.name()
            ));
        }
    }

    /// All nodes lose power, and start again one after the other.
    pub(super) fn cut_power(&mut self) {
        for number in 0..self.seats.len() {
            if self.seats[number].incarnation == 0 {
                continue;
            }
            self.crash(number, true);
            let delay = self.random.within(50..1_000);
            self.at(delay, Later::Restart(number));
        }
    }

    fn cut(&mut self, fault: Fault, victim: usize) -> bool {
        let seats = self.seats.len();
        if seats < 2 {
            return false;
        }
        let side: BTreeSet<usize> = if fault == Fault::IsolateLeader {
            let Some((leader, _)) = self
                .statuses()
                .into_iter()
                .find(|(_, status)| status.role == Role::Leader)
            else {
                return false;
            };
            BTreeSet::from([leader])
        } else if fault == Fault::OneWay {
            BTreeSet::from([victim])
        } else {
            (0..seats).filter(|_| self.random.chance(50)).collect()
        };
        let both_ways = fault != Fault::OneWay;
        let outwards = self.random.chance(50);
        let mut links = Vec::new();
        for from in 0..seats {
            for to in 0..seats {
                let crosses = side.contains(&from) != side.contains(&to);
                if crosses && (both_ways || side.contains(&from) == outwards) {
                    self.network.block(from, to, true);
                    links.push((from, to));
                }
            }
        }
        let happened = !links.is_empty();
        let length = self.random.within(200..5_000);
        self.at(length, Later::Unblock(links));
        happened
    }

    /// First holds the answers to the leader, then also its messages, until another node leads and has acknowledged writes.
    /// Then the answers arrive before all other messages, one follower after the other.
    fn hold_answers(&mut self) -> bool {
        let statuses = self.statuses();
        let leader = statuses.iter().find(|(_, status)| status.role == Role::Leader);
        let Some((leader, _)) = leader.filter(|_| self.seats.len() > 2 && !self.network.is_holding()) else {
            return false;
        };
        let leader = *leader;
        for other in (0..self.seats.len()).filter(|other| *other != leader) {
            self.network.hold(other, leader, true);
            let held_from = self.random.within(5..60);
            self.at(held_from, Later::Hold(leader, other));
        }
        self.at(100, Later::ReleaseBehindSuccessor(leader, self.now_ms + 8_000));
        true
    }

    pub(super) fn release_behind_successor(&mut self, leader: usize, until_ms: u64) {
        let leads = |(number, status): &(usize, NodeStatus)| *number != leader && status.role == Role::Leader;
        if !self.statuses().iter().any(leads) && self.now_ms < until_ms {
            self.at(20, Later::ReleaseBehindSuccessor(leader, until_ms));
            return;
        }
        let back = self.random.within(50..400);
        for other in (0..self.seats.len()).filter(|other| *other != leader) {
            let answers_back = back + self.random.within(0..10);
            self.at(answers_back, Later::Release(other, leader));
            let sends_from = back + self.random.within(20..80);
            self.at(sends_from, Later::Release(leader, other));
        }
    }

    /// Performs an administrative action on a node.
    fn administer(&mut self, fault: Fault, victim: usize) -> bool {
        let Some((number, node)) = self.nodes().into_iter().find(|(number, _)| *number == victim) else {
            return false;
        };
        self.spawn_at(number, async move {
            // The action may fail because of other faults. No check depends on it.
            if fault == Fault::Transfer {
                let _ = node.transfer_leadership(None).await;
            } else {
                let _ = node.snapshot().await;
            }
        });
        true
    }

    /// Copies the data directory of a follower, and restarts the follower with this copy later. This happens once in a run,
    /// because two older copies can be a majority.
    fn copy_directory(&mut self) -> bool {
        if !self.is_raised() || self.seats.iter().any(|seat| seat.has_older_copy) {
            return false;
        }
        let statuses = self.statuses().into_iter();
        let followers: Vec<_> = statuses
            .filter(|(_, status)| status.role == Role::Follower && status.leader.is_some())
            .map(|(number, _)| number)
            .collect();
        if followers.is_empty() {
            return false;
        }
        let victim = *self.random.pick(&followers);
        let copy = self.seats[victim].disk.fork(self.random.bits());
        copy.kill();
        self.seats[victim].has_older_copy = true;
        let delay = self.random.within(200..2_000);
        self.at(delay, Later::UseOlderCopy(victim, copy));
        true
    }

    /// Starts a node that has not run before.
    fn join(&mut self) -> bool {
        let Some(spare) = self.seats.iter().position(|seat| seat.incarnation == 0) else {
            return false;
        };
        self.start(spare);
        true
    }

    /// Removes a member through another one, if at least two remain.
    fn remove(&mut self, victim: usize) -> bool {
        let stays = |seat: &&super::Seat| seat.incarnation > 0 && !seat.removal_requested;
        let staying = self.seats.iter().filter(stays).count();
        let Some(id) = self.seats[victim].node_id.filter(|_| staying > 2) else {
            return false;
        };
        // A majority must remain without the damaged members.
        if self.seats.iter().any(|seat| seat.damage.is_some()) {
            return false;
        }
        if self.seats[victim].removal_requested || !self.seats[victim].is_formed() {
            return false;
        }
        let others: Vec<_> = self
            .nodes()
            .into_iter()
            .filter(|(number, _)| *number != victim)
            .collect();
        if others.is_empty() {
            return false;
        }
        let (number, node) = self.random.pick(&others).clone();
        self.seats[victim].removal_requested = true;
        self.spawn_at(number, async move {
            // The removal may fail because of other faults. No check depends on it.
            let _ = node.remove_member(id.get()).await;
        });
        // The nodes then know different parts of the change.
        if self.random.chance(50) {
            let delay = self.random.within(5..6 * self.plan.latency_ms_max + 10);
            self.at(delay, Later::CutPower);
        }
        true
    }
}
