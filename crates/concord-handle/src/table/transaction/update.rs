//! The attempts of an update of one row. Concurrent updates of one handle form a chain, whose writes share a sync.
//!
//! ```text
//!   first    read a ── change ── put b if the row has the revision of a ───────────┐
//!   second                       change b ── put c if the row has the value b ─────┼─> one sync, three revisions
//!   third                                    change c ── put d if it has c ────────┘
//! ```
//!
//! I5: a change depends only on the value. So a put whose condition holds is correct, whatever has happened to the puts
//! before it, and in whatever order they arrive. An update returns nothing that it has computed from a value until that
//! value is known to have been stored during the call.

use concord_core::command::{Command, Condition, Lifetime};
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::record::Record;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::value::Value;
use futures::FutureExt as _;
use tokio::time::timeout_at;

use super::attempts::Attempts;
use super::state::only;
use crate::concord::{Concord, Member, Outcome, RowRead, unexpected_reply};
use crate::error::{Error, ErrorKind};
use crate::range_set::RangeSet;

/// After this many conflicts, an update follows no chain, and keeps its turn until it has committed.
const CONFLICTS_BEFORE_ALONE: u32 = 3;

/// One update, across its attempts. Each attempt calls [`Update::next`], and then [`Update::commit`].
pub(in crate::table) struct Update<'a> {
    concord: &'a Concord,
    key: Key,
    attempts: Attempts<'a>,
    member: Member<'a>,
    /// The first read. Every later state of the row has existed during this call.
    first: Option<RowRead>,
    /// The write whose value the attempt changes. `None` if that value was read.
    predecessor: Option<Outcome>,
    is_alone: bool,
}

impl<'a> Update<'a> {
    pub(in crate::table) fn new(concord: &'a Concord, key: Key) -> Self {
        Self {
            concord,
            attempts: Attempts::new(concord, concord.request_timeout(), None),
            member: concord.chains().join(key.clone()),
            key,
            first: None,
            predecessor: None,
            is_alone: false,
        }
    }

    /// Waits for the turn of the update, and returns the row to change. Only the key and the value are certain.
    pub(in crate::table) async fn next(&mut self) -> Result<Option<Record>, Error> {
        let is_retry = self.first.is_some();
        // This read also proves that the caller may see the values of a chain, whose members can have other tokens.
        let first = match self.first.clone() {
            Some(first) => first,
            None => self.read().await?,
        };
        let Some(record) = &first.record else {
            return Ok(None);
        };
        self.first = Some(first.clone());
        self.member.arrive();
        let key = &self.key;
        let read_keys = || RangeSet::from_iter([only(key)]);
        let mut has_waited = self.attempts.take_turn(vec![key.clone()], read_keys).await;
        let is_reserved = |keys: &RangeSet| keys.around(key.as_bytes()).is_some();
        has_waited |= self.attempts.wait_for_reservations(is_reserved).await;
        if let Some((value, outcome)) = self.member.predecessor().filter(|_| !self.is_alone) {
            self.predecessor = Some(outcome);
            return Ok(Some(Record {
                value,
                ..record.clone()
            }));
        }
        Ok(self.current(first, is_retry || has_waited).await?.record)
    }

    /// Waits for the end of the chain, and returns a read from after it.
    async fn current(&self, first: RowRead, mut may_be_old: bool) -> Result<RowRead, Error> {
        if let Some(last) = self.member.last_write() {
            let written = self.committed(last).await;
            may_be_old |= written.is_none_or(|record| record.mod_revision > first.revision);
        }
        let read = match self.member.last_read() {
            Some(read) if read.revision > first.revision => read,
            None if may_be_old => self.read().await?,
            Some(_) | None => first,
        };
        self.member.end_chain(read.clone());
        Ok(read)
    }

    async fn read(&self) -> Result<RowRead, Error> {
        let plan = ReadPlan::new(ReadConsistency::Leader, self.concord.request_timeout());
        let found = self.concord.get(self.key.clone()).plan(plan).await?;
        Ok(RowRead {
            revision: found.revision,
            record: found.data.map(|entry| entry.to_record(self.key.clone())),
        })
    }

    async fn committed(&self, write: Outcome) -> Option<Record> {
        let deadline = self.attempts.queue_deadline();
        timeout_at(deadline, write.committed()).await.ok()?
    }

    /// Replaces the value of `base`, which [`Update::next`] has returned. Without a new value, confirms that the row
    /// has had the value of `base`. Returns the stored record, or `None` if the update needs another attempt.
    pub(in crate::table) async fn commit(
        &mut self,
        base: Record,
        value: Option<Value>,
    ) -> Result<Option<Record>, Error> {
        let stored = match (value, self.predecessor.take()) {
            (Some(value), predecessor) => self.write(base, value, predecessor.is_some()).await?,
            (None, None) => Some(base),
            (None, Some(predecessor)) => {
                drop(self.attempts.leave_turn());
                let began = self.first.as_ref().map(|first| first.revision);
                let written = self.committed(predecessor).await;
                written.filter(|record| Some(record.mod_revision) > began)
            }
        };
        if stored.is_none() {
            let keys = std::slice::from_ref(&self.key);
            // Boxed, so that the future of an update without a conflict stays small.
            Box::pin(self.attempts.pause_after_conflict(keys, false)).await?;
            self.is_alone |= self.attempts.conflicts() >= CONFLICTS_BEFORE_ALONE;
        }
        Ok(stored)
    }

    async fn write(&mut self, base: Record, value: Value, follows: bool) -> Result<Option<Record>, Error> {
        let outcome = self.member.extend(value.clone());
        let mut turn = (!self.is_alone).then(|| self.attempts.leave_turn());
        let mut sending = self.attempts.propose(put(&base, value.clone(), follows));
        // The first poll queues the request. If the turn ended before it, the next write could overtake this one.
        let sending = std::future::poll_fn(|context| {
            let answer = sending.poll_unpin(context);
            drop(turn.take());
            answer
        });
        let (revision, previous) = match sending.await {
            Ok(Reply::Written { revision, previous }) => (revision, previous),
            Ok(_) => return Err(unexpected_reply()),
            Err(error) if error.kind() == ErrorKind::ConditionFailed => return Ok(None),
            // These errors precede the check of the condition, and may not occur with the stored row.
            Err(error)
                if follows && matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::ValueTooLarge) =>
            {
                self.is_alone = true;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let previous = match previous.filter(|_| follows) {
            Some(previous) => previous.into_plain(),
            None => (!follows).then_some(base),
        };
        let mut stored = previous.ok_or_else(unexpected_reply)?;
        (stored.value, stored.mod_revision, stored.version) = (value, revision, stored.version + 1);
        outcome.send_replace(Some(stored.clone()));
        Ok(Some(stored))
    }
}

/// Returns the write of an attempt. One that follows another write does not know the revision or the lifetime of the row.
fn put(base: &Record, value: Value, follows: bool) -> Request {
    let condition = match follows {
        true => Condition::ValueIs(base.value.clone()),
        false => Condition::ModRevisionIs(base.mod_revision),
    };
    let mut request = Request::from(Command::Put {
        key: base.key.clone(),
        value: value.into(),
        lifetime: Lifetime::Forever,
        condition: Some(condition),
        return_previous: follows,
    });
    // Set only if it can matter, because it needs a newer machine version.
    request.keeps_lifetime = follows || base.expires_at.is_some() || base.lease.is_some();
    request
}

#[cfg(test)]
mod tests;
