//! The plan of a run, derived from its seed: cluster, settings, faults and workload.

use std::time::Duration;

use concord_checks::random::Random;
use concord_core::MachineVersion;

use crate::network::Bandwidth;
use crate::workload::Workload;
use crate::workload::data::Data;

/// One of this many seeds restores backups: the one with the remainder [`RESTORES_AT`].
const RESTORES_EVERY: u64 = 8;
const RESTORES_AT: u64 = 2;
/// One of this many seeds tries only one situation, depending on the remainder: late answers, older copies of a data
/// directory, rotting bytes, removals, a single node that grows into a cluster, or slowness.
const SPECIAL_EVERY: u64 = 16;
const LATE_ANSWERS_AT: u64 = 9;
const OLDER_COPIES_AT: u64 = 5;
const GROWTH_AT: u64 = 13;
const ROTTING_AT: u64 = 1;
const REMOVALS_AT: u64 = 7;
const SLOWNESS_AT: u64 = 15;
/// With this remainder, a run also has crowds of writers.
const CROWDS_AT: u64 = 3;
/// These seeds also have transactions as closures.
const TRANSACTIONS_AT: u64 = 8;
pub(crate) const JOBS_AT: u64 = 14;

/// One of this many seeds has read replicas: the one with the remainder [`REPLICAS_AT`].
const REPLICAS_EVERY: u64 = 32;
const REPLICAS_AT: u64 = 27;
/// With this remainder, a scheduler deploys and scales the nodes.
const DEPLOYS_AT: u64 = 11;
/// With this one, such nodes have a bad day.
const OUTAGES_AT: u64 = 22;
/// With this one, followers ask deposed leaders for read indexes.
const DEPOSED_LEADERS_AT: u64 = 28;

/// One of this many seeds has clients of the HTTP routes: the one with the remainder [`HTTP_AT`].
const HTTP_EVERY: u64 = 64;
const HTTP_AT: u64 = 20;

/// The shortest maximum pause of a client whose node is alone.
const SINGLE_NODE_THINK_MS: u64 = 50;

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// A process ends at once. After the restart it finds everything that it wrote.
    Kill,
    /// A machine loses power. Unsynced data is lost in whole or in part.
    PowerCut,
    /// All machines lose power at once.
    PowerCutOfAll,
    /// The disk fails during an operation. Then the process ends.
    DiskStop,
    /// A process pauses and then continues.
    Pause,
    /// Two parts of the cluster cannot reach each other.
    Partition,
    /// One node can send but not receive, or receive but not send.
    OneWay,
    /// The leader is cut off from the others, but not from its clients.
    IsolateLeader,
    /// Connections break.
    Resets,
    /// Messages take long or are lost.
    Turbulence,
    /// A wall clock jumps, in either direction.
    ClockJump,
    /// An administrator transfers leadership.
    Transfer,
    /// An administrator requests a snapshot.
    Snapshot,
    /// A new node joins.
    Join,
    /// A member is removed.
    Remove,
    /// The answers of the followers are held back, then also the messages of the leader. Later all of them arrive, link by
    /// link.
    LateAnswers,
    /// Bits flip or sectors are lost on the disks of a minority.
    BytesRot,
    /// A follower restarts with an older copy of its data directory. Not in [`Fault::ALL`]: together with most other
    /// faults, it can lose writes.
    OlderCopy,
}

impl Fault {
    pub(crate) const ALL: [Self; 17] = [
        Self::Kill,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::DiskStop,
        Self::Pause,
        Self::Partition,
        Self::OneWay,
        Self::IsolateLeader,
        Self::Resets,
        Self::Turbulence,
        Self::ClockJump,
        Self::Transfer,
        Self::Snapshot,
        Self::Join,
        Self::Remove,
        Self::LateAnswers,
        Self::BytesRot,
    ];
    /// The number of faults that old seeds choose from. It must not change, so that these seeds give the same plan.
    const FIRST: usize = 15;

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "fault: kill",
            Self::PowerCut => "fault: power cut",
            Self::PowerCutOfAll => "fault: power cut of all",
            Self::DiskStop => "fault: disk stop",
            Self::Pause => "fault: pause",
            Self::Partition => "fault: partition",
            Self::OneWay => "fault: one-way link",
            Self::IsolateLeader => "fault: leader isolated",
            Self::Resets => "fault: connections reset",
            Self::Turbulence => "fault: turbulence",
            Self::ClockJump => "fault: clock jump",
            Self::Transfer => "fault: leadership moved",
            Self::Snapshot => "fault: snapshot now",
            Self::Join => "fault: node joins",
            Self::Remove => "fault: member removed",
            Self::LateAnswers => "fault: late answers",
            Self::BytesRot => "fault: bytes rot",
            Self::OlderCopy => "fault: older copy",
        }
    }
}

/// Something slow, with which a cluster must cope while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slowness {
    /// One entry needs more than ten seconds on every link.
    LargeEntry,
    /// The leader takes several snapshots while one travels to a follower.
    LongSnapshot,
    /// A disk completes no write for several seconds.
    StalledDisk,
    /// Like [`Slowness::LargeEntry`], and heartbeats wait behind the entry for longer than an election timeout.
    LongQueue,
    /// A follower with a stalled disk gets a snapshot that it does not need.
    SkippedSnapshot,
    /// A follower with a stalled disk gets a snapshot and a new leader.
    QueuedSnapshot,
    /// Some or all disks are slow for minutes.
    SlowDisks,
}

impl Slowness {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::LargeEntry => "slow: large entry",
            Self::LongSnapshot => "slow: long snapshot",
            Self::StalledDisk => "slow: stalled disk",
            Self::LongQueue => "slow: long queue",
            Self::SkippedSnapshot => "slow: skipped snapshot",
            Self::QueuedSnapshot => "slow: queued snapshot",
            Self::SlowDisks => "slow: disks",
        }
    }
}

/// What happens to the instances of an application that all have the same settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// A new instance starts, and the oldest one stops.
    Deploy,
    /// Three instances start, and the three voters stop together.
    Scale,
    /// All instances stop, and start again.
    Pause,
    /// A machine is lost, and another one starts later.
    LostMachine,
    /// An instance restarts with an empty disk and no id.
    LostDisk,
    /// An instance is cut off until the cluster has forgotten it.
    Absence,
    /// An instance has served alone before it gets the settings of the others.
    EarlierStart,
    /// A copy of a directory starts beside its member, and again while that member is down.
    Copy,
}

impl Change {
    const ALL: [Self; 8] = [
        Self::Deploy,
        Self::Scale,
        Self::Pause,
        Self::LostMachine,
        Self::LostDisk,
        Self::Absence,
        Self::EarlierStart,
        Self::Copy,
    ];
}

/// A bad day of such instances: see `world/outages.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    RecoveryInPartition,
    CachedAnswers,
    KillingDeploy,
    AbsentSurvivor,
    PausedSuccessors,
    CutAnswer,
    LeftoverMember,
    EmptyCluster,
    TwoRecoveries,
    AbandonedRecovery,
    Choice,
    UnfinishedChoice,
    RepeatedChoice,
    ChoiceOfMinority,
    /// The instances have no lasting disks: see `world/epochs.rs`.
    Diskless(Diskless),
}

/// A day of instances that start from the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Diskless {
    ScaleToZero,
    CrashOfAll,
    IsolatedOwner,
    PausedOwner,
    Survivors,
    OffAndOn,
    WrongKey,
    RacyBucket,
    /// It has a test of its own, and is not among [`Outage::ALL`].
    StaleSurvivor,
}

impl Outage {
    pub(crate) const ALL: [Self; 22] = [
        Self::RecoveryInPartition,
        Self::CachedAnswers,
        Self::KillingDeploy,
        Self::AbsentSurvivor,
        Self::PausedSuccessors,
        Self::CutAnswer,
        Self::Diskless(Diskless::ScaleToZero),
        Self::Diskless(Diskless::CrashOfAll),
        Self::Diskless(Diskless::IsolatedOwner),
        Self::Diskless(Diskless::PausedOwner),
        Self::Diskless(Diskless::Survivors),
        Self::LeftoverMember,
        Self::EmptyCluster,
        Self::TwoRecoveries,
        Self::Diskless(Diskless::OffAndOn),
        Self::Diskless(Diskless::WrongKey),
        Self::Diskless(Diskless::RacyBucket),
        Self::AbandonedRecovery,
        Self::Choice,
        Self::UnfinishedChoice,
        Self::RepeatedChoice,
        Self::ChoiceOfMinority,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::RecoveryInPartition => "outage: recovery in a partition",
            Self::CachedAnswers => "outage: cached answers of DNS",
            Self::KillingDeploy => "outage: a deploy that kills",
            Self::AbsentSurvivor => "outage: a stopped survivor",
            Self::PausedSuccessors => "outage: paused successors",
            Self::CutAnswer => "outage: a cut answer of DNS",
            Self::Diskless(Diskless::ScaleToZero) => "without disks: down to zero and back",
            Self::Diskless(Diskless::CrashOfAll) => "without disks: a crash of all",
            Self::Diskless(Diskless::IsolatedOwner) => "without disks: an isolated owner",
            Self::Diskless(Diskless::PausedOwner) => "without disks: a paused owner",
            Self::Diskless(Diskless::Survivors) => "without disks: takeovers with survivors",
            Self::LeftoverMember => "outage: a leftover member",
            Self::EmptyCluster => "outage: an empty cluster",
            Self::TwoRecoveries => "outage: two recoveries",
            Self::AbandonedRecovery => "outage: an abandoned recovery",
            Self::Choice => "outage: a choice between two clusters",
            Self::UnfinishedChoice => "outage: the survivor of a choice stays away",
            Self::RepeatedChoice => "outage: a choice is repeated without its survivor",
            Self::ChoiceOfMinority => "outage: a choice without most voters",
            Self::Diskless(Diskless::OffAndOn) => "without disks: the setting off and on",
            Self::Diskless(Diskless::WrongKey) => "without disks: a wrong key",
            Self::Diskless(Diskless::RacyBucket) => "without disks: a race in the bucket",
            Self::Diskless(Diskless::StaleSurvivor) => "without disks: a recovery from a stale survivor",
        }
    }
}

/// One run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// Where the nodes keep a continuous archive, if they do.
    pub(crate) archive: Option<crate::archive::Place>,
    pub(crate) nodes: usize,
    /// Nodes that may join later.
    pub(crate) spares: usize,
    /// Whether they join as read replicas.
    pub(crate) has_replicas: bool,
    pub(crate) clients_per_node: usize,
    /// How long faults are injected.
    pub(crate) unsafe_for: Duration,
    pub(crate) faults: Vec<Fault>,
    /// The longest time between two faults.
    pub(crate) fault_every_ms: u64,
    pub(crate) latency_ms_max: u64,
    /// The bandwidth of each link while faults are injected.
    pub(crate) bandwidth: Bandwidth,
    /// Takes the place of the faults.
    pub(crate) slowness: Option<Slowness>,
    /// Takes the place of the faults: see `world/deposed_leaders.rs`.
    pub(crate) deposes_leaders: bool,
    /// With any of these, the nodes have `cluster.voters`, and faults happen only during changes.
    pub(crate) changes: Vec<Change>,
    /// Takes the place of the faults, the clients and the checks.
    pub(crate) outage: Option<Outage>,
    pub(crate) snapshot_after_entries: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) workload: Workload,
    /// The difference between the longest and the shortest election timeout.
    pub(crate) election_spread_ms: u64,
    /// The number of revisions that the cluster keeps.
    pub(crate) kept_revisions: u64,
    /// The largest jump of a wall clock.
    pub(crate) clock_jump_hours: i64,
    /// The founders start with an earlier release, and are upgraded by their first restart.
    pub(crate) rolling: bool,
    /// The machine version of that release.
    pub(crate) old_version: MachineVersion,
}

/// The machine version of the last release.
const LAST_RELEASED: MachineVersion = MachineVersion::ELEVENTH;

/// Returns the newest released machine version that this code can upgrade.
fn last_earlier_version() -> MachineVersion {
    // While the last release has the newest version, its nodes are those of every other run.
    MachineVersion::new(LAST_RELEASED.get().min(MachineVersion::NEWEST.get() - 1))
}

/// Returns the machine version of an earlier release. The first release has version 2, and each later one the next.
fn released_version(seed: u64) -> MachineVersion {
    let latest = last_earlier_version().get();
    let offset = seed / 2 % u64::from(latest - 1);
    MachineVersion::new(2 + u8::try_from(offset).expect("it is below a version"))
}

impl Plan {
    /// Returns the plan of a seed. The order of the draws must not change.
    pub(crate) fn from_seed(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let nodes = *random.pick(&[1, 3, 3, 3, 5]);
        let first = Fault::ALL.iter().take(Fault::FIRST);
        let mut faults: Vec<_> = first.copied().filter(|_| random.chance(50)).collect();
        if faults.is_empty() {
            faults.push(*random.pick(&Fault::ALL[..Fault::FIRST]));
        }
        let mut plan = Self {
            seed,
            archive: None,
            nodes,
            spares: random.index(3),
            has_replicas: false,
            clients_per_node: random.index(3) + 1,
            unsafe_for: random.millis(3_000..10_000),
            faults,
            fault_every_ms: *random.pick(&[400, 1_000, 2_500]),
            latency_ms_max: *random.pick(&[2, 4, 30]),
            bandwidth: Bandwidth::FAST,
            slowness: None,
            deposes_leaders: false,
            changes: Vec::new(),
            outage: None,
            snapshot_after_entries: *random.pick(&[20, 100, 100_000]),
            segment_bytes: *random.pick(&[8 << 10, 64 << 10, 1 << 20]),
            workload: Workload::draw(&mut random),
            election_spread_ms: 0,
            kept_revisions: 0,
            clock_jump_hours: 0,
            rolling: seed.is_multiple_of(2),
            old_version: released_version(seed),
        };
        plan.workload.featured = plan.rolling;
        plan.workload.data = Data::draw(&mut random);
        if seed % RESTORES_EVERY == RESTORES_AT {
            plan.workload.data = Data::none();
            plan.workload.restore();
        }
        plan.faults
            .extend(random.chance(50).then_some(Fault::LateAnswers));
        plan.kept_revisions = *random.pick(&[200, 1_000]);
        if nodes == 1 {
            // It decides alone until others have joined.
            plan.faults.extend([Fault::Join, Fault::IsolateLeader]);
            // Without a network, clients would send thousands of requests.
            plan.workload.think_ms = plan.workload.think_ms.max(SINGLE_NODE_THINK_MS);
        }
        // Nodes with nearly equal timeouts often become candidates at the same time.
        plan.election_spread_ms = *random.pick(&[500, 500, 60]);
        plan.faults.extend(random.chance(50).then_some(Fault::BytesRot));
        if plan.workload.restorers == 0 {
            plan.workload.data.draw_quotas(&mut random);
            // The model does not know the size of compressed values.
            let data = &mut plan.workload.data;
            data.has_packed_values = data.quota.max_storage_bytes.is_none() && random.chance(40);
        }
        plan.clock_jump_hours = *random.pick(&[1, 12]);
        plan.workload.has_election = plan.workload.restorers == 0 && random.chance(35);
        if random.chance(25) {
            plan.bandwidth.bytes_per_ms = *random.pick(&[250, 1_000]);
        }
        plan.workload.remote_percent = *random.pick(&[0, 50, 50, 100]);
        plan.specialize();
        plan
    }

    /// Turns the plan into the special kind that its seed stands for, if there is one.
    fn specialize(&mut self) {
        match self.seed % SPECIAL_EVERY {
            LATE_ANSWERS_AT => self.answer_late(),
            OLDER_COPIES_AT => self.copy_directories(),
            GROWTH_AT => self.grow(),
            ROTTING_AT => self.rot(),
            REMOVALS_AT => self.shrink(),
            TRANSACTIONS_AT => self.add_transactions(),
            JOBS_AT => (self.nodes, self.workload.has_jobs) = (self.nodes.max(3), true),
            SLOWNESS_AT => self.slow_down(),
            // The watchers must see all changes of a crowd before they are compacted.
            CROWDS_AT => (self.workload.crowds, self.kept_revisions) = (2, 1_000),
            _ if self.seed % REPLICAS_EVERY == REPLICAS_AT => self.add_replicas(),
            _ if self.seed % REPLICAS_EVERY == DEPLOYS_AT => self.deploy(),
            _ if self.seed % REPLICAS_EVERY == OUTAGES_AT => self.have_outage(),
            _ if self.seed % REPLICAS_EVERY == DEPOSED_LEADERS_AT => self.depose_leaders(),
            _ if self.seed % HTTP_EVERY == HTTP_AT => self.add_http(),
            _ => {}
        }
    }

    /// Lets clients of the HTTP routes contend with those of handles. A third of these runs begin with an earlier release.
    fn add_http(&mut self) {
        (self.nodes, self.spares, self.clients_per_node) = (3, 0, 1);
        self.faults.retain(|fault| *fault != Fault::Remove);
        self.faults.push(Fault::IsolateLeader);
        (self.rolling, self.old_version) = (self.seed / HTTP_EVERY % 3 == 1, last_earlier_version());
        self.workload.featured = false;
        (self.workload.has_http, self.workload.has_election) = (true, false);
        (self.workload.patience, self.workload.think_ms) = (Duration::from_secs(1), 400);
    }

    /// Lets two read replicas join three voters at the start. They have clients, and meet all faults except removals.
    fn add_replicas(&mut self) {
        (self.nodes, self.spares, self.has_replicas) = (3, 2, true);
        self.faults.retain(|fault| *fault != Fault::Remove);
    }

    /// Restricts the plan to half of all changes. Each of them needs at most three new machines.
    fn deploy(&mut self) {
        let mut random = Random::new(!self.seed);
        let mut left = Change::ALL.to_vec();
        self.changes = (0..4)
            .map(|_| left.swap_remove(random.index(left.len())))
            .collect();
        (self.nodes, self.spares, self.clients_per_node) = (*random.pick(&[3, 6]), 3 * self.changes.len(), 1);
        if self.has_rival_founders() {
            self.nodes = 6;
        }
        self.faults = vec![
            Fault::Partition,
            Fault::OneWay,
            Fault::IsolateLeader,
            Fault::Turbulence,
            Fault::Resets,
        ];
        // The times of the leader are multiples of the longest election timeout.
        self.election_spread_ms = 100;
        self.workload.think_ms = self.workload.think_ms.max(400);
        // Remote handles would have the addresses of all machines, most of which do not run.
        self.workload.remote_percent = 0;
    }

    /// Restricts the plan to one outage.
    fn have_outage(&mut self) {
        let turn =
            usize::try_from(self.seed / REPLICAS_EVERY % Outage::ALL.len() as u64).expect("it is small");
        self.outage = Some(Outage::ALL[turn]);
        (self.nodes, self.spares, self.rolling) = (3, 8, false);
        (self.election_spread_ms, self.workload.patience) = (100, Duration::from_secs(1));
    }

    /// Returns whether the first instances start in two groups, each of which could form a cluster.
    pub(crate) const fn has_rival_founders(&self) -> bool {
        self.seed % 3 == 1
    }

    /// Returns whether the node of a seat is a read replica.
    pub(crate) const fn is_replica(&self, seat: usize) -> bool {
        self.has_replicas && seat >= self.nodes
    }

    /// Adds transactions as closures. Their clients use a remote handle and that of their node.
    pub(crate) fn add_transactions(&mut self) {
        self.nodes = self.nodes.max(3);
        (self.workload.has_transactions, self.workload.remote_percent) = (true, 100);
    }

    /// Restricts the plan to one kind of slowness. The writes of the clients need a small part of a slow link.
    fn slow_down(&mut self) {
        let (slowness, think_ms) = match self.seed / SPECIAL_EVERY % 7 {
            0 => (Slowness::LargeEntry, 1_500),
            1 => (Slowness::LongSnapshot, 200),
            2 => (Slowness::StalledDisk, 400),
            3 => (Slowness::LongQueue, 1_500),
            4 => (Slowness::SkippedSnapshot, 400),
            5 => (Slowness::QueuedSnapshot, 200),
            _ => (Slowness::SlowDisks, 1_500),
        };
        self.slowness = Some(slowness);
        (self.nodes, self.spares, self.clients_per_node) = (3, 0, 1);
        (self.snapshot_after_entries, self.segment_bytes) = (20, 64 << 10);
        self.election_spread_ms = 500;
        (self.workload.data, self.workload.has_election) = (Data::none(), false);
        (self.workload.weights, self.workload.remote_percent) = ([6, 0, 2, 1, 1, 1, 0], 0);
        (self.workload.think_ms, self.workload.burst) = (think_ms, 1);
        if slowness == Slowness::SlowDisks {
            self.nodes = if self.seed / SPECIAL_EVERY % 3 == 1 { 5 } else { 3 };
            self.workload.patience = concord_core::options::REQUEST_TIMEOUT;
        }
    }

    /// Restricts the plan to late answers, with many reads that begin shortly before the answers arrive.
    fn answer_late(&mut self) {
        (self.nodes, self.spares, self.clients_per_node) = (3, 0, 3);
        self.faults = vec![Fault::LateAnswers];
        self.unsafe_for = Duration::from_secs(20);
        self.workload.data = Data::none();
        self.workload.weights = [3, 0, 1, 4, 2, 0, 0];
        self.workload.patience = Duration::from_millis(300);
        (self.workload.keys, self.workload.think_ms) = (1, 50);
        // A remote handle would leave the deposed leader.
        self.workload.remote_percent = 0;
    }

    /// Restricts the plan to deposed leaders, with the same reads. The cluster has replicas, grows, or begins with five voters.
    fn depose_leaders(&mut self) {
        self.answer_late();
        self.deposes_leaders = true;
        self.rolling = false;
        self.workload.featured = false;
        self.workload.has_election = false;
        self.clients_per_node = 2;
        let variant = self.seed / REPLICAS_EVERY % 3;
        self.has_replicas = variant == 0;
        self.nodes = if variant == 2 { 5 } else { 3 };
        self.spares = if variant == 1 { 2 } else { 1 };
    }

    /// Restricts the plan to a follower that restarts with an older copy of its data directory.
    fn copy_directories(&mut self) {
        (self.nodes, self.spares) = (3, 0);
        self.faults = vec![Fault::OlderCopy, Fault::ClockJump];
        self.unsafe_for = Duration::from_secs(10);
    }

    /// Restricts the plan to rotting bytes, with many files. Two of the five nodes can be damaged at once.
    fn rot(&mut self) {
        (self.nodes, self.spares, self.clients_per_node) = (5, 0, 1);
        self.faults = vec![Fault::BytesRot, Fault::BytesRot, Fault::Kill];
        self.fault_every_ms = 1_000;
        self.unsafe_for = Duration::from_secs(12);
        (self.snapshot_after_entries, self.segment_bytes) = (100, 8 << 10);
        self.workload.think_ms = self.workload.think_ms.max(50);
    }

    /// Restricts the plan to removals, half of which a power cut interrupts. The network is slow, so that a new leader
    /// needs long to apply its log.
    fn shrink(&mut self) {
        (self.nodes, self.spares, self.clients_per_node) = (5, 2, 1);
        self.faults = vec![Fault::Join, Fault::Remove, Fault::Remove, Fault::Remove];
        (self.fault_every_ms, self.latency_ms_max) = (2_500, 30);
        self.unsafe_for = Duration::from_secs(20);
        self.workload.think_ms = self.workload.think_ms.max(200);
    }

    /// Restricts the plan to a single node that two others join. It is then cut off, and they continue without it.
    fn grow(&mut self) {
        (self.nodes, self.spares, self.clients_per_node) = (1, 2, 3);
        self.faults = vec![Fault::Join, Fault::IsolateLeader];
        self.fault_every_ms = 2_500;
        self.unsafe_for = Duration::from_secs(15);
        self.workload.think_ms = SINGLE_NODE_THINK_MS;
    }
}
