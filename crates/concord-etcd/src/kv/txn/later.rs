//! Reads the ranges of a transaction after it was applied, if the store cannot return all their records.
//!
//! A transaction changes no key twice. So a range sees the keys that the operations before it cover as they are after
//! the transaction, and all others as they were before it. The history has both.
//!
//! This applies if the whole ranges of a transaction with writes exceed 100,000 keys or 16 MiB. If a compaction comes
//! before the read, the client gets a timeout.

use concord_core::{KeyRange, Keys, ReadView, Revision};
use concord_kv::Error;

use crate::kv::query::{Query, range_of};
use crate::kv::select::{Budget, Position, Selection};
use crate::pb::etcdserverpb::RangeResponse;

/// The revisions before and after a transaction. They are equal if it has changed nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Around {
    pub(super) before: Revision,
    pub(super) after: Revision,
}

/// Returns the answer to a query that follows writes to these keys. `None`: the budget is spent.
pub(super) fn read(
    budget: &mut Budget,
    view: &ReadView,
    query: &Query,
    written: &[Keys],
    around: Around,
) -> Result<Option<RangeResponse>, Error> {
    written.iter().for_each(|_| budget.spend(0));
    if budget.is_spent() {
        return Ok(None);
    }
    let mut parts = parts(range_of(&query.keys), written, around);
    if query.order.is_by_key() && query.order.is_descending {
        parts.reverse();
    }
    let mut selection = Selection::default();
    for (range, revision) in parts {
        let mut position = Position::within(range, query, revision);
        if !position.advance(view, budget, |record| selection.add(query, record))? {
            return Ok(None);
        }
    }
    Ok(Some(selection.finish(query)))
}

/// Splits a range into parts, in order, each with the revision at which it is read.
fn parts(range: KeyRange, written: &[Keys], around: Around) -> Vec<(KeyRange, Revision)> {
    let written = written.iter().map(|keys| range_of(keys).intersection(&range));
    let mut written: Vec<KeyRange> = written.filter(|part| !part.is_empty()).collect();
    written.sort_by(|one, other| one.start().cmp(other.start()));
    let (mut parts, mut rest) = (Vec::new(), Some(range));
    for part in written {
        let Some(open) = rest.take() else { break };
        let gap = KeyRange::between(open.start().to_vec(), part.start().to_vec());
        parts.extend([(gap, around.before), (open.intersection(&part), around.after)]);
        rest = part
            .end()
            .map(|end| open.intersection(&KeyRange::from(end.to_vec())));
    }
    parts.extend(rest.map(|rest| (rest, around.before)));
    parts.retain(|(part, _)| !part.is_empty());
    parts
}
