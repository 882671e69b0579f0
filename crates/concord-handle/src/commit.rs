//! The transaction of an interface's client, with all that the commit of a closure can do (ADR 124).
//!
//! It becomes one request of compares and steps. Each step keeps its position, so that errors name the right one. If a step
//! has read a job, or the transaction completes one, the failure branch also tells why it has run:
//!
//! ```text
//!   compares: the client's, the claims, the jobs that were read
//!   failure:  [ a claim holds? ]…   [ the claims and the jobs hold? then the client's failure branch ]
//!                no: it is lost        no: a conflict, so the jobs are read again
//! ```

mod checks;
mod memory;
mod refusal;
mod steps;

use std::collections::BTreeSet;
use std::time::Duration;

use concord_core::command::Command;
use concord_core::ids::Revision;
use concord_core::options::CompressionMode;
use concord_core::reply::RequestPart;
use concord_core::request::Request;
use concord_core::txn::extension::Extension;
use concord_core::txn::{Compare, Keys, Operation, Operator, Test, Txn};
use concord_core::{Idempotency, IdempotencyKey, WriteId};
use concord_node::rates::counted_once;
use concord_node::room;

pub use self::checks::Check;
use self::memory::Reservation;
pub use self::steps::{Step, StepOutcome};
use self::steps::{Writes, group, outcome};
use crate::concord::retried::refused_before;
use crate::concord::write_id::{next_write_id, reuse_write_id};
use crate::concord::{Concord, WriteKind as _, unexpected_reply};
use crate::error::Error;
use crate::jobs::hosted::{ClaimToken, HostedWorker};
use crate::limits::TRANSACTION_PARTS_MAX;
use crate::table::{Attempts, Tx, too_many_parts};
use crate::txn::{StepResult, Transacted, Transaction};

/// A transaction: if all checks hold, `success` runs, and otherwise `failure`.
#[derive(Debug)]
pub struct Commit<'a> {
    checks: Vec<Check<'a>>,
    success: Vec<Step<'a>>,
    failure: Vec<Step<'a>>,
}

/// How a transaction is sent.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CommitOptions {
    /// `None`: the timeout of the handle.
    pub timeout: Option<Duration>,
    /// See `Write::compress`.
    pub compress: Option<bool>,
    /// See `Write::idempotency_key`.
    pub idempotency_key: Option<Vec<u8>>,
    /// The claims that must all be held. `success` then also completes their jobs.
    pub completes: Option<(HostedWorker, BTreeSet<ClaimToken>)>,
}

impl CommitOptions {
    fn claims(&self) -> impl Iterator<Item = (&HostedWorker, &ClaimToken)> {
        let completes = self.completes.iter();
        completes.flat_map(|(worker, claims)| std::iter::repeat(worker).zip(claims))
    }
}

/// The result of a transaction.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// Whether all checks held.
    pub succeeded: bool,
    /// The revision of the writes, or the current one.
    pub revision: Revision,
    /// The results of the steps that ran.
    pub results: Vec<StepOutcome>,
}

impl<'a> Commit<'a> {
    /// Creates a transaction.
    pub const fn new(checks: Vec<Check<'a>>, success: Vec<Step<'a>>, failure: Vec<Step<'a>>) -> Self {
        Self {
            checks,
            success,
            failure,
        }
    }

    /// Runs the transaction. Errors are those of `Concord::txn`, and `condition_failed` for a lost claim.
    pub async fn run(self, db: &Concord, options: CommitOptions) -> Result<Outcome, Error> {
        let (request, first_id) = (self.request(&options)?, next_write_id());
        let mut unanswered = first_id;
        match counted_once(self.commit(db, request, &options, &mut unanswered)).await {
            Err(error) if unanswered.is_some() && refusal::may_precede_the_store(db, &error) => {
                reuse_write_id(unanswered);
                let first = Box::pin(self.first_outcome(db, &options, first_id)).await?;
                first.ok_or(error)
            }
            done => done,
        }
    }

    /// Reads what the request needs, and sends it until it has no conflict. `unanswered` follows the write ids: it is the
    /// first one whose reply has not been read.
    async fn commit(
        &self,
        db: &Concord,
        mut base: Request,
        options: &CommitOptions,
        unanswered: &mut Option<WriteId>,
    ) -> Result<Outcome, Error> {
        let (timeout, first_id) = (options.timeout.unwrap_or(db.request_timeout()), *unanswered);
        let mut memory = Reservation::for_jobs(self, options).await?;
        checks::add(db, timeout, &self.checks, &mut base, &mut memory).await?;
        let packing = CompressionMode::from(options.compress);
        let send = |request| async move {
            let reply = db.send_packed(admitted(request)?, packing, timeout).await?;
            Transaction::answer(reply).ok_or_else(unexpected_reply)
        };
        if options.completes.is_none() && !self.has_jobs() {
            let done = send(base).await?;
            return match self.is_refusal(&done, options) {
                true => Err(refused_before()),
                false => outcome(self, done, Vec::new()),
            };
        }
        let mut attempts = Attempts::new(db, timeout, None);
        loop {
            let tx = attempts.begin();
            let mut request = base.clone();
            let ids = self.add_jobs(&mut request, &tx, first_id, options).await;
            if !tx.must_repeat() {
                let (ids, done) = (ids?, send(request).await?);
                if self.is_refusal(&done, options) {
                    return Err(refused_before());
                }
                if let Some(done) = self.unguarded(done, options)? {
                    return outcome(self, done, ids);
                }
                *unanswered = next_write_id();
            }
            attempts.wait_after_conflict(tx).await?;
            room::leave();
        }
    }

    fn has_jobs(&self) -> bool {
        self.success.iter().any(|step| matches!(step, Step::Job(_)))
    }

    /// Returns whether the request has compares that the client has not written. A retry must decide alike.
    fn is_guarded(&self, options: &CommitOptions) -> bool {
        let reads = |step: &Step<'_>| matches!(step, Step::Job(job) if job.reads());
        options.completes.is_some() || self.success.iter().any(reads)
    }

    /// Returns the request without its checks, and with an empty step for each job.
    fn request(&self, options: &CommitOptions) -> Result<Request, Error> {
        let writes = Writes::of(self);
        let extension = Extension::new(Revision::EMPTY, Vec::new(), Vec::new(), writes.adds());
        let txn = Txn {
            success: writes.operations(RequestPart::Success, &self.success, true)?,
            failure: writes.operations(RequestPart::Failure, &self.failure, false)?,
            compares: Vec::new(),
            extension: Some(Box::new(extension)),
        };
        let mut request = Request::from(Command::Txn(txn));
        request.keeps_lifetime = writes.keeps_lifetime;
        if let Some(key) = &options.idempotency_key {
            if self.has_jobs() {
                return Err(Error::invalid_request(
                    "an idempotency key does not make a change of a queue safe to repeat: send a write id instead",
                ));
            }
            let key = IdempotencyKey::new(key.clone())
                .map_err(|error| Error::invalid_request(error.to_string()))?;
            request.idempotency = Some(Idempotency::Key(key));
        }
        Ok(request)
    }

    /// Adds the writes and the compares of the jobs. Returns their ids, in the order of their steps.
    async fn add_jobs(
        &self,
        request: &mut Request,
        tx: &Tx,
        first_id: Option<WriteId>,
        options: &CommitOptions,
    ) -> Result<Vec<String>, Error> {
        let Command::Txn(txn) = &mut request.command else {
            return Err(unexpected_reply());
        };
        let mut fences = Vec::new();
        let mut completed = Vec::new();
        for (worker, claim) in options.claims() {
            let (state, value) = worker.keys_of(claim)?;
            // I29: the commit compares and deletes the claim, so only one can succeed.
            fences.push(Compare {
                keys: Keys::One(state.clone()),
                test: Test::CreateRevision(Operator::Equal, claim.revision()),
            });
            completed.extend([state, value]);
        }
        tx.edit(completed.iter().map(|key| (key.clone(), None)))?;
        let mut ids = Vec::new();
        for (position, (step, operation)) in self.success.iter().zip(&mut txn.success).enumerate() {
            if let Step::Job(job) = step {
                let planned = job.plan(tx, first_id, position).await;
                let (id, writes) = planned.map_err(|error| error.in_part(RequestPart::Success, position))?;
                *operation = group(Vec::new(), writes);
                ids.push(id);
            }
        }
        for key in completed {
            // A step may have enqueued the same id again.
            if !tx.has(key.clone()).await? {
                txn.success.push(Operation::Delete {
                    keys: Keys::One(key),
                    return_previous: false,
                });
            }
        }
        if self.is_guarded(options) {
            let guards = [fences.clone(), tx.compares()?].concat();
            txn.compares.extend(guards.iter().cloned());
            let failure = std::mem::take(&mut txn.failure);
            let fences = fences.into_iter().map(|fence| group(vec![fence], Vec::new()));
            txn.failure = fences.chain([group(guards, failure)]).collect();
        }
        Ok(ids)
    }

    /// Returns the result of the client's own steps, or `None` after a conflict.
    fn unguarded(&self, mut done: Transacted, options: &CommitOptions) -> Result<Option<Transacted>, Error> {
        if done.succeeded || !self.is_guarded(options) {
            for (worker, claim) in options.claims() {
                worker.forget(claim);
            }
            return Ok(Some(done));
        }
        let Some(StepResult::Transacted(guards)) = done.results.pop() else {
            return Err(unexpected_reply());
        };
        for ((_, claim), fence) in options.claims().zip(&done.results) {
            if !matches!(fence, StepResult::Transacted(fence) if fence.succeeded) {
                return Err(claim.lost());
            }
        }
        done.results = guards.results;
        Ok(guards.succeeded.then_some(done))
    }
}

/// Gives a request the limit of a closure's commit.
fn admitted(mut request: Request) -> Result<Request, Error> {
    let conditions = request.command.extension().map_or(0, Extension::conditions);
    if matches!(&request.command, Command::Txn(txn) if parts(txn) + conditions > TRANSACTION_PARTS_MAX) {
        return Err(too_many_parts());
    }
    request.admit_long_lists();
    Ok(request)
}

fn parts(txn: &Txn) -> usize {
    let mut count = txn.compares.len() + txn.success.len() + txn.failure.len();
    for operation in txn.success.iter().chain(&txn.failure) {
        if let Operation::Txn(nested) = operation {
            count += parts(nested);
        }
    }
    count
}
