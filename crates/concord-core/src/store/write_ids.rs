//! Write ids: a write of a remote handle applies at most once, however late a retry arrives (I21).
//!
//! | key in `write_ids` | cell |
//! | --- | --- |
//! | 0 | the position of the last forgotten id (8 bytes), once there is one |
//! | position (8 bytes), random bytes, principal | time of apply (8 bytes), reply; no reply if it had no room |
//! | from 254 on | see [`large`] |
//!
//! Ids are forgotten in the order of their keys. An unknown id after the last forgotten position was therefore never
//! applied. Every other unknown id is rejected.

mod large;

use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::Store;
use super::mutate::bytes;
use super::size::margin;
use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::ids::{Millis, Timestamp};
use crate::limits::{
    WRITE_ID_BYTES_MAX, WRITE_ID_BYTES_MIN, WRITE_ID_KEEP_MS, WRITE_ID_SMALL_REPLY_BYTES,
    WRITE_IDS_FORGOTTEN_PER_BATCH,
};
use crate::policy::PrincipalId;
use crate::reply::{Rejection, Reply};
use crate::request::{Request, WriteId};
use crate::version::MachineVersion;

const FORGOTTEN: &[u8] = &[0];
/// The length of the time, with which the cell of an id begins.
const TIME_BYTES: usize = 8;

impl Store {
    /// Applies a request that was never applied, or returns the reply to its first attempt.
    pub(super) fn at_most_once(&mut self, id: WriteId, request: Request) -> Reply {
        let position = id.position.get().to_be_bytes();
        let name = [&position, id.random.as_slice(), self.caller.principal.as_bytes()].concat();
        if let Some(cell) = self.state.write_ids.get(&name) {
            let reply = Reply::decode(&Bytes::copy_from_slice(
                cell.get(TIME_BYTES..).unwrap_or_default(),
            ));
            return reply.unwrap_or(Reply::Rejected(Rejection::WriteForgotten));
        }
        let last = self.state.write_ids.get(FORGOTTEN);
        let may_be_forgotten = last.is_some_and(|last| position.as_slice() <= last.as_bytes());
        // A future position comes from another cluster. To forget it would reject the ids of all other callers.
        if id.position >= self.state.applied || may_be_forgotten {
            return Reply::Rejected(Rejection::WriteForgotten);
        }
        let reply = self.perform(request);
        let mut cell = Vec::with_capacity(TIME_BYTES + WRITE_ID_SMALL_REPLY_BYTES);
        cell.extend_from_slice(&self.state.now.get().to_be_bytes());
        reply.encode(&mut cell);
        let share = self.state.limit.affordable().map_or(u64::MAX, margin);
        let bytes_max = share.clamp(WRITE_ID_BYTES_MIN, WRITE_ID_BYTES_MAX);
        // Large replies must not displace the ids of other writes.
        let is_large = cell.len() > TIME_BYTES + WRITE_ID_SMALL_REPLY_BYTES;
        let ids = &mut self.state.write_ids;
        if is_large && self.state.version.version >= MachineVersion::EIGHTH {
            large::remember(ids, &name, &cell, bytes_max / 2);
        } else {
            if is_large && bytes(ids.bytes().saturating_add(cell.len())) > bytes_max / 2 {
                cell.truncate(TIME_BYTES);
            }
            ids.set(&name, &cell);
        }
        // Each write forgets more old ids than it adds, however large the batches are.
        self.forget_old_writes(2);
        while bytes(self.state.write_ids.bytes()) > bytes_max && self.forget_first_write(|_| true) {}
        reply
    }

    /// Forgets ids that are too old, a few per batch.
    pub(super) fn forget_some_writes(&mut self) {
        if self.state.write_ids.bytes() > FORGOTTEN.len() + 8 {
            self.forget_old_writes(WRITE_IDS_FORGOTTEN_PER_BATCH);
        }
    }

    fn forget_old_writes(&mut self, count_max: usize) {
        let now = self.state.now;
        for _ in 0..count_max {
            if !self.forget_first_write(|at| at.plus(Millis::new(WRITE_ID_KEEP_MS)) <= now) {
                return;
            }
        }
    }

    /// Forgets the first id if `is_due` accepts its time. Returns whether it did.
    fn forget_first_write(&mut self, is_due: impl Fn(Timestamp) -> bool) -> bool {
        let ids = &mut self.state.write_ids;
        let all = (Bound::Excluded(FORGOTTEN), Bound::Excluded(large::START));
        let first = ids.range(all).next();
        let first = first.filter(|(_, cell)| {
            let at = cell.first_chunk().map_or(0, |at| u64::from_be_bytes(*at));
            is_due(Timestamp::new(at))
        });
        let Some((name, cell_bytes)) = first.map(|(name, cell)| (name.to_vec(), cell.len())) else {
            return false;
        };
        large::forget(ids, &name, cell_bytes);
        ids.remove(&name);
        ids.set(FORGOTTEN, name.get(..8).unwrap_or_default());
        true
    }

    /// Forgets all ids, and rejects their retries from now on.
    pub(super) fn forget_all_writes(&mut self) {
        while self.forget_first_write(|_| true) {}
    }
}

/// Checks an item of a snapshot whose last entry is `applied`.
pub(crate) fn check_write_id(name: &[u8], cell: &[u8], applied: u64) -> Result<(), DecodeError> {
    if name >= large::START {
        return large::check(name, cell);
    }
    let mut reader = Reader::new(if name == FORGOTTEN { cell } else { name });
    if u64::from_be_bytes(reader.array()?) >= applied {
        return Err(reader.error("write id is newer than the snapshot"));
    }
    if name == FORGOTTEN {
        return reader.end();
    }
    reader.take(16)?;
    PrincipalId::decode(reader.rest(), &reader)?;
    Reader::new(cell).take(8).map(drop)
}
