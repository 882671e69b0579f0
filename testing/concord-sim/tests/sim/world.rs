//! The simulated world of one run: nodes with their disks and clocks, time, and faults.
//!
//! Each node has its own runtime with paused time. Dropping the runtime ends the node at any point, like a process. The
//! world runs the runtimes in turn, one simulated millisecond each, and delivers messages in between. Everything runs in
//! one thread, and every choice comes from the seed.

mod damage;
mod deposed_leaders;
mod epochs;
mod faults;
mod instances;
mod outages;
mod process;
mod slow_disks;
mod snapshot_races;
mod strays;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use concord_checks::quotas::Limited;
use concord_checks::random::Random;
use concord_core::ids::{LogIndex, NodeId, Term};
use concord_core::version::MachineVersion;
use concord_kv::Concord;
use concord_raft::error::StopReason;
use concord_raft::sim_disk::SimDisk;
use concord_raft::status::{NodeStatus, Role};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use self::damage::{Damage, VotersSeen};
pub(crate) use self::process::new_runtime;
use crate::checks::replicas::Replicas;
use crate::link::Servers;
use crate::network::{Network, address_of};
use crate::panics;
use crate::plan::Plan;
use crate::surroundings::{Reported, SimClock};
use crate::trace::Trace;
use crate::workload::{Clients, replica};

/// How often [`World::run_until`] asks whether the condition holds.
const ASK_EVERY_MS: u128 = 5;

/// How often the replicas are checked.
const LOOK_EVERY_MS: u64 = 50;

/// A machine of the cluster. It outlives the process of its node.
struct Seat {
    disk: SimDisk,
    clock: Arc<SimClock>,
    random: Random,
    runtime: Option<Runtime>,
    reported: Arc<Mutex<Reported>>,
    incarnation: u64,
    /// The end of a pause.
    paused_until: Option<u64>,
    paused_since: u64,
    /// A fault was injected into its disk, so the node may stop.
    disk_stopped: bool,
    /// The id that the node has reported. It is the configured id of all later processes.
    node_id: Option<NodeId>,
    /// The node and its term when its process ended. The next process of this node must not have an older term.
    last_term: Option<(NodeId, Term)>,
    /// Its removal from the cluster was requested.
    removal_requested: bool,
    /// An earlier process of the node belonged to the cluster.
    was_formed: bool,
    /// The node was removed, and does not start again.
    retired: bool,
    /// The node has the previous release.
    is_old: bool,
    /// The node restarts, or has restarted, with an older copy of its directory.
    has_older_copy: bool,
    /// The address through which its process joins the cluster.
    joins_through: Option<String>,
    /// The damage on its disk.
    damage: Option<Damage>,
    /// Its process has given its data up since the last check.
    has_lost_data: Arc<AtomicBool>,
    /// A disk that it has lost, as its last process left it.
    lost_disk: Option<SimDisk>,
    /// What the cluster had applied when the scheduler gave this node an empty directory.
    empty_at: LogIndex,
    /// Its process is no member: see `strays.rs`.
    is_stray: bool,
}

impl Seat {
    fn is_formed(&self) -> bool {
        self.reported.lock().is_formed
    }
}

/// A scheduled event.
#[derive(Clone, Debug)]
enum Later {
    Restart(usize),
    Upgrade(usize),
    /// All nodes lose power.
    CutPower,
    CrashStopped(usize),
    Unblock(Vec<(usize, usize)>),
    /// The link from one node to another holds its messages.
    Hold(usize, usize),
    /// The link delivers the held messages.
    Release(usize, usize),
    /// A node restarts with an older copy of its disk.
    UseOlderCopy(usize, SimDisk),
    /// A node checks its files.
    CheckFiles(usize),
    /// The links of this isolated leader are released soon after another node leads, at the latest at this time.
    ReleaseBehindSuccessor(usize, u64),
    /// New messages take this many milliseconds.
    Delay(u64),
    Calm,
}

/// The world of a run.
pub(crate) struct World {
    plan: Plan,
    random: Random,
    now_ms: u64,
    time_ms: Arc<AtomicU64>,
    network: Network,
    servers: Servers,
    seats: Vec<Seat>,
    clients: Clients,
    later: BTreeMap<(u64, u64), Later>,
    later_number: u64,
    voters_seen: Option<VotersSeen>,
    pub(crate) replicas: Replicas,
    /// The namespaces with a quota.
    pub(crate) limited: Vec<Limited>,
    trace: Trace,
}

impl World {
    pub(crate) fn new(plan: Plan) -> Self {
        let mut random = Random::new(plan.seed ^ 0x5EED);
        let trace = Trace::default();
        let time_ms = Arc::new(AtomicU64::new(0));
        let network = Network::new(plan.nodes + plan.spares, random.fork(), trace.clone());
        let seats = (0..plan.nodes + plan.spares)
            .map(|number| {
                let drift_per_mille = i64::try_from(random.within(0..11)).expect("small") - 5;
                Seat {
                    disk: SimDisk::new(random.bits()),
                    clock: SimClock::new(&time_ms, drift_per_mille),
                    random: random.fork(),
                    runtime: None,
                    reported: Arc::default(),
                    incarnation: 0,
                    paused_until: None,
                    paused_since: 0,
                    disk_stopped: false,
                    node_id: None,
                    last_term: None,
                    removal_requested: false,
                    was_formed: false,
                    retired: false,
                    is_old: plan.rolling && number < plan.nodes,
                    has_older_copy: false,
                    joins_through: None,
                    damage: None,
                    has_lost_data: Arc::default(),
                    lost_disk: None,
                    empty_at: LogIndex::new(0),
                    is_stray: false,
                }
            })
            .collect();
        let clients = Clients::new(plan.workload.clone(), trace.clone());
        let replicas = Replicas::new(clients.watches.clone(), plan.workload.restorers > 0);
        Self {
            plan,
            random,
            now_ms: 0,
            time_ms,
            servers: Servers::default(),
            network,
            seats,
            clients,
            later: BTreeMap::new(),
            later_number: 0,
            voters_seen: None,
            replicas,
            limited: Vec::new(),
            trace,
        }
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn trace(&self) -> &Trace {
        &self.trace
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) fn disk(&self, number: usize) -> &SimDisk {
        &self.seats[number].disk
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Starts the nodes that form the cluster, and the read replicas.
    pub(crate) fn start_founders(&mut self) {
        if !self.plan.changes.is_empty() {
            return self.start_instances();
        }
        for number in 0..self.seats.len() {
            if number < self.plan.nodes || self.plan.is_replica(number) {
                self.start(number);
            }
        }
    }

    fn at(&mut self, delay_ms: u64, later: Later) {
        self.later_number += 1;
        self.later
            .insert((self.now_ms + delay_ms, self.later_number), later);
    }

    /// Advances the simulation by one millisecond.
    pub(crate) fn tick(&mut self) -> Result<(), String> {
        self.now_ms += 1;
        self.time_ms.store(self.now_ms, Ordering::Relaxed);
        while let Some(entry) = self
            .later
            .first_entry()
            .filter(|entry| entry.key().0 <= self.now_ms)
        {
            let later = entry.remove();
            self.perform(later);
        }
        self.network.step(self.now_ms);
        for number in 0..self.seats.len() {
            self.run_seat(number);
        }
        panics::check()?;
        if self.now_ms.is_multiple_of(LOOK_EVERY_MS) {
            self.tend_damaged();
            self.look_at_instances()?;
            self.look()?;
            self.look_at_voters();
        }
        if self.now_ms.is_multiple_of(1_000) {
            self.trace.note(format_args!("{}", self.describe()));
        }
        Ok(())
    }

    fn run_seat(&mut self, number: usize) {
        let seat = &mut self.seats[number];
        let Some(runtime) = &seat.runtime else { return };
        #[cfg(concord_mutants)]
        crate::mutants::run_as(seat.is_old);
        match seat.paused_until {
            Some(until) if self.now_ms < until => return,
            Some(_) => {
                seat.paused_until = None;
                let missed = Duration::from_millis(self.now_ms - seat.paused_since);
                // Its monotonic clock has advanced during the pause.
                runtime.block_on(tokio::time::advance(missed));
            }
            None => {}
        }
        crate::livelock::run_for_a_millisecond(runtime, number);
    }

    pub(crate) fn run_for(&mut self, length: Duration) -> Result<(), String> {
        for _ in 0..length.as_millis() {
            self.tick()?;
        }
        Ok(())
    }

    /// Runs until `done`, and fails if that takes longer than `bound`.
    pub(crate) fn run_until(
        &mut self,
        what: &str,
        bound: Duration,
        mut done: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), String> {
        for elapsed_ms in 0..bound.as_millis() {
            if elapsed_ms.is_multiple_of(ASK_EVERY_MS) && done(self) {
                return Ok(());
            }
            self.tick()?;
        }
        Err(format!(
            "liveness: not within {bound:?}: {what}; {}",
            self.describe()
        ))
    }

    /// Checks every running replica: I8, I9, I16, and that no node has stopped by itself.
    fn look(&mut self) -> Result<(), String> {
        let (mut removed, mut damaged) = (Vec::new(), Vec::new());
        let is_old = |seat: &Seat| seat.is_old && !seat.removal_requested;
        let old = self.seats.iter().position(is_old);
        for (number, seat) in self.seats.iter_mut().enumerate() {
            if seat.runtime.is_none() || seat.is_stray {
                continue;
            }
            if let Some(failure) = &seat.reported.lock().failure
                && !seat.disk_stopped
                && !seat.removal_requested
            {
                return Err(format!("node {number} failed: {failure}"));
            }
            let Some(db) = self.servers.node(number) else {
                continue;
            };
            let (node, status) = (replica(&db), status_of(seat.runtime.as_ref(), &db));
            seat.node_id = Some(status.node_id);
            if let Some((node_id, last_term)) = seat.last_term
                && node_id == status.node_id
                && status.term < last_term
                && !seat.has_older_copy
            {
                return Err(format!(
                    "I13: node {number} had term {last_term} before its restart, and now has {}",
                    status.term
                ));
            }
            if self.plan.is_replica(number) && status.voters().any(|voter| voter.node_id == status.node_id) {
                return Err(format!("node {number} is a read replica, but has a vote"));
            }
            if status.purged_index > LogIndex::new(0) {
                self.trace.mark("look: log purged");
            }
            if status.receiving_snapshot.is_some() {
                self.trace.mark("look: snapshot coming in");
            }
            if seat.removal_requested && status.stopped == Some(StopReason::Removed) {
                removed.push(number);
            } else if (seat.damage.is_some() || seat.has_older_copy) && node.needs_repair() {
                let cause = seat.cause_of_repair(number, &status, &self.plan)?;
                self.trace.mark(cause);
                damaged.push(number);
            } else if let Some(reason) = &status.stopped
                && !seat.disk_stopped
                && !(seat.retired && *reason == StopReason::Shutdown)
            {
                return Err(format!("node {number} stopped by itself: {reason}"));
            }
            if status.machine.version > self.plan.old_version
                && let Some(old) = old
            {
                return Err(format!(
                    "I24: node {number} has the new machine version, but node {old} has the old release"
                ));
            }
            self.replicas
                .look(number, seat.incarnation, &status, &node.published())?;
        }
        for number in removed {
            self.retire(number);
        }
        for number in damaged {
            self.crash(number, false);
            self.at(100, Later::Restart(number));
        }
        Ok(())
    }

    /// Ends a removed node permanently.
    fn retire(&mut self, number: usize) {
        self.trace.mark("removed node ended");
        self.seats[number].retired = true;
        self.crash(number, false);
    }

    pub(crate) fn describe(&self) -> String {
        let mut lines = vec![format!("at {} ms", self.now_ms)];
        for (number, seat) in self.seats.iter().enumerate() {
            lines.push(match (&seat.runtime, &self.servers.node(number)) {
                (None, _) => format!("node {number}: down"),
                (Some(_), None) => format!("node {number}: starting"),
                (Some(_), Some(node)) => {
                    let status = status_of(seat.runtime.as_ref(), node);
                    format!(
                        "node {number}: {} term {} leader {:?} last {} committed {} applied {} formed {} members {}",
                        status.role.name(),
                        status.term,
                        status.leader,
                        status.last_index,
                        status.commit_index,
                        status.applied_index,
                        seat.is_formed(),
                        members_of(&status),
                    )
                }
            });
        }
        lines.join("\n    ")
    }

    /// Returns the running nodes, with their seats.
    pub(crate) fn nodes(&self) -> Vec<(usize, Concord)> {
        let running = |number| Some((number, self.servers.node(number)?));
        (0..self.seats.len()).filter_map(running).collect()
    }

    /// Returns the statuses of the running nodes, with their seats.
    pub(crate) fn statuses(&self) -> Vec<(usize, NodeStatus)> {
        let status = |(number, node): (usize, Concord)| {
            let runtime = self.seats[number].runtime.as_ref();
            (number, status_of(runtime, &node))
        };
        self.nodes().into_iter().map(status).collect()
    }

    /// Returns whether all founders belong to the cluster.
    pub(crate) fn is_founded(&self) -> bool {
        self.seats.iter().take(self.plan.nodes).all(Seat::is_formed)
    }

    /// Returns whether all members are ready, and no node is joining or leaving. Ends removed nodes that do not know of
    /// their removal.
    pub(crate) fn is_whole(&mut self) -> bool {
        let statuses: Vec<_> = self.statuses().into_iter().map(|(_, status)| status).collect();
        let leader = statuses
            .iter()
            .filter(|status| status.role == Role::Leader && status.is_ready());
        let Some(leader) = leader.max_by_key(|status| status.term) else {
            return false;
        };
        let settled = leader.voters().chain(leader.replicas());
        let settled: BTreeSet<_> = settled.map(|member| member.node_id).collect();
        let is_changing = leader.changing_members || leader.learners().next().is_some();
        if is_changing {
            return false;
        }
        let out = |seat: &Seat| {
            seat.removal_requested
                && seat.runtime.is_some()
                && seat.node_id.is_none_or(|id| !settled.contains(&id))
        };
        let out: Vec<_> = (0..self.seats.len())
            .filter(|number| out(&self.seats[*number]))
            .collect();
        for number in out {
            self.retire(number);
        }
        let taking_part = |seat: &&Seat| seat.incarnation > 0 && !seat.retired;
        self.seats.iter().filter(taking_part).all(|seat| {
            seat.is_formed()
                && seat.node_id.is_some_and(|id| settled.contains(&id))
                && statuses
                    .iter()
                    .any(|status| Some(status.node_id) == seat.node_id && status.is_ready())
        })
    }

    /// Returns whether all nodes that are not to be removed have the newest machine version.
    pub(crate) fn is_raised(&self) -> bool {
        let statuses = self.statuses();
        let mut staying = statuses
            .iter()
            .filter(|(number, _)| !self.may_be_removed(*number));
        staying.all(|(_, status)| status.machine.version == MachineVersion::NEWEST)
    }

    /// Schedules the upgrade of each node of the old release.
    pub(crate) fn upgrade_soon(&mut self, within_ms: u64) {
        for number in 0..self.seats.len() {
            if self.seats[number].is_old {
                let delay = self.random.within(0..within_ms);
                self.at(delay, Later::Upgrade(number));
            }
        }
    }

    /// Returns whether leases must last for their whole time (I25). Members of an older release end them when the
    /// cluster stops, and a backup restores leases of another time.
    pub(crate) fn keeps_leases(&self) -> bool {
        !self.plan.rolling && self.plan.workload.restorers == 0
    }

    /// Returns whether the removal of this seat's node was requested.
    pub(crate) fn may_be_removed(&self, number: usize) -> bool {
        self.seats[number].removal_requested
    }

    /// Spawns a task in the runtime of a node. It runs during the following ticks.
    pub(crate) fn spawn_at(&self, number: usize, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.seats[number].runtime {
            runtime.spawn(task);
        }
    }

    /// Ends all faults, and starts the stopped nodes.
    pub(crate) fn heal(&mut self) {
        self.trace
            .note(format_args!("{} ms: all faults end", self.now_ms));
        self.later.clear();
        self.network.heal();
        for number in 0..self.seats.len() {
            self.seats[number].paused_until = self.seats[number].paused_until.map(|_| self.now_ms);
            // A node that has not joined yet may be asking a former member.
            let lost = number >= self.plan.nodes && !self.seats[number].is_formed();
            let seat = &self.seats[number];
            if seat.disk_stopped || lost || seat.is_old || seat.damage.is_some() {
                self.crash(number, false);
            }
            if self.seats[number].incarnation > 0 {
                self.start(number);
            }
        }
    }

    /// Restarts the nodes that try to join through a member that was removed meanwhile. They know no other address, so an
    /// operator must give them one. Returns whether there were any.
    pub(crate) fn redirect_joiners(&mut self) -> bool {
        let seats = || self.seats.iter().enumerate();
        let gone: Vec<_> = seats()
            .filter(|(_, seat)| seat.retired)
            .map(|(number, _)| address_of(number))
            .collect();
        let is_stranded = |seat: &Seat| {
            let asks_in_vain = seat
                .joins_through
                .as_ref()
                .is_some_and(|address| gone.contains(address));
            asks_in_vain && !seat.retired && !seat.is_formed()
        };
        let stranded: Vec<_> = seats()
            .filter(|(_, seat)| is_stranded(seat))
            .map(|(number, _)| number)
            .collect();
        for number in &stranded {
            self.crash(*number, false);
            self.start(*number);
        }
        !stranded.is_empty()
    }

    /// Stops the clients after their current requests.
    pub(crate) fn stop_clients(&self) {
        self.clients.stopped.store(true, Ordering::Relaxed);
    }

    fn perform(&mut self, later: Later) {
        match later {
            Later::Restart(number) => self.start(number),
            Later::CutPower => self.cut_power(),
            Later::Upgrade(number) => {
                if self.seats[number].is_old && self.seats[number].runtime.is_some() {
                    self.trace.mark("node upgraded");
                    self.crash(number, false);
                    let delay = self.random.within(50..1_000);
                    self.at(delay, Later::Restart(number));
                }
            }
            Later::CrashStopped(number) => {
                self.crash(number, self.now_ms.is_multiple_of(2));
                let delay = self.random.within(50..2_000);
                self.at(delay, Later::Restart(number));
            }
            Later::Unblock(links) => {
                self.trace
                    .note(format_args!("{} ms: links are back", self.now_ms));
                for (from, to) in links {
                    self.network.block(from, to, false);
                }
            }
            Later::Hold(from, to) => self.network.hold(from, to, true),
            Later::Release(from, to) => self.network.hold(from, to, false),
            Later::CheckFiles(number) => self.check_files(number),
            Later::UseOlderCopy(number, copy) => {
                self.crash(number, false);
                self.seats[number].disk = copy;
                self.start(number);
            }
            Later::ReleaseBehindSuccessor(leader, until_ms) => {
                self.release_behind_successor(leader, until_ms)
            }
            Later::Delay(ms) => self.network.set_latency(ms..ms + 1, 0),
            Later::Calm => self.network.set_latency(1..self.plan.latency_ms_max, 0),
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for number in 0..self.seats.len() {
            self.crash(number, false);
        }
    }
}

/// Returns the status of a node. This needs the clock of its runtime, because tokio uses real time elsewhere.
fn status_of(runtime: Option<&Runtime>, node: &Concord) -> NodeStatus {
    let _clock = runtime.map(Runtime::enter);
    replica(node).status()
}

/// Describes the members, for example `0001v 0002v 0003`: the last digits of each id, with `v` for a voter.
fn members_of(status: &NodeStatus) -> String {
    let describe = |member: &concord_raft::status::MemberStatus| {
        let vote = if member.voter { "v" } else { "" };
        format!("{:04}{vote}", member.node_id.get() % 10_000)
    };
    status.members.iter().map(describe).collect::<Vec<_>>().join(" ")
}
