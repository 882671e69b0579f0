//! What a request with a write id needs if its answer does not follow from the reply to one write (I21, ADR 121).
//!
//! Not here: how writes get their ids (`write_id`).

use concord_core::command::Command;
use concord_core::ids::LogIndex;
#[cfg(feature = "embedded")]
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::txn::Txn;

#[cfg(feature = "embedded")]
use super::poll_series::Series;
use super::write_id::next_write_id;
use super::{Concord, call};
use crate::error::{Error, ErrorKind};
use crate::txn::{StepResult, Transaction};

/// Returns whether the current request has a write id, and so may be the retry of one that was applied.
pub(crate) fn has_write_id() -> bool {
    next_write_id().is_some()
}

/// The error of a retry that gets the reply to the empty transaction of a refused attempt.
pub(crate) fn refused_before() -> Error {
    Error::invalid_request(
        "an earlier attempt with this write id was refused, and nothing was written: use a new id to repeat it",
    )
    .with("write_id", "refused".to_owned())
}

impl Concord {
    /// Returns where a series of polls stands: see [`Series::position`].
    #[cfg(feature = "embedded")]
    pub(crate) async fn poll_position(&self, series: Series, first: &[u8]) -> Result<(u64, bool), Error> {
        let plan = ReadPlan::new(ReadConsistency::Leader, self.request_timeout());
        let [digest, first] = [&series.0, first].map(bytes::Bytes::copy_from_slice);
        call::poll_position(self, plan, digest, first).await
    }

    /// I33: returns whether an earlier attempt of the current request has committed its closure. If none has, no delayed
    /// one can. Call it before you refuse the request because of what the closure has read.
    pub(crate) async fn has_committed_before(&self) -> Result<bool, Error> {
        while has_write_id() {
            let empty = Request::from(Command::Txn(Txn::default()));
            match self.send(empty, self.request_timeout()).await {
                Ok(Reply::Txn { outcome, .. }) if outcome.succeeded => {
                    return Ok(!outcome.results.is_empty());
                }
                // That attempt had a conflict, and has tried again.
                Ok(Reply::Txn { .. }) => {}
                Err(error) if error.kind() == ErrorKind::ConditionFailed => {}
                written => return written.map(|_| true),
            }
        }
        Ok(false)
    }

    /// Returns the position for new write ids. `None` before machine version 4.
    #[doc(hidden)]
    pub async fn write_position(&self) -> Result<Option<LogIndex>, Error> {
        call::write_position(self, self.read_plan()).await
    }

    /// Uses up the write id of a request whose answer the store cannot remember. Every retry gets `outcome_unknown`.
    #[doc(hidden)]
    pub async fn use_up_write_id(&self) -> Result<(), Error> {
        // The shape of this transaction is random, so only the first attempt gets a reply of its own shape. It names no
        // key, so it needs no permission and creates no revision.
        let number = u64::from_be_bytes(self.random()?);
        let bits = || (0..u64::BITS).map(move |bit| (number >> bit) & 1 == 1);
        let step = |is_set| match is_set {
            true => Transaction::new().then(Transaction::new()),
            false => Transaction::new(),
        };
        let done = bits().fold(self.txn(), |txn, bit| txn.then(step(bit))).await?;
        let is_set =
            |result: &StepResult| matches!(result, StepResult::Transacted(step) if !step.results.is_empty());
        if done.results.iter().map(is_set).eq(bits()) {
            return Ok(());
        }
        let message = "an earlier attempt has used this write id, and its answer is not kept: check whether it has taken \
                       effect, and use a new id to repeat it";
        Err(Error::new(ErrorKind::OutcomeUnknown, message))
    }
}
