//! Bytes rot on the disks of a minority of the voters, or whole disks are lost. The simulated operator does what
//! `docs/operations/damaged-data.md` says: start the node again, with the same id.
//!
//! The log cannot show damage to what it wrote last (`docs/internals/reliability.md`), so these sectors stay intact. For them, the
//! fault "older copy" shows that the leader remembers what a member had.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use concord_core::ids::{LogIndex, NodeId, Term};
use concord_kv::config::Start;
use concord_raft::error::StopReason;
use concord_raft::sim_disk::{SECTOR_BYTES, SimDisk};
use concord_raft::status::{NodeStatus, Role};

use super::{Later, Seat, World};
use crate::network::address_of;
use crate::plan::{Fault, Plan};
use crate::workload::replica;

/// Where a node keeps the data that it has set aside.
const SET_ASIDE: &str = "/data/damaged";

/// Damage on the disk of a member. It lasts until its data is proved to be intact, or was replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Damage {
    /// The last process that was started before the damage.
    incarnation: u64,
    /// The node must get all data from the other members.
    is_lost: bool,
}

/// The voters of a leader, outside a joint configuration.
#[derive(Debug)]
pub(super) struct VotersSeen {
    term: Term,
    voters: BTreeSet<NodeId>,
    /// Its last entry when it was first seen with these voters. Until that entry is committed, the voters from before may
    /// be needed for an election.
    since: LogIndex,
}

impl VotersSeen {
    fn of(leader: &NodeStatus) -> Option<Self> {
        (!leader.changing_members).then(|| Self {
            term: leader.term,
            voters: leader.voters().map(|member| member.node_id).collect(),
            since: leader.last_index,
        })
    }

    fn still_holds(&self, leader: &NodeStatus) -> bool {
        Self::of(leader).is_some_and(|now| (now.term, &now.voters) == (self.term, &self.voters))
    }
}

impl Seat {
    /// Returns why the node needs a repair, or a violation if it has lost entries silently.
    pub(super) fn cause_of_repair(
        &self,
        number: usize,
        status: &NodeStatus,
        plan: &Plan,
    ) -> Result<&'static str, String> {
        match status.stopped {
            Some(StopReason::Corrupt { .. }) => Ok("running node stopped because of its damage"),
            _ if self.must_have_its_log(plan) => Err(format!(
                "I18: node {number} has lost acknowledged entries, and has reported no damage"
            )),
            _ => Ok("older copy recognised"),
        }
    }

    /// Returns whether a damaged node must still have all entries that it has acknowledged, because it has not given its
    /// data up. A power cut can take the proof that the last frame was synced, so only plans without one demand this.
    fn must_have_its_log(&self, plan: &Plan) -> bool {
        let keeps_power = |fault: &Fault| matches!(fault, Fault::BytesRot | Fault::Kill);
        plan.faults.iter().all(keeps_power)
            && self.damage.is_some_and(|damage| !damage.is_lost)
            && !self.has_lost_data.load(Ordering::Relaxed)
    }
}

impl World {
    /// Records since when the leader has had its voters.
    pub(super) fn look_at_voters(&mut self) {
        if self.plan.faults.contains(&Fault::BytesRot)
            && let Some(leader) = self.newest_leader()
        {
            let seen = self.voters_seen.take().filter(|seen| seen.still_holds(&leader));
            self.voters_seen = seen.or_else(|| VotersSeen::of(&leader));
        }
    }

    /// Damages a file of a voter, in one of three ways: the node is stopped; it runs, and checks its files later; or it
    /// runs and does not know.
    pub(super) fn rot(&mut self, victim: usize) -> bool {
        if !self.may_rot(victim) {
            return false;
        }
        if self.seats[victim].lost_disk.is_some() || self.random.chance(25) {
            self.exchange_disk(victim);
            return true;
        }
        if self.seats[victim].runtime.is_some() && self.random.chance(50) {
            self.crash(victim, false);
            let delay = self.random.within(50..1_000);
            self.at(delay, Later::Restart(victim));
        }
        let Some((path, sector)) = self.pick_sector(victim) else {
            return false;
        };
        self.damage_sector(victim, &path, sector);
        self.seats[victim].damage = Some(Damage {
            incarnation: self.seats[victim].incarnation,
            is_lost: false,
        });
        if self.random.chance(80) {
            let delay = self.random.within(0..1_000);
            self.at(delay, Later::CheckFiles(victim));
        }
        true
    }

    /// Gives a node an empty disk. If it has lost one before, it gets that one back, with its earlier generation.
    fn exchange_disk(&mut self, victim: usize) {
        self.crash(victim, false);
        let (empty, seat) = (SimDisk::new(self.random.bits()), &mut self.seats[victim]);
        let earlier = seat.lost_disk.take();
        let what = if earlier.is_some() {
            "disk of an earlier generation is back"
        } else {
            "disk lost"
        };
        let is_first = earlier.is_none() && seat.damage.is_none();
        let lost = std::mem::replace(&mut seat.disk, earlier.unwrap_or(empty));
        seat.lost_disk = is_first.then_some(lost);
        seat.last_term = None;
        seat.damage = Some(Damage {
            incarnation: seat.incarnation,
            is_lost: true,
        });
        self.trace.mark(what);
        self.trace
            .note(format_args!("{} ms: node {victim}: {what}", self.now_ms));
        let delay = self.random.within(50..1_000);
        self.at(delay, Later::Restart(victim));
    }

    /// Returns the mode of a damaged node whose own settings may name no intact member. The operator gives it one.
    pub(super) fn mode_after_damage(&mut self, number: usize) -> Option<Start> {
        let founders = self.plan.nodes;
        let has_seeds = number < founders && founders > 1 && !self.seats.iter().any(|seat| seat.retired);
        self.seats[number].damage.filter(|_| !has_seeds)?;
        let is_intact = |other: &usize| {
            let seat = &self.seats[*other];
            (seat.is_formed() || seat.was_formed) && seat.damage.is_none() && !seat.removal_requested
        };
        let intact: Vec<_> = (0..self.seats.len()).filter(is_intact).collect();
        (!intact.is_empty()).then(|| Start::Join(address_of(*self.random.pick(&intact))))
    }

    /// Returns whether most voters remain intact, and no change of the members is under way.
    fn may_rot(&self, victim: usize) -> bool {
        let Some(leader) = self.newest_leader() else {
            return false;
        };
        let is_committed =
            |seen: &&VotersSeen| seen.still_holds(&leader) && leader.commit_index >= seen.since;
        let Some(VotersSeen { voters, .. }) = self.voters_seen.as_ref().filter(is_committed) else {
            return false;
        };
        let seat = &self.seats[victim];
        let is_voter = seat.node_id.is_some_and(|id| voters.contains(&id));
        let damaged = self.seats.iter().filter(|seat| seat.damage.is_some()).count();
        let leaves = self
            .seats
            .iter()
            .any(|seat| seat.removal_requested && !seat.retired);
        is_voter && !leaves && seat.damage.is_none() && !seat.disk_stopped && 2 * (damaged + 1) < voters.len()
    }

    fn newest_leader(&self) -> Option<NodeStatus> {
        let statuses = self.statuses().into_iter().map(|(_, status)| status);
        statuses
            .filter(|status| status.role == Role::Leader)
            .max_by_key(|status| status.term)
    }

    /// Returns a random file of a node, and the number of a sector in it that contains data.
    fn pick_sector(&mut self, victim: usize) -> Option<(PathBuf, usize)> {
        let disk = &self.seats[victim].disk;
        let is_used = |path: &PathBuf| {
            let is_complete = path.extension().is_none_or(|extension| extension != "tmp");
            is_complete && !path.starts_with(SET_ASIDE)
        };
        let mut files = Vec::new();
        for path in disk.paths().into_iter().filter(is_used) {
            let sectors = if path.extension().is_some_and(|extension| extension == "wal") {
                disk.settled_sectors(&path)
            } else {
                let bytes = disk.contents(&path).map_or(0, |contents| contents.len());
                (0..bytes.div_ceil(SECTOR_BYTES)).collect()
            };
            if !sectors.is_empty() {
                files.push((path, sectors));
            }
        }
        if files.is_empty() {
            return None;
        }
        let (path, sectors) = self.random.pick(&files).clone();
        Some((path, *self.random.pick(&sectors)))
    }

    /// Flips a bit, loses the sector, or writes other data to it.
    fn damage_sector(&mut self, victim: usize, path: &Path, sector: usize) {
        let disk = self.seats[victim].disk.clone();
        let contents = disk.contents(path).unwrap_or_default();
        let start = sector * SECTOR_BYTES;
        let end = contents.len().min(start + SECTOR_BYTES);
        let kind = *self
            .random
            .pick(&["a flipped bit", "a lost sector", "a foreign sector"]);
        let flipped = start + self.random.index(end - start);
        for (offset, byte) in contents.iter().enumerate().take(end).skip(start) {
            let mask = match kind {
                "a flipped bit" if offset == flipped => 1 << self.random.index(8),
                "a flipped bit" => 0,
                "a lost sector" => *byte,
                _ => u8::try_from(self.random.index(256)).expect("a byte"),
            };
            disk.flip(path, offset as u64, mask);
        }
        self.trace.note(format_args!(
            "{} ms: node {victim} has {kind} in {} at byte {start}",
            self.now_ms,
            path.display()
        ));
    }

    /// Runs the daily check of a node's files.
    pub(super) fn check_files(&self, number: usize) {
        let Some((_, node)) = self.nodes().into_iter().find(|(other, _)| *other == number) else {
            return;
        };
        let trace = self.trace.clone();
        self.spawn_at(number, async move {
            if !replica(&node).check_files().await {
                trace.mark("running node found its damage");
            }
        });
    }

    /// Does the work of an operator for damaged nodes.
    pub(super) fn tend_damaged(&mut self) {
        for number in 0..self.seats.len() {
            let seat = &mut self.seats[number];
            if seat.has_lost_data.swap(false, Ordering::Relaxed) {
                seat.last_term = None;
                seat.damage = seat.damage.map(|damage| Damage {
                    is_lost: true,
                    ..damage
                });
            }
            let Some(damage) = seat.damage else { continue };
            if seat.reported.lock().keeps_its_copy {
                // The damage has taken the newest membership, or the node had not received it.
                self.trace.mark("damaged data kept as the only copy");
                self.exchange_disk(number);
            } else if seat.incarnation > damage.incarnation && self.is_in_order(number) {
                self.seats[number].damage = None;
                // A node reads all of its files when it starts. So no damage is left.
                self.trace.mark(if damage.is_lost {
                    "damaged member replaced"
                } else {
                    "damage without loss"
                });
            }
        }
    }

    /// Returns whether a node has caught up since its start, and is a voter.
    fn is_in_order(&self, number: usize) -> bool {
        let statuses = self.statuses();
        let Some((_, status)) = statuses.iter().find(|(other, _)| *other == number) else {
            return false;
        };
        let votes_for = |view: &NodeStatus| view.voters().any(|member| member.node_id == status.node_id);
        status.is_ready()
            && votes_for(status)
            && self.newest_leader().is_some_and(|leader| votes_for(&leader))
    }
}
