//! The rule that decides what an undo does with one key. Planning and apply both use it.

use super::{Action, Earlier, Skip};
use crate::ids::{LeaseId, Timestamp};
use crate::key::namespace_of;
use crate::lease::{LeaseCell, lease_key};
use crate::policy::Caller;
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::state::State;
use crate::store::{SEQUENCE, is_holder, stored_number};
use crate::value::StoredRef;

/// The present, as far as the rule needs it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Present<'a> {
    pub(crate) state: &'a State,
    pub(crate) time: Timestamp,
    pub(crate) caller: &'a Caller,
}

impl Present<'_> {
    /// Returns the write that gives a key the content `then`, or `None` if it has that content.
    pub(crate) fn decide(
        &self,
        key: &[u8],
        now: Option<RecordRef<'_>>,
        then: Option<RecordRef<'_>>,
    ) -> Result<Option<Action>, Skip> {
        let action = match (&now, &then) {
            (None, None) => return Ok(None),
            (Some(now), Some(then)) if is_same(now, then) => return Ok(None),
            (None, Some(_)) => Action::Create,
            (Some(_), Some(_)) => Action::Change,
            (Some(_), None) => Action::Delete,
        };
        let leases = [now, then].map(|record| record.and_then(|record| record.lease()));
        let [lease_now, lease_then] = leases;
        // I26: a holder keeps its lock, and no key takes a place in a queue that its client has left.
        if leases.into_iter().flatten().any(|lease| is_holder(key, lease)) {
            Err(Skip::Lock)
        } else if lease_now.is_some() && lease_now != lease_then {
            Err(Skip::Leased)
        } else if lease_then.is_some_and(|lease| !self.may_use(lease)) {
            Err(Skip::LeaseEnded)
        } else if then
            .and_then(|then| then.expires_at())
            .is_some_and(|end| end <= self.time)
        {
            Err(Skip::Expired)
        } else if is_sequence(key) && issued(now) > issued(then) {
            Err(Skip::Sequence)
        } else {
            Ok(Some(action))
        }
    }

    fn may_use(&self, lease: LeaseId) -> bool {
        let cell = self.state.leases.get(&lease_key(lease));
        cell.is_some_and(|cell| self.caller.may_use(LeaseCell::stored(&cell).owner))
    }
}

fn is_same(one: &RecordRef<'_>, other: &RecordRef<'_>) -> bool {
    let facts = |record: &RecordRef<'_>| {
        (
            record.format(),
            record.value_len(),
            record.expires_at(),
            record.lease(),
        )
    };
    facts(one) == facts(other) && has_same_content(one.stored(), other.stored())
}

fn has_same_content(one: StoredRef<'_>, other: StoredRef<'_>) -> bool {
    one.is_packed() == other.is_packed() && one.bytes() == other.bytes()
        || matches!((one.content(), other.content()), (Ok(one), Ok(other)) if one == other)
}

fn is_sequence(key: &[u8]) -> bool {
    let in_namespace = key.get(namespace_of(key).len().saturating_add(1)..);
    key.starts_with(SEQUENCE) || in_namespace.is_some_and(|rest| rest.starts_with(SEQUENCE))
}

/// Returns the last number that a sequence has issued.
fn issued(record: Option<RecordRef<'_>>) -> i64 {
    record.and_then(|record| stored_number(&record).ok()).unwrap_or(0)
}

impl Earlier {
    pub(crate) fn of(record: &RecordRef<'_>) -> Self {
        Self {
            value: record.to_stored_value(),
            expires_at: record.expires_at(),
            lease: record.lease(),
        }
    }

    /// Returns the content as a record, for the rule. It has no revisions.
    pub(crate) fn as_record<'a>(&'a self, key: &'a [u8]) -> RecordRef<'a> {
        let header = Header {
            format: self.value.format(),
            is_packed: self.value.is_packed(),
            create_revision: crate::Revision::EMPTY,
            mod_revision: crate::Revision::EMPTY,
            version: 1,
            expires_at: self.expires_at,
            lease: self.lease,
        };
        RecordRef::staged(key, header, self.value.bytes())
    }
}
