//! Builds the answer to a transaction from the results of its operations.

use concord_core::Revision;
use concord_core::txn::OperationResult;
use tonic::Status;

use super::draft::{Decided, Reader};
use super::later::Around;
use super::tree::{Step, Tree};
use crate::kv::query::Query;
use crate::kv::select::Selection;
use crate::kv::write::{shown, unexpected};
use crate::node::signed;
use crate::pb::etcdserverpb::response_op::Response;
use crate::pb::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};

/// The results of a transaction that was applied.
pub(super) struct Answer {
    decided: Decided,
    results: std::vec::IntoIter<OperationResult>,
    /// The revision that the next operation sees.
    current: i64,
    /// The revision after the transaction.
    after: i64,
}

impl Answer {
    pub(super) fn new(decided: Decided, results: Vec<OperationResult>, revision: Revision) -> Self {
        let Around { before, after } = around(&results, revision);
        Self {
            decided,
            results: results.into_iter(),
            current: signed(before.get()),
            after: signed(after.get()),
        }
    }

    /// Returns the answer without its header.
    pub(super) fn txn(&mut self, tree: &Tree) -> Result<TxnResponse, Status> {
        let succeeded = self.decided.path.pop_front().ok_or_else(unexpected)?;
        let steps = tree.branch(succeeded).iter();
        let responses = steps.map(|step| {
            let response = Some(self.step(step)?);
            Ok(ResponseOp { response })
        });
        Ok(TxnResponse {
            header: None,
            succeeded,
            responses: responses.collect::<Result<_, Status>>()?,
        })
    }

    fn step(&mut self, step: &Step) -> Result<Response, Status> {
        if let Step::Txn(tree) = step {
            // etcd leaves this header empty.
            let header = Some(ResponseHeader::default());
            let answer = self.txn(tree)?;
            return Ok(Response::ResponseTxn(TxnResponse { header, ..answer }));
        }
        if let Step::Range(query) = step
            && (query.revision.is_some() || self.decided.reader == Reader::Node)
        {
            let header = self.header();
            let answer = self.decided.ranges.pop_front().ok_or_else(unexpected)?;
            return Ok(Response::ResponseRange(RangeResponse { header, ..answer }));
        }
        let result = self.results.next().ok_or_else(unexpected)?;
        if is_change(&result) {
            self.current = self.after;
        }
        let header = self.header();
        match (step, result) {
            (Step::Range(query), OperationResult::Records { records, .. }) => {
                let answer = selected(query, records)?;
                Ok(Response::ResponseRange(RangeResponse { header, ..answer }))
            }
            (Step::Put { .. }, OperationResult::Written { previous }) => {
                Ok(Response::ResponsePut(PutResponse {
                    header,
                    prev_kv: previous.map(shown).transpose()?,
                }))
            }
            (Step::Delete { .. }, OperationResult::Deleted { count, previous }) => {
                Ok(Response::ResponseDeleteRange(DeleteRangeResponse {
                    header,
                    deleted: signed(count),
                    prev_kvs: previous.into_iter().map(shown).collect::<Result<_, _>>()?,
                }))
            }
            (_, _) => Err(unexpected()),
        }
    }

    /// Returns the header of an operation, which has only a revision.
    fn header(&self) -> Option<ResponseHeader> {
        header(self.current)
    }
}

/// Returns the header of an operation at this revision.
pub(super) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

/// Returns the revisions around a transaction with these results.
pub(super) fn around(results: &[OperationResult], after: Revision) -> Around {
    let has_changed = results.iter().any(is_change);
    let before = Revision::new(after.get().saturating_sub(has_changed.into()));
    Around { before, after }
}

const fn is_change(result: &OperationResult) -> bool {
    match result {
        OperationResult::Written { .. } => true,
        OperationResult::Deleted { count, .. } => *count > 0,
        OperationResult::Records { .. } | OperationResult::Touched(_) | OperationResult::Txn(_) => false,
    }
}

/// Returns the answer to a query of which the store has returned all records, in the order of their keys.
fn selected(query: &Query, mut records: Vec<concord_core::StoredRecord>) -> Result<RangeResponse, Status> {
    if query.order.is_by_key() && query.order.is_descending {
        records.reverse();
    }
    let mut selection = Selection::default();
    for record in records {
        if selection.selects(query, record.create_revision, record.mod_revision) {
            selection.push(query, shown(record)?);
        }
    }
    Ok(selection.finish(query))
}
