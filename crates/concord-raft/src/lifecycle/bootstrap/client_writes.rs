//! Finds out whether a member has writes of clients (I28).
//!
//! The applied state does not suffice: the leader may have acknowledged a later entry of this log. Nor does such an entry
//! prove a write, because nodes also append entries by themselves. A member without a quorum never applies these entries.
//! So they are applied to a copy of the state, which is small while it has no writes.

use std::ops::Range;

use concord_core::batch::Batch;
use concord_core::ids::{LogIndex, Term};
use concord_core::machine::{Machine, Meta, Restorer as _};

use super::{Check, Formation};
use crate::consensus::interface::Consensus as _;
use crate::consensus::versions;
use crate::storage::log::LogHandle;
use crate::types::Payload;

impl<M: Machine> Formation<M> {
    /// Returns whether the applied state may have writes of clients.
    pub(super) fn state_has_writes(&self) -> bool {
        let latest = self.engine.views().load();
        self.has_writes
            .get()
            .is_none_or(|has_writes| has_writes(&latest.view))
    }

    /// Returns whether the applied state or a later entry of the log may have writes of clients.
    pub(crate) async fn log_has_writes(&self) -> bool {
        let (latest, log) = (self.engine.views().load(), self.engine.log.clone());
        let Some(&has_writes) = self.has_writes.get() else {
            return true;
        };
        if !M::has_data(&latest.view) || has_writes(&latest.view) {
            return true;
        }
        let end = log.last().map_or(0, |last| last.index.saturating_add(1));
        let unapplied = latest.applied.get().saturating_add(1)..end;
        if unapplied.is_empty() {
            return false;
        }
        let view = latest.view.clone();
        let replay = move || adds_writes::<M>(&view, &log, unapplied, has_writes);
        self.blocking.run(replay).await.unwrap_or(true)
    }
}

/// Applies entries to a copy of a state, up to the first write of a client. `None`: an entry cannot be read or applied.
fn adds_writes<M: Machine>(
    view: &M::View,
    log: &LogHandle,
    mut entries: Range<u64>,
    has_writes: Check<M>,
) -> Option<bool> {
    let mut restorer = M::restorer();
    M::snapshot(view)
        .try_for_each(|chunk| restorer.feed(&chunk))
        .ok()?;
    let mut copy = restorer.finish().ok()?;
    for piece in log.pieces_blocking(entries.clone()) {
        for entry in piece.ok()? {
            let index = entries.next().filter(|index| *index == entry.log_id.index)?;
            let Payload::Normal(batch) = entry.payload else {
                continue;
            };
            let meta = Meta {
                index: LogIndex::new(index),
                term: Term::new(entry.log_id.leader_id.term),
            };
            drop(copy.apply(meta, &Batch::decode(batch.bytes()).ok()?));
            if versions::newer(&copy, M::NEWEST).is_some() {
                return None;
            }
            if has_writes(&copy.view()) {
                return Some(true);
            }
        }
    }
    entries.is_empty().then_some(false)
}
