//! One run from one seed: forms a cluster, injects faults, ends them, and checks the history.

use std::sync::Arc;
use std::time::Duration;

use concord_checks::elections::ELECTION;
use concord_checks::ledger::Ledger;
use concord_checks::locks::{FENCED, LOCK};
use concord_checks::quotas::{self, Limited};
use concord_checks::{answers, elections, leases, linearizability, locks, revisions};
use concord_core::{Command, Compaction, Settings};
use concord_kv::read::ReadConsistency;
use concord_kv::{Concord, Error, ErrorKind};
use parking_lot::Mutex;

use crate::checks::replicas;
use crate::panics;
use crate::plan::Plan;
use crate::slow;
use crate::trace::Trace;
use crate::workload::jobs::JOBS;
use crate::workload::transactions::TABLES;
use crate::workload::{http, replica};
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
pub(crate) fn run(plan: Plan) -> Result<Report, Box<Violation>> {
    panics::watch();
    let mut world = World::new(plan.clone());
    let outcome = match plan.outage {
        Some(outage) => world.run_outage(outage),
        None => run_phases(&mut world).and_then(|()| check(&world)),
    };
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

fn run_phases(world: &mut World) -> Result<(), String> {
    world.start_founders();
    world.run_until("a cluster", LIVENESS_BOUND, |world| {
        world.is_founded() && world.statuses().iter().any(|(_, status)| status.is_ready())
    })?;
    limit_history(world)?;
    create_tenants(world)?;
    match world.plan().slowness {
        Some(slowness) => slow::run(world, slowness)?,
        None if world.plan().deposes_leaders => world.depose_leaders()?,
        None if !world.plan().changes.is_empty() => world.change_instances()?,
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
    if world.plan().workload.has_http {
        world.cut_one_off()?;
        recover(world)?;
        for number in 0..world.plan().nodes {
            world.restart_gracefully(number, LIVENESS_BOUND)?;
            recover(world)?;
        }
    }
    // First with clients and without faults, then without clients.
    world.run_for(CALM)?;
    use_all_nodes(world)?;
    settle(world)?;
    crate::archive::check(world)
}

/// Waits until all nodes are ready after the faults.
fn recover(world: &mut World) -> Result<(), String> {
    let wait = |world: &mut World| world.run_until("all nodes are ready", LIVENESS_BOUND, World::is_whole);
    match wait(world) {
        Err(reason) if reason.starts_with("liveness") && world.redirect_joiners() => wait(world),
        waited => waited,
    }
}

/// Sets how many revisions the cluster keeps. Every run then has automatic compactions, and its snapshots stay small.
fn limit_history(world: &mut World) -> Result<(), String> {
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
    retry(world, "history is limited", move |db| async move {
        db.perform(Command::Configure(settings), db.request_timeout())
            .await
            .map(drop)
    })
}

/// Creates the tenants of the plan. Their quotas hold until the end.
fn create_tenants(world: &mut World) -> Result<(), String> {
    for (namespace, quota) in world.plan().workload.data.limited() {
        let since = retry(world, "a tenant exists", move |db| async move {
            let create = db.tenants().create(namespace).max_keys(quota.max_keys);
            let create = create.max_storage_bytes(quota.max_storage_bytes);
            match create.max_ops_per_sec(quota.max_ops_per_sec).await {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
                Ok(_) | Err(_) => Ok(db.settings().strong().await?.revision.get()),
            }
        })?;
        world.limited.push(Limited {
            namespace,
            quota,
            since,
        });
    }
    Ok(())
}

/// Repeats an operation on the first node until it succeeds.
fn retry<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send>(
    world: &mut World,
    what: &str,
    operation: impl Fn(Concord) -> F + Send + 'static,
) -> Result<T, String> {
    let (done, (number, db)) = (Arc::new(Mutex::new(None)), world.nodes().remove(0));
    let result = Arc::clone(&done);
    world.spawn_at(number, async move {
        loop {
            if let Ok(answer) = operation(db.clone()).await {
                return *result.lock() = Some(answer);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    world.run_until(what, LIVENESS_BOUND, |_| done.lock().is_some())?;
    Ok(done.lock().take().expect("the operation is done"))
}

/// Writes and reads every key through every node. All requests must succeed.
fn use_all_nodes(world: &mut World) -> Result<(), String> {
    let before = world.clients().history.answered();
    let (nodes, done) = (staying(world), Arc::new(Mutex::new(0)));
    for (number, db) in &nodes {
        let patient = db
            .node()
            .expect("an embedded node")
            .clone()
            .with_timeout(Duration::from_secs(20));
        let (client, done) = (world.clients().on(*number, 0, patient.into()), Arc::clone(&done));
        world.spawn_at(*number, async move {
            for key in 0..client.workload.keys {
                client.write(key, client.last_write()).await;
                client.get(key, ReadConsistency::Strong).await;
                client.get(key, ReadConsistency::Leader).await;
            }
            *done.lock() += 1;
        });
    }
    world.run_until("every node serves", LIVENESS_BOUND, |_| {
        *done.lock() == nodes.len()
    })?;
    let answered = world.clients().history.answered() - before;
    let requests = nodes.len() * world.plan().workload.keys * 3;
    if answered < requests {
        return Err(format!(
            "liveness: {answered} of {requests} last requests were answered; {}",
            world.describe()
        ));
    }
    Ok(())
}

/// Returns the nodes whose removal was not requested. Such a removal may still happen at any time.
fn staying(world: &World) -> Vec<(usize, Concord)> {
    let mut nodes = world.nodes();
    nodes.retain(|(number, _)| !world.may_be_removed(*number));
    nodes
}

/// Waits until all replicas have the same state, without clients.
fn settle(world: &mut World) -> Result<(), String> {
    world.stop_clients();
    let views = |world: &World| {
        let nodes = staying(world).into_iter();
        nodes.map(|(number, db)| (number, replica(&db).published()))
    };
    world.run_until("all replicas have applied the same", LIVENESS_BOUND, |world| {
        let states: Vec<_> = views(world)
            .map(|(_, newest)| replicas::fingerprint(&newest.view))
            .collect();
        states.windows(2).all(|pair| pair[0] == pair[1])
    })?;
    // I25: all leases must expire, also if a clock is behind. Clients have stopped renewing them, and no TTL exceeds 2 s.
    world.run_until(
        "all leases have ended",
        LEASES_BOUND + world.plan().workload.patience,
        |world| views(world).all(|(_, newest)| newest.view.lease_count() == 0),
    )?;
    world.run_until("all watchers have seen everything", LIVENESS_BOUND, |world| {
        let streams = world.clients().streams.lock();
        views(world).all(|(number, newest)| {
            let mut own = streams.iter().filter(|((seat, _), _)| *seat == number);
            own.all(|(_, stream)| stream.at.0 >= newest.view.revision().get())
        })
    })
}

fn check(world: &World) -> Result<(), String> {
    let history = world.clients().history.operations();
    let eventual = world.clients().history.eventual_reads();
    revisions::check(&history)?;
    revisions::check_views(&history, &eventual)?;
    linearizability::check(&history).map_err(|verdict| format!("I5, I6 or I7: {verdict:?}"))?;
    check_requests(world)
}

/// Checks requests with many keys against the changes that watchers received.
fn check_requests(world: &World) -> Result<(), String> {
    let clients = world.clients();
    let (requests, acquired) = (clients.history.requests(), clients.history.acquired());
    let (ledger, clock, seen_ms) = clients.watches.with(|observed| {
        Ledger::new(observed).map(|ledger| (ledger, observed.clock.clone(), observed.seen_ms.clone()))
    })?;
    let trace = world.trace();
    for ((seat, kind), stream) in &*clients.streams.lock() {
        let compared = stream.check(&format!("of node {seat} {kind}"), &ledger)?;
        trace.mark_times("watch: event compared", compared);
    }
    let unrecorded = [[LOCK, FENCED, ELECTION, TABLES, JOBS].as_slice(), &http::KEYS].concat();
    let counts = answers::check_beside(&unrecorded, &requests, &ledger)?;
    let ended = leases::check(&requests, &ledger, &clock)?;
    let in_time = if world.keeps_leases() {
        leases::check_in_time(&requests, &ledger, &seen_ms)?
    } else {
        0
    };
    let lock_changes = locks::check(&acquired, world.keeps_leases(), &ledger)?;
    let election = elections::check(&clients.history.sightings(), &ledger)?;
    let guarded = clients.rights.lock().check(&ledger)?;
    trace.mark_times(
        "checked: transaction",
        clients.transactions.lock().check(&ledger)?,
    );
    let clocks_jump = world.plan().faults.contains(&crate::plan::Fault::ClockJump);
    trace.mark_times("checked: job", clients.jobs.lock().check(&ledger, clocks_jump)?);
    let experience = clients.experience.lock();
    trace.mark_times("checked: definite refusal", experience.check_refusals(&ledger)?);
    trace.mark_times("checked: holder kept its key", experience.check_tenures(&ledger)?);
    trace.mark_times("checked: client learned of its cut", experience.check_cuts()?);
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
    trace.mark_times("index compared with all records", world.replicas.indexes_compared);
    trace.mark_times("view of a restored backup", world.replicas.backups_seen);
    Ok(())
}
