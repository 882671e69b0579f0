//! Producers and workers of one queue with a schedule, and their checks (I29, I31).
//!
//! The completion of a job adds 1 to its receipt, which so shows how often a completion or a tick was committed. A
//! cancellation has a receipt too. Each node notes its wall clock while it leads, and each worker the start of each job.

mod replacements;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use concord_checks::ledger::Ledger;
use concord_checks::random::Random;
use concord_kv::jobs::{JobError, JobState, Snooze};
use concord_kv::{Error, Job, Queue, Record, Schedule, ToDoc as _};
use tokio::time::sleep;

use self::replacements::{LATEST, Replacements};
use super::{Client, replica};
use crate::surroundings::real_ms;

/// The prefix of the queue and of the receipts.
pub(crate) const JOBS: &str = "@";
const QUEUE: &str = "@queue:q#";
const RECEIPTS: &str = "@receipt:";
const CANCELLED: &str = "@cancelled:";
/// The value with which each job has completed.
const COMPLETED_WITH: &str = "@with:";
/// The id that is cancelled and enqueued again and again.
const AGAIN: &str = "again";

/// How often a leader notes its wall clock.
const SAMPLE_MS: u64 = 10;

/// The seed of a job's attempts, and when it was sent, by the time of the run, if it is not due at once.
type Order = (u64, Option<u64>);

/// What the clients have seen of jobs.
#[derive(Default)]
pub(crate) struct Enqueued {
    /// The acknowledged jobs, each with a revision that includes it.
    acknowledged: BTreeMap<String, u64>,
    /// The ids of all jobs that were sent, in order.
    sent: Vec<String>,
    /// The time of the run, and what the wall clock of a leader has shown then.
    leader_clocks: Vec<(u64, u64)>,
    starts: Vec<Start>,
    /// The revisions at which a transaction has found its job gone, and yet could not use the id.
    contradictions: Vec<u64>,
    replacements: Replacements,
}

/// The start of a job that had a due time.
#[derive(Debug)]
struct Start {
    id: String,
    due: u64,
    sent_ms: u64,
    started_ms: u64,
}

impl Client {
    /// Enqueues, replaces and cancels jobs until all clients are stopped.
    pub(super) async fn run_producer(self, mut random: Random) {
        let queue = self.db.queue::<Order>("q");
        let schedule = Schedule::every(Duration::from_millis(500)).expect("a valid interval");
        let restarts = self.restart_job(&queue, Random::new(random.bits()));
        let replacements = self.replace_latest(&queue, Random::new(random.bits()));
        let work = async {
            while queue
                .ensure_schedule("tick", schedule.clone(), &(0, Some(0)))
                .await
                .is_err()
            {
                sleep(super::STOP_LOOK).await;
            }
            loop {
                sleep(random.millis(1..400)).await;
                let back = random.index(3);
                let recent = self.jobs.lock().sent.iter().rev().nth(back).cloned();
                // An error is an outcome like any other: the receipts show what was committed.
                drop(match (recent, random.within(0..100)) {
                    (Some(id), 0..25) => self.cancel(&queue, &id).await,
                    (Some(id), 25..40) => self.replace(&queue, &id, &mut random).await,
                    _ => self.enqueue(&queue, &mut random).await,
                });
            }
        };
        self.until_stopped(async { tokio::join!(work, restarts, replacements, self.note_leader_clock()).0 })
            .await;
    }

    /// Cancels and enqueues one id in transactions, during which its job can end.
    async fn restart_job(&self, queue: &Queue<Order>, mut random: Random) {
        let unrelated = self.db.table::<i64>("@none:");
        loop {
            sleep(random.millis(1..200)).await;
            let (order, pause) = ((random.bits(), None), random.millis(0..400));
            let restart = self.db.transaction_with_revision(async |tx| {
                tx.get(&unrelated, AGAIN).await?;
                sleep(pause).await;
                let cancelled = tx.cancel_if_exists(queue, AGAIN).await?;
                Ok::<_, Error>((cancelled, tx.enqueue(queue, &order).id(AGAIN).await?.is_new))
            });
            let Ok(done) = restart.await else { continue };
            match done.value {
                (_, false) => self.jobs.lock().contradictions.push(done.revision.get()),
                (None, true) => self.trace.mark("ended job restarted"),
                (Some(_), true) => self.trace.mark("job restarted"),
            }
        }
    }

    async fn note_leader_clock(&self) {
        loop {
            if replica(&self.local).leads() {
                let shown = self.local.service().wall_clock().get();
                self.jobs.lock().leader_clocks.push((real_ms(), shown));
            }
            sleep(Duration::from_millis(SAMPLE_MS)).await;
        }
    }

    async fn enqueue(&self, queue: &Queue<Order>, random: &mut Random) -> Result<(), Error> {
        let (id, seed, delay) = (self.new_value().to_string(), random.bits(), random.millis(1..600));
        self.jobs.lock().sent.push(id.clone());
        let timed = (seed, Some(real_ms()));
        let revision = if random.chance(40) {
            let add = self
                .db
                .transaction_with_revision(async |tx| tx.enqueue(queue, &timed).id(&id).after(delay).await);
            add.await?.revision
        } else {
            // The clock of this machine can be wrong by hours.
            let own = SystemTime::UNIX_EPOCH + Duration::from_millis(self.local.service().wall_clock().get());
            let job = match random.chance(50) {
                true => queue.enqueue(&timed).at(own + delay),
                false => queue.enqueue(&(seed, None)),
            };
            job.id(&id).await?;
            self.db.get(RECEIPTS).await?.revision
        };
        self.jobs.lock().acknowledged.insert(id, revision.get());
        Ok(())
    }

    async fn cancel(&self, queue: &Queue<Order>, id: &str) -> Result<(), Error> {
        let receipts = self.db.table::<i64>(CANCELLED);
        let cancel = self.db.transaction(async |tx| {
            tx.add(&receipts, id, 1)?;
            tx.cancel(queue, id).await
        });
        let was_running = cancel.await? == JobState::Running;
        self.trace.mark(if was_running {
            "running job cancelled"
        } else {
            "job cancelled"
        });
        Ok(())
    }

    async fn replace(&self, queue: &Queue<Order>, id: &str, random: &mut Random) -> Result<(), Error> {
        let (order, delay) = ((random.bits(), Some(real_ms())), random.millis(1..600));
        let replace = self.db.transaction(async |tx| {
            match tx
                .enqueue(queue, &order)
                .id(id)
                .after(delay)
                .replace()
                .await?
                .is_replaced
            {
                true => Ok(()),
                false => Err(Error::invalid_request("an id is used once")),
            }
        });
        replace.await.inspect(|()| self.trace.mark("job replaced"))
    }

    /// Runs workers, one after another. Some are stopped while they have jobs.
    pub(super) async fn run_worker(self, mut random: Random) {
        let work = async {
            loop {
                let worker = self
                    .db
                    .queue::<Order>("q")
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
                let client = self.clone();
                let running = worker.run(move |job| client.attempt(job));
                drop(tokio::time::timeout(random.millis(1_000..10_000), running).await);
                sleep(random.millis(1..200)).await;
            }
        };
        self.until_stopped(work).await;
    }

    async fn attempt(self, job: Job<Order>) -> Result<(), JobError> {
        let ((seed, sent_ms), started_ms) = (job.value, real_ms());
        let due = u64::try_from(job.due.duration_since(SystemTime::UNIX_EPOCH)?.as_millis())?;
        let start = sent_ms.map(|sent_ms| Start {
            id: job.id.clone(),
            due,
            sent_ms,
            started_ms,
        });
        self.jobs.lock().starts.extend(start);
        let mut random = Random::new(seed ^ started_ms);
        self.trace
            .mark_times("job attempted again", u64::from(job.attempt > 1));
        self.work_alone(&job, random.millis(0..400)).await;
        if random.chance(10) {
            return Err(Snooze::new(random.millis(0..100)).into());
        }
        if random.chance(15) {
            // As in a paused process, the attempt goes on after its end.
            tokio::spawn(async move {
                sleep(random.millis(0..400)).await;
                drop(self.complete(&job).await);
            });
            return Err("the job has failed".into());
        }
        self.complete(&job).await
    }

    async fn complete(&self, job: &Job<Order>) -> Result<(), JobError> {
        let (receipts, values) = (
            self.db.table::<i64>(RECEIPTS),
            self.db.table::<Order>(COMPLETED_WITH),
        );
        // Without a read, only the fence stops a second completion.
        job.complete(async |tx| {
            tx.replace(&values, &job.id, &job.value)?;
            Ok(tx.add(&receipts, &job.id, 1)?)
        })
        .await?;
        self.trace.mark(if job.id.starts_with("tick") {
            "tick completed"
        } else if job.id == LATEST {
            "replacement completed"
        } else {
            "job completed"
        });
        Ok(())
    }
}

/// What one revision has of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Traces {
    values: i64,
    states: i64,
    completions: i64,
    cancellations: i64,
    /// Its value in the queue, or the one with which it has completed.
    order: Option<Order>,
}

impl Traces {
    /// Adds a record to the traces of its job, if it belongs to one.
    fn add<'a>(jobs: &mut BTreeMap<&'a str, Self>, record: &'a Record) {
        let key = record.key.as_str().unwrap_or_default();
        let number = || record.parse().expect("a receipt is a number");
        if let Some(id) = key.strip_prefix(RECEIPTS) {
            jobs.entry(id).or_default().completions = number();
        } else if let Some(id) = key.strip_prefix(CANCELLED) {
            jobs.entry(id).or_default().cancellations = number();
        } else if let Some(id) = key.strip_prefix(COMPLETED_WITH) {
            jobs.entry(id).or_default().order = record.parse().ok();
        } else if let Some((part, id)) = key.strip_prefix(QUEUE).and_then(|rest| rest.rsplit_once('#')) {
            match part.split('#').next() {
                Some("worker" | "schedule" | "stopped") => {}
                Some("job") => {
                    let job = jobs.entry(id).or_default();
                    job.values += 1;
                    job.order = record.parse().ok();
                }
                _ => jobs.entry(id).or_default().states += 1,
            }
        }
    }
}

impl Enqueued {
    /// Checks that at every revision each job is either in the queue with one state, or has completed once, or was
    /// cancelled once. Returns the number of completed jobs. After a large step of a clock, an interval may tick again.
    pub(crate) fn check(&self, ledger: &Ledger, clocks_jump: bool) -> Result<u64, String> {
        self.check_starts()?;
        self.replacements.check(ledger)?;
        if let Some(revision) = self.contradictions.first() {
            return Err(format!(
                "I29: job {AGAIN} is lost: at revision {revision}, it was both gone and there"
            ));
        }
        let mut before: BTreeMap<&str, Traces> = BTreeMap::new();
        for revision in 1..=ledger.last() {
            let Some(state) = ledger.state(revision) else {
                before.clear();
                continue;
            };
            let acknowledged = self.acknowledged.iter().filter(|(_, since)| **since <= revision);
            let mut jobs: BTreeMap<&str, Traces> = acknowledged
                .map(|(id, _)| (id.as_str(), Traces::default()))
                .collect();
            state.values().for_each(|record| Traces::add(&mut jobs, record));
            for (id, job) in &jobs {
                let ends = job.completions + job.cancellations;
                let is_reused = [AGAIN, LATEST].contains(id);
                let may_repeat = is_reused || clocks_jump && id.starts_with("tick");
                let is_changed = before.get(id).is_some_and(|before| before.order != job.order);
                let problem = if job.completions > 0 && job.cancellations > 0 {
                    "I31: it is both cancelled and completed"
                } else if job.completions > 0 && is_changed && !is_reused {
                    "I31: it has completed with a value that was replaced"
                } else if job.values != job.states || job.values + ends != 1 && !may_repeat {
                    "I29: it is lost or repeated"
                } else {
                    continue;
                };
                return Err(format!("{problem}: job {id} at revision {revision}, {job:?}"));
            }
            before = jobs;
        }
        Ok(before.values().filter(|job| job.completions > 0).count() as u64)
    }

    /// Checks that the wall clock of a leader has shown the due time of each job, between its enqueue and its start.
    fn check_starts(&self) -> Result<(), String> {
        let is_early = |start: &&Start| {
            let times = start.sent_ms.saturating_sub(SAMPLE_MS)..=start.started_ms + SAMPLE_MS;
            let mut shown = self.leader_clocks.iter().filter(|(time, _)| times.contains(time));
            // A clock drifts in steps of whole seconds.
            !shown.any(|(_, shown)| shown + 5 * SAMPLE_MS >= start.due)
        };
        match self.starts.iter().find(is_early) {
            Some(start) => Err(format!(
                "I31: job {} has started before its time by the leader's clock: {start:?}",
                start.id
            )),
            None => Ok(()),
        }
    }
}

/// Runs seeds, and checks that all of these have happened. The first two have only jobs, and these faults.
#[cfg(test)]
fn run_seeds(faults: &[crate::plan::Fault], expected: &[&str]) {
    use crate::plan::Plan;
    let mut marks = BTreeMap::<String, u64>::new();
    for seed in 0..crate::tests::setting("CONCORD_SIM_JOB_SEEDS").unwrap_or(2) {
        let mut plan = Plan::from_seed(seed * 16 + crate::plan::JOBS_AT);
        // Further seeds run as in a campaign.
        if seed < 2 {
            (plan.workload.data, plan.workload.has_election) = (super::Data::none(), false);
            (plan.nodes, plan.spares, plan.clients_per_node) = (3, 0, 0);
            plan.workload.remote_percent = seed * 50;
            plan.faults.clear();
        }
        plan.faults.extend(faults);
        let report = crate::scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}"));
        for (mark, times) in report.trace.marks() {
            *marks.entry(mark.to_string()).or_default() += times;
        }
    }
    for mark in expected {
        assert!(marks.get(*mark) > Some(&0), "{mark} never happened: {marks:?}");
    }
}

#[test]
fn i29_no_job_is_lost_and_none_completes_twice_during_faults() {
    use crate::plan::Fault::{IsolateLeader, Kill, Resets, Transfer};
    let expected = [
        "job completed",
        "tick completed",
        "job attempted again",
        "checked: job",
    ];
    run_seeds(&[Kill, IsolateLeader, Transfer, Resets], &expected);
}

#[test]
fn i31_no_job_starts_early_and_none_is_both_cancelled_and_completed() {
    use crate::plan::Fault::{ClockJump, Kill, Transfer};
    let expected = [
        "fault: clock jump",
        "job cancelled",
        "running job cancelled",
        "job replaced",
        "job restarted",
        "ended job restarted",
        "tick completed",
    ];
    run_seeds(&[ClockJump, ClockJump, Transfer, Kill], &expected);
}

#[test]
fn i31_the_last_value_of_a_job_runs_and_never_beside_a_cancelled_attempt() {
    use crate::plan::Fault::{IsolateLeader, Kill};
    let expected = ["replacement of a running job", "replacement completed"];
    run_seeds(&[Kill, Kill, IsolateLeader], &expected);
}
