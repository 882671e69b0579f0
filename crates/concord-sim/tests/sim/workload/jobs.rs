//! Producers and workers of one queue with a schedule, and their check (I29).
//!
//! The completion of a job adds 1 to its receipt, which so shows how often a completion or a tick was committed.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_checks::ledger::Ledger;
use concord_checks::random::Random;
use concord_kv::{Error, Schedule, ToDoc as _};
use tokio::time::sleep;

use super::Client;

/// The prefix of the queue and of the receipts.
pub(crate) const JOBS: &str = "@";
const QUEUE: &str = "@queue:q#";
const RECEIPTS: &str = "@receipt:";

/// The acknowledged jobs, each with a revision that includes it.
#[derive(Default)]
pub(crate) struct Enqueued(BTreeMap<String, u64>);

impl Client {
    /// Enqueues jobs until all clients are stopped. The value of a job seeds its attempts.
    pub(super) async fn run_producer(self, mut random: Random) {
        let queue = self.local.queue::<u64>("q");
        let schedule = Schedule::every(Duration::from_millis(500)).expect("a valid interval");
        let work = async {
            while queue.ensure_schedule("tick", schedule.clone(), &0).await.is_err() {
                sleep(super::STOP_LOOK).await;
            }
            loop {
                sleep(random.millis(1..600)).await;
                let (id, seed, delay) = (self.new_value(), random.bits(), random.millis(0..300));
                let revision: Result<_, Error> = if random.chance(50) {
                    let add = self.local.transaction_with_revision(async |tx| {
                        tx.enqueue(&queue, &seed).id(id).after(delay).await
                    });
                    add.await.map(|done| done.revision)
                } else if queue.enqueue(&seed).id(id).await.is_ok() {
                    self.local.get(RECEIPTS).await.map(|read| read.revision)
                } else {
                    continue;
                };
                self.jobs
                    .lock()
                    .0
                    .extend(revision.map(|revision| (id.to_string(), revision.get())));
            }
        };
        self.until_stopped(work).await;
    }

    /// Runs workers, one after another. Some are stopped while they have jobs.
    pub(super) async fn run_worker(self, mut random: Random) {
        let work = async {
            loop {
                let worker = self
                    .local
                    .queue::<u64>("q")
                    .worker()
                    .concurrency(1 + random.index(4));
                let worker = worker
                    .ttl(random.millis(200..1_000))
                    .time_limit(random.millis(500..4_000));
                let worker = worker
                    .attempts(5)
                    .backoff(random.millis(1..50), Duration::from_millis(200));
                let worker = if random.chance(80) {
                    worker.risk_quorum()
                } else {
                    worker
                };
                let (receipts, trace) = (self.local.table::<i64>(RECEIPTS), self.trace.clone());
                let running = worker.run(async move |job| {
                    let mut random = Random::new(job.value ^ u64::from(job.attempt));
                    trace.mark_times("job attempted again", u64::from(job.attempt > 1));
                    sleep(random.millis(0..400)).await;
                    if random.chance(15) {
                        // As in a paused process, the attempt goes on after its end.
                        tokio::spawn(async move {
                            sleep(random.millis(0..400)).await;
                            drop(job.complete(async |tx| Ok(tx.add(&receipts, &job.id, 1)?)).await);
                        });
                        return Err("the job has failed".into());
                    }
                    // Without a read, only the fence stops a second completion.
                    job.complete(async |tx| Ok(tx.add(&receipts, &job.id, 1)?))
                        .await?;
                    trace.mark(if job.id.starts_with("tick") {
                        "tick completed"
                    } else {
                        "job completed"
                    });
                    Ok(())
                });
                drop(tokio::time::timeout(random.millis(1_000..10_000), running).await);
                sleep(random.millis(1..200)).await;
            }
        };
        self.until_stopped(work).await;
    }
}

/// What one revision has of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Traces {
    values: i64,
    states: i64,
    completions: i64,
}

impl Enqueued {
    /// Checks that at every revision each job is either in the queue with one state, or has completed once. Returns the
    /// number of completed jobs.
    pub(crate) fn check(&self, ledger: &Ledger) -> Result<u64, String> {
        let mut completed = 0;
        for revision in 1..=ledger.last() {
            let Some(state) = ledger.state(revision) else {
                continue;
            };
            let acknowledged = self.0.iter().filter(|(_, since)| **since <= revision);
            let mut jobs: BTreeMap<&str, Traces> = acknowledged
                .map(|(id, _)| (id.as_str(), Traces::default()))
                .collect();
            for record in state.values() {
                let key = record.key.as_str().unwrap_or_default();
                if let Some(id) = key.strip_prefix(RECEIPTS) {
                    jobs.entry(id).or_default().completions = record.parse().expect("a receipt is a number");
                } else if let Some((part, id)) =
                    key.strip_prefix(QUEUE).and_then(|rest| rest.rsplit_once('#'))
                {
                    match part {
                        "worker" | "schedule" => {}
                        "job" => jobs.entry(id).or_default().values += 1,
                        _ => jobs.entry(id).or_default().states += 1,
                    }
                }
            }
            let is_right =
                |job: &Traces| matches!((job.values, job.states, job.completions), (1, 1, 0) | (0, 0, 1));
            if let Some((id, job)) = jobs.iter().find(|(_, job)| !is_right(job)) {
                return Err(format!(
                    "I29: at revision {revision}, job {id} is lost or repeated: {job:?}"
                ));
            }
            completed = jobs.values().filter(|job| job.completions == 1).count() as u64;
        }
        Ok(completed)
    }
}

#[test]
fn i29_no_job_is_lost_and_none_completes_twice_during_faults() {
    use crate::plan::{Fault, Plan};
    let mut marks = BTreeMap::<String, u64>::new();
    for seed in 0..crate::tests::setting("CONCORD_SIM_JOB_SEEDS").unwrap_or(2) {
        let mut plan = Plan::from_seed(seed * 16 + crate::plan::JOBS_AT);
        // Further seeds run as in a campaign.
        if seed < 2 {
            (plan.workload.data, plan.workload.has_election) = (super::Data::none(), false);
            (plan.nodes, plan.spares, plan.clients_per_node) = (3, 0, 0);
            plan.faults = vec![Fault::Kill, Fault::IsolateLeader, Fault::Transfer, Fault::Resets];
        }
        let report = crate::scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}"));
        for (mark, times) in report.trace.marks() {
            *marks.entry(mark.to_string()).or_default() += times;
        }
    }
    for mark in [
        "job completed",
        "tick completed",
        "job attempted again",
        "checked: job",
    ] {
        assert!(marks.get(mark) > Some(&0), "{mark} never happened: {marks:?}");
    }
}
