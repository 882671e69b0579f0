//! Injects faults into running nodes, and ends them again.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use concord_checks::random::Random;
use concord_remote::http::Request;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, Signal, prlimit};

use super::clients::Shared;
use super::clock::WrongClock;
use super::disk::SmallDisk;
use super::observer::Leaders;
use super::plan::{Equipment, Fault, Plan};
use crate::links::Links;
use crate::process::{Cluster, Node, eventually};

/// How often the processes are checked, and due faults begin and end.
const TICK: Duration = Duration::from_millis(5);
/// The exit code of a node whose disk has failed.
const STORAGE_FAILED: i32 = 10;
/// Choices for how long a node is down, and for how long it is paused.
const DOWN_MS: [u64; 5] = [0, 1, 50, 500, 2_500];
const PAUSED_MS: [u64; 5] = [5, 50, 300, 1_500, 5_000];
/// The size limit of files while writes fail, and of the space on a full disk.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The largest error of a clock. The clocks differ by less than the hour for which the history is kept, which the watchers
/// need.
const CLOCK_ERROR_SECONDS_MAX: u64 = 25 * 60;

/// The state of one node.
#[derive(Debug, Default)]
struct Seat {
    /// When it starts again. `None`: it runs.
    starts_at: Option<Instant>,
    continues_at: Option<Instant>,
    /// When its files may grow again, or its disk has space again.
    writes_at: Option<Instant>,
    /// The size of its files was limited since its start, so it may stop because its disk has failed.
    was_limited: bool,
    /// It was asked to stop.
    stops: bool,
    disk: Option<SmallDisk>,
    clock: Option<WrongClock>,
    /// The id of its last process.
    process: Option<i32>,
}

impl Seat {
    /// Removes what its last process has left behind.
    fn clean_up(&mut self) {
        if let Some(process) = self.process.take().filter(|_| self.clock.is_some()) {
            WrongClock::clean_up_after(process);
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.clean_up();
    }
}

/// The nodes with everything that can happen to them.
#[derive(Debug)]
pub(super) struct Victims {
    pub(super) cluster: Cluster,
    pub(super) links: Links,
    seats: Vec<Seat>,
    links_heal_at: Option<Instant>,
    /// The longest time for which the system has not run this program, with all links of the nodes.
    stalled_for: Duration,
    shared: Arc<Shared>,
    leaders: Leaders,
    random: Random,
}

impl Victims {
    pub(super) fn new(
        cluster: Cluster,
        links: Links,
        (shared, leaders): (Arc<Shared>, Leaders),
        equipment: &Equipment,
        random: Random,
    ) -> Self {
        let seat = |node: &Node| {
            let (mut seat, faketime) = (Seat::default(), equipment.faketime.as_ref());
            seat.disk = equipment
                .has_small_disks
                .then(|| SmallDisk::mount(node.data_dir()));
            seat.clock = faketime.map(|library| WrongClock::new(library, node.data_dir()));
            seat
        };
        let mut victims = Self {
            seats: cluster.nodes.iter().map(seat).collect(),
            cluster,
            links,
            links_heal_at: None,
            stalled_for: Duration::ZERO,
            shared,
            leaders,
            random,
        };
        for node in 0..victims.seats.len() {
            victims.start(node);
        }
        victims
    }

    /// Injects the faults of a plan. Fails if `is_over` becomes true, because a client or a watcher has failed.
    pub(super) async fn suffer(&mut self, plan: &Plan, is_over: impl Fn() -> bool) {
        let end = Instant::now() + plan.faults_for;
        let mut next = Instant::now();
        while Instant::now() < end {
            assert!(!is_over(), "a client or a watcher has failed: see above");
            self.look();
            self.start_due(Instant::now());
            if next <= Instant::now() {
                let fault = plan.draw(&mut self.random);
                self.inject(fault);
                next = Instant::now() + self.random.millis(0..plan.fault_every_ms);
            }
            let asleep = Instant::now();
            // tidy-allow(sleep): faults happen at random times, and processes send no event.
            tokio::time::sleep(TICK).await;
            self.stalled_for = self.stalled_for.max(asleep.elapsed());
        }
    }

    /// Returns the longest time for which this program did not run. After seconds, failures say little about the nodes.
    pub(super) fn stalled_for(&self) -> Duration {
        self.stalled_for
    }

    /// Ends all faults, and waits until all nodes are ready.
    pub(super) async fn heal(&mut self) {
        self.links.heal();
        self.links_heal_at = None;
        for seat in &mut self.seats {
            for end in [&mut seat.starts_at, &mut seat.continues_at, &mut seat.writes_at] {
                *end = end.map(|_| Instant::now());
            }
        }
        let clients: Vec<_> = self.cluster.nodes.iter().map(Node::client).collect();
        let is_ready = Request::get("/ready");
        eventually("all nodes are ready", async || {
            // A node may still stop because of a fault.
            self.look();
            self.start_due(Instant::now());
            if !(0..self.seats.len()).all(|node| self.is_running(node)) {
                return None;
            }
            for client in &clients {
                client.send(&is_ready).await.ok()?;
            }
            Some(())
        })
        .await;
    }

    /// Checks that no process has ended without a reason.
    pub(super) fn look(&mut self) {
        for node in 0..self.seats.len() {
            if let Some(exit) = self.cluster.nodes[node].ended() {
                self.note_end(node, exit);
            }
        }
    }

    fn note_end(&mut self, node: usize, exit: ExitStatus) {
        let seat = &self.seats[node];
        let is_expected = match exit.code() {
            Some(0) => seat.stops,
            Some(STORAGE_FAILED) => seat.was_limited,
            // The signal ends a process that has only just started.
            None => seat.stops && exit.signal() == Some(Signal::TERM.as_raw()),
            Some(_) => false,
        };
        let id = node + 1;
        assert!(is_expected, "node {id} has ended by itself: {exit}");
        if exit.code() == Some(STORAGE_FAILED) {
            self.shared.tally.count("node stopped because its disk failed");
        }
        self.down(node);
    }

    /// Plans the next start of a node that has ended.
    fn down(&mut self, node: usize) {
        self.shared.ends[node].fetch_add(1, Ordering::AcqRel);
        let down_for = self.random_ms(&DOWN_MS);
        let seat = &mut self.seats[node];
        seat.stops = false;
        seat.was_limited = false;
        seat.continues_at = None;
        seat.starts_at = Some(Instant::now() + down_for);
    }

    /// Returns a time around one of the choices.
    fn random_ms(&mut self, choices: &[u64]) -> Duration {
        let upto = *self.random.pick(choices);
        self.random.millis(upto / 2..upto + 1)
    }

    fn start(&mut self, node: usize) {
        let (seat, node) = (&mut self.seats[node], &mut self.cluster.nodes[node]);
        seat.clean_up();
        // Its output passes through a pipe, because a limit for files would also apply to a file.
        let (mut reader, writer) = io::pipe().unwrap();
        let mut file = node.log_file();
        std::thread::spawn(move || io::copy(&mut reader, &mut file));
        let mut command = with_ignored_limit(&node.command());
        if let Some(clock) = &seat.clock {
            clock.use_in(&mut command);
        }
        node.start_with_output(command, writer.try_clone().unwrap(), writer);
        seat.process = Some(node.pid().as_raw_nonzero().get());
    }

    /// Ends the faults that have lasted long enough.
    fn start_due(&mut self, now: Instant) {
        let is_due = |time: &mut Option<Instant>| time.take_if(|time| *time <= now).is_some();
        if is_due(&mut self.links_heal_at) {
            self.links.heal();
        }
        for node in 0..self.seats.len() {
            let seat = &mut self.seats[node];
            if is_due(&mut seat.continues_at) {
                self.cluster.nodes[node].signal(Signal::CONT);
            }
            if is_due(&mut seat.writes_at) {
                seat.disk.iter().for_each(SmallDisk::free);
                limit_files(&self.cluster.nodes[node], None);
            }
            if is_due(&mut seat.starts_at) {
                self.start(node);
            }
        }
    }

    fn is_running(&self, node: usize) -> bool {
        let seat = &self.seats[node];
        seat.starts_at.is_none() && !seat.stops
    }

    /// Returns a running node at random.
    fn any(&mut self) -> Option<usize> {
        let running: Vec<usize> = (0..self.seats.len())
            .filter(|node| self.is_running(*node))
            .collect();
        (!running.is_empty()).then(|| *self.random.pick(&running))
    }

    /// Returns the leader, as far as it is known.
    fn leader(&mut self) -> Option<usize> {
        let leader = self.leaders.newest().filter(|node| self.is_running(*node));
        leader.or_else(|| self.any())
    }

    fn inject(&mut self, fault: Fault) {
        let victim = match fault {
            Fault::KillLeader | Fault::PauseLeader | Fault::IsolateLeader => self.leader(),
            Fault::Kill
            | Fault::KillMany
            | Fault::Stop
            | Fault::Pause
            | Fault::Isolate
            | Fault::Split
            | Fault::OneWay
            | Fault::Slow
            | Fault::Reset
            | Fault::FileLimit
            | Fault::FullDisk
            | Fault::ClockJump => self.any(),
        };
        let Some(victim) = victim else { return };
        match fault {
            Fault::Kill | Fault::KillLeader => self.kill(victim),
            Fault::KillMany => self.kill_many(),
            Fault::Stop => self.stop(victim),
            Fault::Pause | Fault::PauseLeader => self.pause(victim),
            Fault::Isolate | Fault::IsolateLeader | Fault::Split | Fault::OneWay => self.cut(fault, victim),
            Fault::Slow => {
                self.links.slow_down(*self.random.pick(&[5, 50, 300]));
                self.heal_links_later("fault: slow and lossy links");
            }
            Fault::Reset => {
                self.links.reset(id(victim));
                self.shared.tally.count("fault: connections reset");
            }
            Fault::FileLimit | Fault::FullDisk if self.seats[victim].writes_at.is_some() => {}
            Fault::FileLimit => self.limit_files(victim),
            Fault::FullDisk => self.fill_disk(victim),
            Fault::ClockJump => self.set_clock(victim),
        }
    }

    fn kill(&mut self, node: usize) {
        self.cluster.nodes[node].kill();
        self.shared.tally.count("fault: SIGKILL");
        self.down(node);
    }

    fn kill_many(&mut self) {
        let least = self.random.within(2..self.seats.len() as u64 + 1);
        for _ in 0..least {
            if let Some(node) = self.any() {
                self.kill(node);
            }
        }
        self.shared.tally.count("fault: several nodes killed at once");
    }

    fn stop(&mut self, node: usize) {
        // A stopped process would not receive the signal.
        if self.seats[node].continues_at.is_none() {
            self.cluster.nodes[node].terminate();
            self.seats[node].stops = true;
            self.shared.tally.count("fault: SIGTERM");
        }
    }

    fn pause(&mut self, node: usize) {
        let paused_for = self.random_ms(&PAUSED_MS);
        self.cluster.nodes[node].signal(Signal::STOP);
        self.seats[node].continues_at = Some(Instant::now() + paused_for);
        self.shared.tally.count("fault: SIGSTOP");
    }

    fn cut(&mut self, fault: Fault, victim: usize) {
        let all = 1..=id(self.seats.len() - 1);
        let pairs = all.clone().flat_map(|from| all.clone().map(move |to| (from, to)));
        if fault == Fault::OneWay {
            let other = (victim + 1 + self.random.index(self.seats.len() - 1)) % self.seats.len();
            self.links.cut([(id(victim), id(other))]);
            return self.heal_links_later("fault: link cut in one direction");
        }
        // The nodes of one group. The victim is always in it.
        let mut group = vec![id(victim)];
        if fault == Fault::Split {
            group.extend(all.clone().filter(|_| self.random.chance(40)));
        }
        let is_cut = |(from, to): &(u64, u64)| group.contains(from) != group.contains(to);
        self.links.cut(pairs.filter(is_cut));
        self.heal_links_later("fault: partition");
    }

    fn heal_links_later(&mut self, kind: &'static str) {
        self.links_heal_at = Some(Instant::now() + self.random.millis(50..6_000));
        self.shared.tally.count(kind);
    }

    /// Lets writes fail beyond some offset in each file of a node.
    fn limit_files(&mut self, node: usize) {
        let bytes = self.random.within(0..FILE_BYTES_MAX);
        limit_files(&self.cluster.nodes[node], Some(bytes));
        let seat = &mut self.seats[node];
        seat.was_limited = true;
        seat.writes_at = Some(Instant::now() + self.random.millis(100..4_000));
        self.shared.tally.count("fault: failing writes");
    }

    fn set_clock(&mut self, node: usize) {
        let drawn = self.random.within(0..2 * CLOCK_ERROR_SECONDS_MAX);
        let offset = drawn.cast_signed() - CLOCK_ERROR_SECONDS_MAX.cast_signed();
        self.seats[node].clock.iter().for_each(|clock| clock.set(offset));
        self.shared.tally.count("fault: clock jump");
    }

    fn fill_disk(&mut self, node: usize) {
        let left_bytes = self.random.within(0..FILE_BYTES_MAX);
        let seat = &mut self.seats[node];
        seat.disk.iter().for_each(|disk| disk.fill(left_bytes));
        seat.writes_at = Some(Instant::now() + self.random.millis(100..4_000));
        self.shared.tally.count("fault: full disk");
    }
}

fn id(node: usize) -> u64 {
    node as u64 + 1
}

/// Returns a command in which a write beyond the limit for files fails, instead of ending the process by a signal.
fn with_ignored_limit(command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "trap '' XFSZ; exec \"$@\"", "sh"])
        .arg(command.get_program())
        .args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell
}

/// Sets how large the files of a node may become, if it runs.
fn limit_files(node: &Node, bytes: Option<u64>) {
    if node.is_running() {
        let (current, maximum) = (bytes, None);
        let limit = Rlimit { current, maximum };
        match prlimit(Some(node.pid()), Resource::Fsize, limit) {
            // The process has just ended.
            Ok(_) | Err(Errno::SRCH) => {}
            Err(error) => panic!("cannot limit the files of node {}: {error}", node.id),
        }
    }
}
