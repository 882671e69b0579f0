//! An enqueue or a cancellation as a step of a client's transaction.
//!
//! A step runs the code of `Tx::enqueue` or `Tx::cancel`, and returns its writes. Its answer follows from the results of
//! those writes, so a retry with a write id gets the first answer.

use concord_core::WriteId;
use concord_core::command::{Lifetime, PutItem};
use concord_core::txn::{Keys as Selected, Operation};
use concord_core::value::Value;

use super::find::{JobState, cancellation};
use super::stored::{Keys, keys_of};
use super::{Enqueue, Enqueued};
use crate::concord::Concord;
use crate::error::Error;
use crate::table::Tx;
use crate::txn::StepResult;

/// A change of a queue.
#[derive(Debug)]
pub struct JobStep<'a>(Kind<'a>);

#[derive(Debug)]
enum Kind<'a> {
    Enqueue(Enqueue<'a>),
    Cancel(Keys, String),
}

/// The answer to a [`JobStep`].
#[derive(Debug)]
#[non_exhaustive]
pub enum JobOutcome {
    /// The answer to an enqueue.
    Enqueued(Enqueued),
    /// The id and the state of a cancelled job.
    Cancelled(String, JobState),
    /// There was no job to cancel.
    NotFound(Error),
}

impl<'a> JobStep<'a> {
    /// Returns a step that adds a job whose value is already encoded. `options` sets its options.
    pub fn enqueue<E: From<Error>>(
        db: &'a Concord,
        queue: &str,
        value: Value,
        options: impl FnOnce(Enqueue<'a>) -> Result<Enqueue<'a>, E>,
    ) -> Result<Self, E> {
        let job = options(Enqueue::new(db, Ok((keys_of(queue)?, value))))?;
        job.check()?;
        Ok(Self(Kind::Enqueue(job)))
    }

    /// Returns a step that cancels a job.
    pub fn cancel(queue: &str, id: String) -> Result<Self, Error> {
        Ok(Self(Kind::Cancel(keys_of(queue)?, id)))
    }

    /// Returns whether its writes depend on what it reads.
    pub(crate) const fn reads(&self) -> bool {
        match &self.0 {
            Kind::Enqueue(job) => job.has_id(),
            Kind::Cancel(..) => true,
        }
    }

    /// Returns the length of the start that all keys of its queue share.
    pub(crate) fn prefix_bytes(&self) -> usize {
        let keys = match &self.0 {
            Kind::Enqueue(job) => job.keys(),
            Kind::Cancel(keys, _) => Some(keys),
        };
        keys.map_or(0, |keys| keys.prefix().len())
    }

    /// Returns the id of the job, unless it is random. A new id follows from the request and the position, so a retry
    /// has it too.
    pub(crate) fn id(&self, request: Option<WriteId>, position: usize) -> Option<String> {
        let derived = |id: WriteId| {
            let random = u128::from_be_bytes(id.random);
            format!("{:010x}{random:032x}{position:04x}", id.position.get())
        };
        match &self.0 {
            Kind::Enqueue(job) => job.given_id().map(str::to_owned).or_else(|| request.map(derived)),
            Kind::Cancel(_, id) => Some(id.clone()),
        }
    }

    /// Returns the id of the job, and the writes.
    pub(crate) async fn plan(
        &self,
        tx: &Tx,
        request: Option<WriteId>,
        position: usize,
    ) -> Result<(String, Vec<Operation>), Error> {
        let (id, edits) = match &self.0 {
            Kind::Enqueue(job) => {
                let job = job.prepare(self.id(request, position)).await?;
                (job.id.clone(), job.edits(tx).await?)
            }
            Kind::Cancel(keys, id) => {
                let found = cancellation(tx, keys, id).await?;
                (id.clone(), found.map(|(_, edits)| edits).unwrap_or_default())
            }
        };
        tx.edit(edits.clone())?;
        let shown = matches!(self.0, Kind::Cancel(..)).then_some(edits.len());
        let operations = (1..).zip(edits).map(|(number, (key, value))| match value {
            Some(value) => Operation::Put {
                item: PutItem {
                    key,
                    value: value.into(),
                    lifetime: Lifetime::Forever,
                },
                return_previous: false,
            },
            None => Operation::Delete {
                keys: Selected::One(key),
                // The last write of a cancellation deletes the key that tells the state.
                return_previous: shown == Some(number),
            },
        });
        Ok((id, operations.collect()))
    }

    pub(crate) fn outcome(&self, id: String, results: &[StepResult]) -> JobOutcome {
        let Kind::Cancel(keys, _) = &self.0 else {
            return JobOutcome::Enqueued(Enqueued::after(id, results.len()));
        };
        if let Some(StepResult::Deleted { previous, .. }) = results.last()
            && let Some(state) = previous.first()
        {
            return JobOutcome::Cancelled(id, JobState::of(keys, &state.key));
        }
        JobOutcome::NotFound(super::find::no_such_job(keys, &id))
    }
}
