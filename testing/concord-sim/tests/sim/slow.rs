//! Runs with slow links, slow disks or a stalled disk, and no other fault. The cluster must make progress while they last, and a node
//! that cannot serve must not be ready.

use std::time::Duration;

use concord_checks::history::Call;
use concord_checks::random::Random;
use concord_core::{Command, Key, Lifetime, Value};
use concord_raft::status::{NodeStatus, Role};

use crate::network::Bandwidth;
use crate::plan::Slowness;
use crate::workload::replica;
use crate::world::World;

pub(crate) const BOUND: Duration = Duration::from_secs(30);
/// The interval between two checks of the nodes.
const STEP: Duration = Duration::from_millis(100);
/// How long a leader may commit nothing before every node must be unready.
const UNCOMMITTED_MS: u64 = 6_500;
/// How long a write may hang before its node must be unready.
const STALLED: Duration = Duration::from_millis(2_500);
const LARGE_KEY: &str = "large";

/// Injects the slowness, and returns when the cluster has coped with it.
pub(crate) fn run(world: &mut World, slowness: Slowness) -> Result<(), String> {
    world.run_until("all nodes are ready", BOUND, World::is_whole)?;
    world.trace().mark(slowness.name());
    let mut random = Random::new(world.plan().seed ^ 0x510);
    match slowness {
        Slowness::LargeEntry => send_large_entry(world, 0, &mut random),
        Slowness::LongQueue => send_large_entry(world, 3_000, &mut random),
        Slowness::LongSnapshot => send_long_snapshot(world, &mut random),
        Slowness::SkippedSnapshot => world.skip_snapshot(),
        Slowness::QueuedSnapshot => world.queue_snapshot(),
        Slowness::SlowDisks => world.slow_down_disks(),
        Slowness::StalledDisk => stall_disk(world, &mut random),
    }
}

/// One write needs more than ten seconds on each link. It must be committed in that time, without an election.
fn send_large_entry(world: &mut World, queue_ms: u64, random: &mut Random) -> Result<(), String> {
    let (bytes_per_ms, travel_ms) = (random.within(8..16), random.within(11_000..14_000));
    world.network().set_bandwidth(Bandwidth {
        bytes_per_ms,
        queue_ms,
    });
    let (leader, before) = leader_of(world)?;
    let through = if random.chance(70) {
        leader
    } else {
        (leader + 1) % 3
    };
    put_large(world, through, bytes_per_ms * travel_ms, random);
    let hops = if through == leader { 1 } else { 2 };
    let end_ms = world.now_ms() + hops * travel_ms * 5 / 4 + 3_000;
    let (mut committed, mut committed_ms) = (before.commit_index, world.now_ms());
    let (began_ms, mut was_ready) = (world.now_ms(), false);
    while !all_have_large(world) {
        if world.now_ms() > end_ms {
            let state = world.describe();
            return Err(format!(
                "liveness: a large entry was not committed in its time; {state}"
            ));
        }
        world.run_for(STEP)?;
        let status = status_of(world, leader);
        if status.term != before.term {
            return Err(format!(
                "liveness: a slow link caused an election; {}",
                world.describe()
            ));
        }
        if status.commit_index != committed || status.last_index == committed {
            (committed, committed_ms) = (status.commit_index, world.now_ms());
        }
        let is_stuck = world.now_ms() - committed_ms > UNCOMMITTED_MS;
        let is_forwarding = (UNCOMMITTED_MS..travel_ms).contains(&(world.now_ms() - began_ms));
        let cannot_write = |number| is_stuck || (is_forwarding && number == through);
        let mut statuses = world.statuses().into_iter();
        let ready = statuses.find(|(number, status)| cannot_write(*number) && status.is_ready());
        // Once is allowed: the node may have the entry, and its answer may be on its way.
        if std::mem::replace(&mut was_ready, ready.is_some())
            && let Some((number, _)) = ready
        {
            return Err(format!(
                "readiness: node {number} is ready, but none of its writes can be committed"
            ));
        }
    }
    Ok(())
}

/// A follower needs a snapshot, and the leader takes several more while it travels. One must be enough.
fn send_long_snapshot(world: &mut World, random: &mut Random) -> Result<(), String> {
    let (bytes_per_ms, travel_ms) = (random.within(40..60), random.within(3_000..5_000));
    let (leader, _) = leader_of(world)?;
    let follower = (leader + 1 + random.index(2)) % 3;
    put_large(world, leader, bytes_per_ms * travel_ms, random);
    world.run_until("the store is large", BOUND, |world| all_have_large(world))?;
    world.network().block(leader, follower, true);
    world.run_until("the follower needs a snapshot", BOUND, |world| {
        status_of(world, leader).purged_index > status_of(world, follower).last_index
    })?;
    let slow = Bandwidth {
        bytes_per_ms,
        queue_ms: 0,
    };
    world.network().set_link_bandwidth(leader, follower, slow);
    world.network().block(leader, follower, false);
    let bound = Duration::from_millis(travel_ms * 2 + 3_000);
    world.run_until("the follower has caught up on its slow link", bound, |world| {
        status_of(world, follower).applied_index >= status_of(world, leader).commit_index
    })
}

/// A disk completes no write for longer than any stream waits. Its node must name it, and the others must serve.
fn stall_disk(world: &mut World, random: &mut Random) -> Result<(), String> {
    let victim = random.index(3);
    world.disk(victim).stall();
    let last = status_of(world, victim).last_index;
    world.run_until("the stalled disk has a write", BOUND, |world| {
        status_of(world, victim).last_index > last
    })?;
    world.run_for(STALLED)?;
    let end_ms = world.now_ms() + random.within(4_000..12_000);
    while world.now_ms() < end_ms {
        let status = status_of(world, victim);
        if !status
            .unready
            .as_ref()
            .is_some_and(|reason| reason.contains("disk"))
        {
            return Err(format!(
                "readiness: node {victim} does not name its stalled disk: {:?}",
                status.unready
            ));
        }
        world.run_for(STEP)?;
    }
    world.run_until("the nodes with working disks are ready", BOUND, |world| {
        let statuses = world.statuses();
        statuses
            .iter()
            .all(|(number, status)| *number == victim || status.is_ready())
    })?;
    world.disk(victim).heal();
    Ok(())
}

/// Writes random bytes, which no snapshot can compress. The history records an unknown outcome.
fn put_large(world: &World, through: usize, size_bytes: u64, random: &mut Random) {
    let bytes: Vec<u8> = (0..size_bytes / 8)
        .flat_map(|_| random.bits().to_le_bytes())
        .collect();
    let command = Command::Put {
        key: Key::new(LARGE_KEY).expect("a short key"),
        value: Value::binary(bytes).into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    let _ = world
        .clients()
        .history
        .begin_request(Call::Command(command.clone()));
    let (_, node) = world.nodes().remove(through);
    world.spawn_at(through, async move {
        // The state of the nodes shows the outcome.
        let _ = node.perform(command, BOUND).await;
    });
}

fn all_have_large(world: &World) -> bool {
    let nodes = world.nodes();
    nodes
        .iter()
        .all(|(_, node)| replica(node).published().view.get(LARGE_KEY.as_bytes()).is_some())
}

/// Returns the status of a node. All nodes run.
pub(crate) fn status_of(world: &World, number: usize) -> NodeStatus {
    world.statuses().remove(number).1
}

pub(crate) fn leader_of(world: &World) -> Result<(usize, NodeStatus), String> {
    let mut statuses = world.statuses().into_iter();
    let leader = statuses.find(|(_, status)| status.role == Role::Leader);
    leader.ok_or_else(|| format!("liveness: no node leads; {}", world.describe()))
}
