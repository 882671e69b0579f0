//! Turns each step of a client's transaction into one operation, and its result into an answer.

use std::collections::BTreeSet;

use concord_core::command::{Lifetime, PutItem, TouchItem};
use concord_core::ids::Millis;
use concord_core::key::Key;
use concord_core::reply::RequestPart;
use concord_core::txn::{Compare, Keys, Operation, Test, Txn};
use concord_core::value::Value;

use super::{Check, Commit, Outcome};
use crate::concord::unexpected_reply;
use crate::error::Error;
use crate::jobs::step::{JobOutcome, JobStep};
use crate::txn::{StepResult, Transacted};

/// A step of a transaction.
#[derive(Debug)]
#[non_exhaustive]
pub enum Step<'a> {
    /// A get, a put, a delete or a touch.
    Plain(Operation),
    /// A put without a lifetime, whose key keeps its deadline or lease.
    Keeping(Operation),
    /// Adds to an integer, which keeps its deadline or lease.
    Add {
        /// The key. An absent one counts as 0.
        key: Key,
        /// The amount.
        delta: i64,
        /// The TTL of a key that this step creates.
        initial_ttl: Option<Millis>,
    },
    /// A change of a queue. Only the success branch of the outermost transaction takes it.
    Job(Box<JobStep<'a>>),
    /// A nested transaction.
    Nested(Commit<'a>),
}

/// The result of a step.
#[derive(Debug)]
#[non_exhaustive]
pub enum StepOutcome {
    /// That of a get, a put, a delete or a touch.
    Plain(StepResult),
    /// The amount was added.
    Added,
    /// That of a change of a queue.
    Job(JobOutcome),
    /// That of a nested transaction.
    Nested(Outcome),
}

/// The two options that a request has for all its puts.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) keeps_lifetime: bool,
    adds: BTreeSet<Key>,
}

impl Writes {
    pub(super) fn of(commit: &Commit<'_>) -> Self {
        let mut writes = Self::default();
        writes.note(commit);
        writes
    }

    fn note(&mut self, commit: &Commit<'_>) {
        for step in commit.success.iter().chain(&commit.failure) {
            match step {
                Step::Plain(_) | Step::Job(_) => {}
                Step::Keeping(_) => self.keeps_lifetime = true,
                Step::Add { key, .. } => {
                    self.keeps_lifetime = true;
                    self.adds.insert(key.clone());
                }
                Step::Nested(nested) => self.note(nested),
            }
        }
    }

    pub(super) fn adds(&self) -> Vec<Key> {
        self.adds.iter().cloned().collect()
    }

    pub(super) fn operations(
        &self,
        part: RequestPart,
        steps: &[Step<'_>],
        takes_jobs: bool,
    ) -> Result<Vec<Operation>, Error> {
        let operations = steps.iter().enumerate().map(|(position, step)| {
            self.operation(step, takes_jobs)
                .map_err(|error| error.in_part(part, position))
        });
        operations.collect()
    }

    fn operation(&self, step: &Step<'_>, takes_jobs: bool) -> Result<Operation, Error> {
        match step {
            Step::Plain(Operation::Put { item, .. }) | Step::Keeping(Operation::Put { item, .. })
                if self.adds.contains(&item.key) =>
            {
                let message = format!("a transaction cannot both put {} and add to it", item.key);
                Err(Error::invalid_request(message))
            }
            Step::Plain(put @ Operation::Put { item, .. })
                if self.keeps_lifetime && item.lifetime == Lifetime::Forever =>
            {
                let persist = Operation::Touch(TouchItem {
                    key: item.key.clone(),
                    lifetime: Lifetime::Forever,
                });
                Ok(group(Vec::new(), vec![put.clone(), persist]))
            }
            Step::Plain(operation) | Step::Keeping(operation) => Ok(operation.clone()),
            Step::Add {
                key,
                delta,
                initial_ttl,
            } => Ok(add(key, *delta, *initial_ttl)),
            Step::Job(_) if takes_jobs => Ok(Operation::Txn(Txn::default())),
            Step::Job(_) => Err(Error::invalid_request(
                "only `success` of the outermost transaction can enqueue or cancel a job",
            )),
            Step::Nested(nested) => Ok(Operation::Txn(Txn {
                compares: nested
                    .checks
                    .iter()
                    .map(nested_compare)
                    .collect::<Result<_, _>>()?,
                success: self.operations(RequestPart::Success, &nested.success, false)?,
                failure: self.operations(RequestPart::Failure, &nested.failure, false)?,
                extension: None,
            })),
        }
    }
}

fn nested_compare(check: &Check<'_>) -> Result<Compare, Error> {
    let Check::Compare(compare) = check else {
        return Err(Error::invalid_request(
            "only the outermost transaction can check a count, or that records are unchanged",
        ));
    };
    Ok(compare.clone())
}

fn add(key: &Key, delta: i64, initial_ttl: Option<Millis>) -> Operation {
    let put = |lifetime| Operation::Put {
        item: PutItem {
            key: key.clone(),
            value: Value::integer(delta).into(),
            lifetime,
        },
        return_previous: false,
    };
    let Some(ttl) = initial_ttl else {
        return put(Lifetime::Forever);
    };
    Operation::Txn(Txn {
        compares: vec![Compare {
            keys: Keys::One(key.clone()),
            test: Test::Exists(false),
        }],
        success: vec![put(Lifetime::Ttl(ttl))],
        failure: vec![put(Lifetime::Forever)],
        extension: None,
    })
}

/// Returns one operation that performs several if the compares hold.
pub(super) const fn group(compares: Vec<Compare>, success: Vec<Operation>) -> Operation {
    Operation::Txn(Txn {
        compares,
        success,
        failure: Vec::new(),
        extension: None,
    })
}

/// Reads the reply. It need not fit the steps if a client has used one write id for two requests.
pub(super) fn outcome(commit: &Commit<'_>, done: Transacted, job_ids: Vec<String>) -> Result<Outcome, Error> {
    let steps = if done.succeeded {
        &commit.success
    } else {
        &commit.failure
    };
    let mut job_ids = job_ids.into_iter();
    let mut results = done.results.into_iter();
    let results = steps.iter().map(|step| {
        Some(match (step, results.next()?) {
            (Step::Add { .. }, _) => StepOutcome::Added,
            (Step::Job(job), StepResult::Transacted(writes)) => {
                StepOutcome::Job(job.outcome(job_ids.next()?, &writes.results))
            }
            (Step::Nested(nested), StepResult::Transacted(done)) => {
                StepOutcome::Nested(outcome(nested, done, Vec::new()).ok()?)
            }
            (Step::Plain(_), StepResult::Transacted(put)) => {
                StepOutcome::Plain(put.results.into_iter().next()?)
            }
            (Step::Plain(_) | Step::Keeping(_), result) => StepOutcome::Plain(result),
            (Step::Job(_) | Step::Nested(_), _) => return None,
        })
    });
    Ok(Outcome {
        succeeded: done.succeeded,
        revision: done.revision,
        results: results.collect::<Option<_>>().ok_or_else(unexpected_reply)?,
    })
}
