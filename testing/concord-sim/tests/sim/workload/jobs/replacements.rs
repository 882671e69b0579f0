//! Replaces a job while it runs and while its workers die. Checks that its last value runs, and that two attempts of one
//! id never overlap while their workers hold their leases (I31).

use std::collections::BTreeMap;
use std::time::Duration;

use concord_checks::ledger::Ledger;
use concord_checks::random::Random;
use concord_kv::{Job, Queue, ToDoc as _};
use tokio::time::sleep;

use super::{COMPLETED_WITH, Client, Order, QUEUE};

/// The id that all producers replace again and again.
pub(super) const LATEST: &str = "latest";

/// What the clients have seen of replacements and attempts.
#[derive(Default)]
pub(super) struct Replacements {
    /// The acknowledged values of [`LATEST`], by their revisions.
    values: BTreeMap<u64, Order>,
    /// The attempts that are at work: the id of each job, and the key of its worker.
    working: Vec<(String, String)>,
    /// The attempts that were at work together, although both workers had their leases.
    overlaps: Vec<String>,
}

/// Counts an attempt as at work, until it ends or its worker drops it.
struct Working<'a> {
    client: &'a Client,
    attempt: (String, String),
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        let mut jobs = self.client.jobs.lock();
        jobs.replacements.working.retain(|other| *other != self.attempt);
    }
}

/// Returns the key of the worker of an attempt. Only the text for debugging shows its claim.
fn worker_of(job: &Job<Order>) -> String {
    let text = format!("{job:?}");
    let (_, claim) = text.split_once("#running#").expect("a job shows its claim");
    let (lease, _) = claim.split_once('#').expect("a claim names its lease");
    format!("{QUEUE}worker#{lease}")
}

impl Client {
    /// Replaces the job [`LATEST`], with pauses in which it can start, complete or die.
    pub(super) async fn replace_latest(&self, queue: &Queue<Order>, mut random: Random) {
        loop {
            sleep(random.millis(1..2_000)).await;
            let order = (random.bits(), None);
            let replace = self
                .db
                .transaction_with_revision(async |tx| tx.enqueue(queue, &order).id(LATEST).replace().await);
            let Ok(done) = replace.await else { continue };
            let is_running = {
                let replacements = &mut self.jobs.lock().replacements;
                replacements.values.insert(done.revision.get(), order);
                replacements.working.iter().any(|(id, _)| id == LATEST)
            };
            self.trace
                .mark_times("replacement of a running job", u64::from(is_running));
        }
    }

    /// Does the work of an attempt, and notes each other attempt of its id that is at work.
    pub(super) async fn work_alone(&self, job: &Job<Order>, time: Duration) {
        let own = worker_of(job);
        let attempt = (job.id.clone(), own.clone());
        let others: Vec<String> = {
            let working = &mut self.jobs.lock().replacements.working;
            let others = working.iter().filter(|(id, _)| *id == job.id);
            let others = others.map(|(_, worker)| worker.clone()).collect();
            working.push(attempt.clone());
            others
        };
        let _working = Working {
            client: self,
            attempt,
        };
        for other in others {
            // A worker that is gone never returns. So if both exist now, they had their leases at the start.
            let workers = self.db.get_many([own.as_str(), other.as_str()]).strong().await;
            if workers.is_ok_and(|workers| workers.data.iter().all(Option::is_some)) {
                let overlap = format!("job {} has run on {own} and on {other} at once", job.id);
                self.jobs.lock().replacements.overlaps.push(overlap);
            }
        }
        sleep(time).await;
    }
}

impl Replacements {
    /// Checks that no attempts have overlapped, that each replacement has stored its value, and that a value leaves the
    /// queue only by a later one or by its own completion.
    pub(super) fn check(&self, ledger: &Ledger) -> Result<(), String> {
        if let Some(overlap) = self.overlaps.first() {
            return Err(format!("I31: {overlap}"));
        }
        let value_key = format!("{QUEUE}job#{LATEST}");
        let completed_key = format!("{COMPLETED_WITH}{LATEST}");
        let mut before: Option<Order> = None;
        for revision in 1..=ledger.last() {
            let Some(state) = ledger.state(revision) else {
                before = None;
                continue;
            };
            let order_at = |key: &str| -> Option<Order> {
                let record = state
                    .values()
                    .find(|record| record.key.as_bytes() == key.as_bytes())?;
                record.parse().ok()
            };
            let queued = order_at(&value_key);
            if self
                .values
                .get(&revision)
                .is_some_and(|sent| queued != Some(*sent))
            {
                return Err(format!(
                    "I29: job {LATEST} is lost: revision {revision} has dropped its new value"
                ));
            }
            if before.is_some() && queued.is_none() && order_at(&completed_key) != before {
                return Err(format!(
                    "I31: job {LATEST} has completed with a value that was replaced, at revision {revision}"
                ));
            }
            before = queued;
        }
        Ok(())
    }
}
