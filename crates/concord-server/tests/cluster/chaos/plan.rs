//! What a run does, from its seed: the cluster, its settings, and which faults happen how often.
//!
//! The seed does not determine the order in which the processes run. A repeated run is therefore similar, not the same.

use std::path::PathBuf;
use std::time::Duration;

use concord_checks::random::Random;

/// A fault, or a group of similar ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL of one node.
    Kill,
    /// SIGKILL of the leader.
    KillLeader,
    /// SIGKILL of several nodes at once, or of all.
    KillMany,
    /// SIGTERM: a node stops by itself.
    Stop,
    /// SIGSTOP of one node, and SIGCONT later.
    Pause,
    /// The same of the leader.
    PauseLeader,
    /// One node cannot reach the others.
    Isolate,
    /// The same with the leader, which clients still reach.
    IsolateLeader,
    /// The nodes form two groups that cannot reach each other.
    Split,
    /// Bytes pass in only one direction between two nodes.
    OneWay,
    /// The links are slow and lossy.
    Slow,
    /// The connections of a node break.
    Reset,
    /// Files of a node cannot grow beyond some size, so its writes fail.
    FileLimit,
    /// The disk of a node has no space.
    FullDisk,
    /// The wall clock of a node jumps.
    ClockJump,
}

impl Fault {
    /// The faults that a seed chooses from, with their weights. Kills and pauses are the most frequent.
    const ALL: [(Self, u64); 14] = [
        (Self::Kill, 10),
        (Self::KillLeader, 10),
        (Self::KillMany, 2),
        (Self::Stop, 2),
        (Self::Pause, 8),
        (Self::PauseLeader, 10),
        (Self::Isolate, 2),
        (Self::IsolateLeader, 2),
        (Self::Split, 2),
        (Self::OneWay, 2),
        (Self::Slow, 2),
        (Self::Reset, 2),
        (Self::FileLimit, 2),
        (Self::FullDisk, 3),
    ];

    /// The faults without which a run tests nothing.
    const ALWAYS: [Self; 4] = [Self::Kill, Self::KillLeader, Self::Pause, Self::PauseLeader];
}

/// What some faults need from the machine.
#[derive(Debug)]
pub(super) struct Equipment {
    pub(super) has_small_disks: bool,
    /// The library that changes the clock of a process.
    pub(super) faketime: Option<PathBuf>,
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) faults: Vec<(Fault, u64)>,
    /// The longest time between two faults.
    pub(super) fault_every_ms: u64,
    pub(super) faults_for: Duration,
    /// Clients of one node, for each node, and clients of all nodes.
    pub(super) clients: usize,
    pub(super) snapshot_after_entries: u64,
    pub(super) log_entries_kept: u64,
}

impl Plan {
    pub(super) fn from_seed(seed: u64, faults_for: Duration, equipment: &Equipment) -> Self {
        let mut random = Random::new(seed);
        let mut faults = Fault::ALL.to_vec();
        faults.retain(|(fault, _)| {
            // Each fault takes part in the draw, so that the rest of the plan does not depend on the disks.
            let is_drawn = random.chance(60) || Fault::ALWAYS.contains(fault);
            is_drawn && (*fault != Fault::FullDisk || equipment.has_small_disks)
        });
        faults.extend(equipment.faketime.as_ref().map(|_| (Fault::ClockJump, 10)));
        Self {
            seed,
            nodes: *random.pick(&[3, 3, 5]),
            faults,
            fault_every_ms: *random.pick(&[500, 1_000, 3_000]),
            faults_for,
            clients: *random.pick(&[1, 2]),
            snapshot_after_entries: *random.pick(&[100, 1_000, 100_000]),
            log_entries_kept: *random.pick(&[10, 1_000]),
        }
    }

    /// Returns the settings of each node, besides its addresses.
    pub(super) fn settings(&self) -> String {
        format!(
            "[snapshot]\nafter_entries = {}\nlog_entries_kept = {}\n",
            self.snapshot_after_entries, self.log_entries_kept
        )
    }

    pub(super) fn draw(&self, random: &mut Random) -> Fault {
        let total = self.faults.iter().map(|(_, weight)| weight).sum();
        let mut drawn = random.within(0..total);
        let chosen = self
            .faults
            .iter()
            .find(|(_, weight)| match drawn.checked_sub(*weight) {
                Some(rest) => {
                    drawn = rest;
                    false
                }
                None => true,
            });
        chosen.unwrap().0
    }
}
