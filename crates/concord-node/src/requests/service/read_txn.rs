//! Answers a transaction that only reads from one view, without the log.
//!
//! It counts as a `leader` read for the rate of a tenant, the metrics and the audit log. Its limits and its errors are those
//! of any transaction.

use std::time::Duration;

use concord_auth::Read;
use concord_core::command::Command;
use concord_core::limits::{TXN_KEYS_MAX, TXN_REPLY_BYTES_MAX};
use concord_core::record::RecordRef;
use concord_core::reply::{BatchUnit, Rejection, Reply, RequestPart};
use concord_core::request::Request;
use concord_core::txn::{Keys, Operation, OperationResult, TxnOutcome};
use concord_core::view::{Direction, ReadView};
use concord_raft::ReadConsistency;

use super::{ReadPlan, Service, number};
use crate::error::{Error, ErrorKind};
use crate::limits::ANSWER_SMALL_BYTES;
use crate::memory::room;
use crate::memory::threads::computing;
use crate::requests::authorizer::Caller;
use crate::requests::compression;

/// What a record of the answer takes besides its key and its value.
const RECORD_BYTES: usize = 128;

/// The keys of one step, and the most records that it returns.
struct Get {
    keys: Keys,
    limit: usize,
}

/// The steps of a transaction that has nothing but reads.
pub(super) struct Gets(Vec<Get>);

impl Gets {
    /// Returns `None` if the request needs the log.
    #[inline]
    pub(super) fn of(request: &Request) -> Option<Self> {
        let Command::Txn(txn) = &request.command else {
            return None;
        };
        if txn.success.is_empty()
            || !txn.compares.is_empty()
            || !txn.failure.is_empty()
            || txn.extension.is_some()
        {
            return None;
        }
        // I21: a retry with an idempotency key or a write id must get the first answer, which only the store remembers.
        if request.idempotency.is_some() {
            return None;
        }
        let get = |operation: &Operation| {
            let Operation::Get { keys, limit } = operation else {
                return None;
            };
            let limit = limit.and_then(|limit| usize::try_from(limit).ok());
            Some(Get {
                keys: keys.clone(),
                limit: limit.unwrap_or(usize::MAX),
            })
        };
        txn.success.iter().map(get).collect::<Option<_>>().map(Self)
    }

    /// Returns the memory of the answer, or the rejection that apply would give.
    fn answer_bytes(&self, view: &ReadView) -> Result<usize, Error> {
        let mut visited = 0_usize;
        let mut bytes = 0_usize;
        for (position, get) in self.0.iter().enumerate() {
            let in_step = |error: Error| error.in_part(RequestPart::Success, position);
            for record in get.records(view).take(get.limit) {
                visited += usize::from(matches!(get.keys, Keys::Range(_)));
                bytes += record.key().len() + record.value_len();
                check_count(BatchUnit::Keys, visited, TXN_KEYS_MAX).map_err(in_step)?;
                check_count(BatchUnit::Bytes, bytes, TXN_REPLY_BYTES_MAX).map_err(in_step)?;
            }
        }
        Ok(bytes + visited * RECORD_BYTES)
    }

    fn reply(&self, view: &ReadView) -> Reply {
        let result = |get: &Get| {
            let mut found = get.records(view);
            let first = found.by_ref().take(get.limit);
            OperationResult::Records {
                records: first.map(|record| record.to_stored_record()).collect(),
                more: found.next().is_some(),
            }
        };
        let outcome = TxnOutcome {
            succeeded: true,
            results: self.0.iter().map(result).collect(),
        };
        let revision = view.revision();
        Reply::Txn { revision, outcome }
    }
}

impl Get {
    fn records<'a>(&'a self, view: &'a ReadView) -> Box<dyn Iterator<Item = RecordRef<'a>> + 'a> {
        match &self.keys {
            Keys::One(key) => Box::new(view.get(key.as_bytes()).into_iter()),
            Keys::Range(range) => Box::new(view.records(range, Direction::Ascending).fuse()),
        }
    }
}

fn check_count(unit: BatchUnit, count: usize, limit: usize) -> Result<(), Error> {
    if count <= limit {
        return Ok(());
    }
    Err(Error::from(Rejection::BatchTooLarge {
        unit,
        count: number(count),
        limit: number(limit),
    }))
}

impl Service {
    /// Answers a request whose steps are `gets`.
    pub(super) async fn read_txn(
        &self,
        caller: &Caller,
        request: Box<Request>,
        gets: Gets,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        request.check(number(self.value_bytes_max))?;
        let keys: Vec<Keys> = gets.0.iter().map(|get| get.keys.clone()).collect();
        let plan = ReadPlan::new(ReadConsistency::Leader, timeout);
        let seen = self.view(caller, keys, |keys| Read::Whole(keys), &plan).await;
        let (_, seen) = seen.map_err(|error| self.with_step(caller, &request.command, error))?;
        let bytes = gets.answer_bytes(seen.view())?;
        room::enter(bytes).await?;
        let reply = match bytes <= ANSWER_SMALL_BYTES {
            true => gets.reply(seen.view()),
            false => computing(move || gets.reply(seen.view())).await?,
        };
        compression::unpacked(reply).await.map_err(|error| {
            if error.kind() != ErrorKind::OutcomeUnknown {
                return error;
            }
            // A value is damaged, and nothing was written.
            Error::new(ErrorKind::Corrupt, error.message())
        })
    }

    /// Replaces the denial of the read by that of its transaction, which names the step.
    fn with_step(&self, caller: &Caller, command: &Command, error: Error) -> Error {
        if error.kind() != ErrorKind::Forbidden {
            return error;
        }
        let authorized = self
            .authorizer
            .authorize(caller, command, &self.views.load().view);
        authorized.err().unwrap_or(error)
    }
}
