//! One run from one seed: forms a cluster, injects faults, ends them, and checks the history.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_checks::ledger::Ledger;
use concord_checks::quotas::{self, Limited};
use concord_checks::{answers, elections, guards, leases, linearizability, locks, revisions};
use concord_core::{Command, Compaction, NamespaceEdit, NamespaceQuota, PolicyChange, Settings};
use concord_raft::read::ReadConsistency;
use tokio::time::Instant;

use crate::checks::replicas;
use crate::panics;
use crate::plan::Plan;
use crate::slow;
use crate::trace::Trace;
use crate::workload::StoreLike;
use crate::world::World;

/// How long the cluster may take to form, and to serve again after all faults have ended.
const LIVENESS_BOUND: Duration = Duration::from_secs(30);

/// How long the clients continue after the cluster has recovered. Time without faults costs most and finds least.
const CALM: Duration = Duration::from_millis(500);

/// How long after all other activity the last lease must have expired.
const LEASES_BOUND: Duration = Duration::from_secs(4);

/// The results of a run without a violation.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) trace: Trace,
    pub(crate) operations: usize,
    pub(crate) answered: usize,
    pub(crate) terms_led: usize,
    pub(crate) states_compared: u64,
    pub(crate) simulated: Duration,
}

/// The violation of an invariant.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) plan: Plan,
    pub(crate) reason: String,
    pub(crate) last_lines: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            plan,
            reason,
            last_lines,
        } = self;
        write!(
            f,
            "seed {:#x}: {reason}\nlast events:\n{last_lines}plan: {plan:?}",
            plan.seed
        )
    }
}

/// Runs a plan, and checks its history.
pub(crate) fn run<M: StoreLike>(plan: Plan) -> Result<Report, Box<Violation>> {
    panics::watch();
    let mut world = World::<M>::new(plan.clone());
    let outcome = run_phases(&mut world).and_then(|()| check(&world));
    match outcome {
        Ok(()) => {
            let (operations, answered) = world.clients().history.counted();
            Ok(Report {
                trace: world.trace().clone(),
                operations,
                answered,
                terms_led: world.replicas.terms_led(),
                states_compared: world.replicas.compared,
                simulated: Duration::from_millis(world.now_ms()),
            })
        }
        Err(reason) => Err(Box::new(Violation {
            plan,
            reason,
            last_lines: world.trace().last_lines(),
        })),
    }
}

fn run_phases<M: StoreLike>(world: &mut World<M>) -> Result<(), String> {
    world.start_founders();
    world.run_until("a cluster", LIVENESS_BOUND, |world| {
        world.is_founded() && world.statuses().iter().any(|(_, status)| status.is_ready())
    })?;
    limit_history(world)?;
    set_quotas(world)?;
    match world.plan().slowness {
        Some(slowness) => slow::run(world, slowness)?,
        None => {
            world.network().set_bandwidth(world.plan().bandwidth);
            world.inject_faults()?;
        }
    }
    world.heal();
    recover(world)?;
    world.run_until("all are the newest machine", LIVENESS_BOUND, |world| {
        world.is_raised()
    })?;
    // First with clients and without faults, then without clients.
    world.run_for(CALM)?;
    use_all_nodes(world)?;
    settle(world)
}

/// Waits until all nodes are ready after the faults.
fn recover<M: StoreLike>(world: &mut World<M>) -> Result<(), String> {
    let wait = |world: &mut World<M>| world.run_until("all nodes are ready", LIVENESS_BOUND, World::is_whole);
    match wait(world) {
        Err(reason) if reason.starts_with("liveness") && world.redirect_joiners() => wait(world),
        waited => waited,
    }
}

/// Sets how many revisions the cluster keeps. Every run then has automatic compactions, and its snapshots stay small.
fn limit_history<M: StoreLike>(world: &mut World<M>) -> Result<(), String> {
    let kept_revisions = world.plan().kept_revisions;
    let compaction = Compaction {
        keep_revisions: Some(kept_revisions),
        ..Settings::INITIAL.compaction
    };
    let settings = Settings {
        compaction,
        ..Settings::INITIAL
    };
    let watches = &world.clients().watches;
    watches.with(|observed| observed.kept_revisions = Some(kept_revisions));
    send(world, "history is limited", &Command::Configure(settings)).map(drop)
}

/// Sets the quotas of the plan. They hold until the end.
fn set_quotas<M: StoreLike>(world: &mut World<M>) -> Result<(), String> {
    let limited = world.plan().workload.data.limited();
    if limited.is_empty() {
        return Ok(());
    }
    let edit = |(namespace, quota): &(&'static str, NamespaceQuota)| NamespaceEdit {
        namespace: Bytes::from_static(namespace.as_bytes()),
        quota: *quota,
        delete_keys: false,
    };
    let change = PolicyChange::unjudged(Vec::new()).with_namespaces(limited.iter().map(edit).collect());
    let since = send(world, "quotas are set", &Command::EditPolicy(change))?;
    let limited = limited.into_iter().map(|(namespace, quota)| Limited {
        namespace,
        quota,
        since,
    });
    world.limited = limited.collect();
    Ok(())
}

/// Sends a command until it is answered. Returns the revision in the answer.
fn send<M: StoreLike>(world: &mut World<M>, what: &str, command: &Command) -> Result<u64, String> {
    let revision = Arc::new(AtomicU64::new(0));
    let (number, node) = world.nodes().remove(0);
    let (request, answered) = (command.to_bytes(), Arc::clone(&revision));
    world.spawn_at(number, async move {
        let patience = Duration::from_secs(1);
        loop {
            if let Ok(reply) = node.propose(request.clone(), Instant::now() + patience).await {
                answered.store(answers::revision_of(&reply), Ordering::Relaxed);
                return;
            }
        }
    });
    world.run_until(what, LIVENESS_BOUND, |_| revision.load(Ordering::Relaxed) > 0)?;
    Ok(revision.load(Ordering::Relaxed))
}

/// Writes and reads every key through every node. All requests must succeed.
fn use_all_nodes<M: StoreLike>(world: &mut World<M>) -> Result<(), String> {
    let before = world.clients().history.answered();
    let mut clients = world.clients().clone();
    clients.workload.patience = Duration::from_secs(20);
    let done = Arc::new(AtomicUsize::new(0));
    // A requested removal may still happen during a request.
    let nodes: Vec<_> = world
        .nodes()
        .into_iter()
        .filter(|(number, _)| !world.may_be_removed(*number))
        .collect();
    let expected = nodes.len();
    for (number, node) in nodes {
        let (clients, done) = (clients.clone(), Arc::clone(&done));
        world.spawn_at(number, async move {
            for key in 0..clients.workload.keys {
                let _ = clients.write(&node, number, key, clients.last_write()).await;
                let _ = clients.get(&node, number, key, ReadConsistency::Strong).await;
                let _ = clients.get(&node, number, key, ReadConsistency::Leader).await;
            }
            done.fetch_add(1, Ordering::Relaxed);
        });
    }
    world.run_until("every node serves", LIVENESS_BOUND, |_| {
        done.load(Ordering::Relaxed) == expected
    })?;
    let answered = world.clients().history.answered() - before;
    let requests = expected * clients.workload.keys * 3;
    if answered < requests {
        return Err(format!(
            "liveness: {answered} of {requests} last requests were answered; {}",
            world.describe()
        ));
    }
    Ok(())
}

/// Waits until all replicas have the same state, without clients.
fn settle<M: StoreLike>(world: &mut World<M>) -> Result<(), String> {
    world.stop_clients();
    world.run_until("all replicas have applied the same", LIVENESS_BOUND, |world| {
        let states: Vec<_> = world
            .nodes()
            .iter()
            .filter(|(number, _)| !world.may_be_removed(*number))
            .map(|(_, node)| replicas::fingerprint::<M>(&node.published().view))
            .collect();
        states.windows(2).all(|pair| pair[0] == pair[1])
    })?;
    // I25: all leases must expire, also if a clock is behind. Clients have stopped renewing them, and no TTL exceeds 2 s.
    world.run_until("all leases have ended", LEASES_BOUND, |world| {
        let nodes = world.nodes();
        let mut staying = nodes.iter().filter(|(number, _)| !world.may_be_removed(*number));
        staying.all(|(_, node)| node.published().view.lease_count() == 0)
    })?;
    let watches = world.clients().watches.clone();
    watches.with(|observed| observed.without_pauses = true);
    world.run_until("all watchers have seen everything", LIVENESS_BOUND, |world| {
        let nodes = world.nodes();
        let mut staying = nodes.iter().filter(|(number, _)| !world.may_be_removed(*number));
        staying.all(|(number, node)| watches.have_reached(*number, node.published().view.revision()))
    })
}

fn check<M: StoreLike>(world: &World<M>) -> Result<(), String> {
    let history = world.clients().history.operations();
    let eventual = world.clients().history.eventual_reads();
    revisions::check(&history)?;
    revisions::check_views(&history, &eventual)?;
    linearizability::check(&history).map_err(|verdict| format!("I5, I6 or I7: {verdict:?}"))?;
    check_requests(world)
}

/// Checks requests with many keys against the changes that watchers received.
fn check_requests<M: StoreLike>(world: &World<M>) -> Result<(), String> {
    let clients = world.clients();
    clients.watches.check()?;
    let (requests, acquired) = (clients.history.requests(), clients.history.acquired());
    let (ledger, clock, seen_ms) = clients.watches.with(|observed| {
        Ledger::new(observed).map(|ledger| (ledger, observed.clock.clone(), observed.seen_ms.clone()))
    })?;
    let counts = answers::check(&requests, &ledger)?;
    let ended = leases::check(&requests, &ledger, &clock)?;
    let in_time = if world.keeps_leases() {
        leases::check_in_time(&requests, &ledger, &seen_ms)?
    } else {
        0
    };
    let lock_changes = locks::check(&acquired, &ledger)?;
    let election = elections::check(&clients.history.sightings(), &ledger)?;
    let guarded = guards::check(&requests, &ledger)?;
    let trace = world.trace();
    for limited in &world.limited {
        trace.mark_times("checked: quota used up", quotas::check(limited, &ledger)?);
        let writes = clients
            .watches
            .with(|observed| quotas::check_rate(limited, &ledger, observed))?;
        trace.mark_times("checked: write under a rate limit", writes);
    }
    trace.mark_times("checked: answer explained", counts.explained);
    trace.mark_times("checked: answer compacted", counts.unseen);
    trace.mark_times("checked: unknown outcome was applied", counts.unknown_but_applied);
    trace.mark_times("checked: lease expired", ended);
    trace.mark_times("checked: lease lasted its time", in_time);
    trace.mark_times("checked: lock changed its holder", lock_changes);
    trace.mark_times("checked: observer saw a new leader", election.successions);
    trace.mark_times("checked: value proclaimed", election.proclaimed);
    trace.mark_times("checked: guarded write", guarded);
    let (compared, jumps) = clients
        .watches
        .with(|observed| (observed.compared, observed.jumps));
    trace.mark_times("watch: event compared", compared);
    trace.mark_times("watch: behind compaction", jumps);
    trace.mark_times("index compared with all records", world.replicas.indexes_compared);
    trace.mark_times("view of a restored backup", world.replicas.backups_seen);
    Ok(())
}
