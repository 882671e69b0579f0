//! Looks the write id of a request up before the node refuses it because of what it has read (I33).
//!
//! The first attempt may have committed. Its retry then reads another store, in which it can need too many parts or lack
//! an index. So a refused attempt sends a transaction without effect. That returns the reply of an earlier attempt, or
//! keeps a delayed one from writing.

use concord_core::WriteId;

use super::steps::outcome;
use super::{Commit, CommitOptions, Outcome, Step};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::txn::{Transacted, Transaction};

/// Returns whether a client takes an error as final, although the store may not have seen the request.
pub(super) fn may_precede_the_store(db: &Concord, error: &Error) -> bool {
    let kind = error.kind();
    let is_of_store = matches!(
        kind,
        ErrorKind::ConditionFailed
            | ErrorKind::UniqueViolation
            | ErrorKind::QuotaExceeded
            | ErrorKind::LeaseNotFound
    );
    // These say nothing about earlier attempts.
    let is_of_attempt = matches!(
        kind,
        ErrorKind::Unauthorized | ErrorKind::Forbidden | ErrorKind::ShuttingDown
    );
    !(is_of_store || is_of_attempt || db.is_passing(error) || error.may_have_written())
}

impl Commit<'_> {
    /// Returns the outcome of an earlier attempt, or `None` if none has committed.
    pub(super) async fn first_outcome(
        &self,
        db: &Concord,
        options: &CommitOptions,
        first_id: Option<WriteId>,
    ) -> Result<Option<Outcome>, Error> {
        loop {
            let mut refusal = db.txn().timeout(options.timeout.unwrap_or(db.request_timeout()));
            if !self.has_results(options) {
                refusal = refusal.then(Transaction::new());
            }
            let done = refusal.await?;
            if self.is_refusal(&done, options) {
                return Ok(None);
            }
            if let Some(done) = self.unguarded(done, options)? {
                let ids = self
                    .success
                    .iter()
                    .enumerate()
                    .filter_map(|(position, step)| match step {
                        Step::Job(job) => job.id(first_id, position),
                        Step::Plain(_) | Step::Keeping(_) | Step::Add { .. } | Step::Nested(_) => None,
                    });
                return outcome(self, done, ids.collect()).map(Some);
            }
        }
    }

    /// Returns whether a reply is that to a refused attempt. It has results exactly if that to a commit has none.
    pub(super) fn is_refusal(&self, done: &Transacted, options: &CommitOptions) -> bool {
        done.succeeded && done.results.is_empty() == self.has_results(options)
    }

    fn has_results(&self, options: &CommitOptions) -> bool {
        !self.success.is_empty() || options.claims().next().is_some()
    }
}
