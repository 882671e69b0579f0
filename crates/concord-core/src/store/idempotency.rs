//! Idempotency keys: a request applies once, and retries get the same reply while the store remembers the
//! key.
//!
//! The number of keys, their bytes and their age by the replicated clock are bounded. Beyond a bound, the
//! store forgets the oldest key. A retry under a forgotten key applies the request again.

use alloc::vec::Vec;

use bytes::Bytes;

use super::Store;
use super::mutate::bytes;
use super::size::margin;
use crate::idempotency::{IdempotencyKey, Remembered, fingerprint};
use crate::ids::{Millis, Timestamp};
use crate::limits::{
    IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_FORGOTTEN_PER_BATCH, IDEMPOTENCY_KEEP_MS, IDEMPOTENCY_KEYS_MAX,
};
use crate::mutants::mutant;
use crate::reply::{Rejection, Reply};
use crate::request::Request;
use crate::tree::Tree;

/// Derived from the stored idempotency keys, so no snapshot contains it.
#[derive(Debug, Default)]
pub(crate) struct IdempotencyTable {
    /// Time (big endian), then stored name; oldest first.
    by_age: Tree,
    /// The bytes of the names and of their cells.
    bytes: u64,
}

impl IdempotencyTable {
    pub(crate) fn insert(&mut self, at: Timestamp, name: &[u8], cell: &[u8]) {
        self.by_age.set(&age_key(at, name), &[]);
        self.bytes = self.bytes.saturating_add(size(name, cell));
    }

    fn remove(&mut self, name: &[u8], cell: &[u8]) {
        self.by_age.remove(&age_key(Remembered::stored(cell).at, name));
        self.bytes = self.bytes.saturating_sub(size(name, cell));
    }

    /// Returns the oldest name and its time.
    fn oldest(&self) -> Option<(Timestamp, Vec<u8>)> {
        let (entry, _) = self.by_age.first()?;
        let (at, name) = entry.split_first_chunk::<8>()?;
        Some((Timestamp::new(u64::from_be_bytes(*at)), name.to_vec()))
    }

    /// Returns the time of the oldest name.
    pub(super) fn oldest_time(&self) -> Option<Timestamp> {
        let (entry, _) = self.by_age.first()?;
        Some(Timestamp::new(u64::from_be_bytes(*entry.first_chunk()?)))
    }

    /// Returns the bytes of the names and of their cells.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns all names in order of age, and their total bytes.
    pub(crate) fn totals(&self) -> (impl Iterator<Item = &[u8]>, u64) {
        (self.by_age.iter().map(|(entry, _)| entry), self.bytes)
    }
}

/// Encodes the position of a name in the order of age.
pub(crate) fn age_key(at: Timestamp, name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(name.len().saturating_add(8));
    key.extend_from_slice(&at.get().to_be_bytes());
    key.extend_from_slice(name);
    key
}

fn size(name: &[u8], cell: &[u8]) -> u64 {
    bytes(name.len().saturating_add(cell.len()))
}

impl Store {
    /// Applies a request under an idempotency key, or returns the first reply that was given under that key.
    pub(super) fn once(&mut self, key: &IdempotencyKey, encoded: &[u8], mut request: Request) -> Reply {
        let name = key.name(self.caller.principal);
        let fingerprint = match request.command.unpacked() {
            // Another node may have compressed a retry differently or not at all.
            Some(command) => fingerprint(
                &Request {
                    command,
                    ..request.clone()
                }
                .to_bytes(),
            ),
            None => fingerprint(encoded),
        };
        if let Some(cell) = self.state.idempotency.get(&name) {
            let first = Remembered::stored(&cell);
            if !self.is_too_old(first.at) {
                let is_same = first.fingerprint == fingerprint;
                return if is_same || mutant!("idempotency-key-answers-another-request") {
                    let reply = Bytes::copy_from_slice(first.reply);
                    Reply::decode(&reply).expect("replies are checked on restore")
                } else {
                    Reply::Rejected(Rejection::IdempotencyConflict)
                };
            }
            self.forget_name(&name);
        }
        // I21: the request applies now, and every retry gets the remembered reply.
        let reply = self.perform(request);
        if mutant!("idempotency-key-is-forgotten") {
            return reply;
        }
        let mut encoded = Vec::new();
        reply.encode(&mut encoded);
        let at = self.state.now;
        let cell = Remembered {
            at,
            fingerprint,
            reply: &encoded,
        }
        .encode();
        self.idempotency.insert(at, &name, &cell);
        self.state.idempotency.insert_owned(&name, cell.into());
        // No client can delete these replies. They therefore give way instead of counting towards the store's limit.
        let share = self.state.limit.affordable().map_or(u64::MAX, margin);
        let bytes_max = share.min(IDEMPOTENCY_BYTES_MAX);
        while self.state.idempotency.len() > IDEMPOTENCY_KEYS_MAX || self.idempotency.bytes > bytes_max {
            let Some((_, oldest)) = self.idempotency.oldest() else {
                break;
            };
            self.forget_name(&oldest);
        }
        reply
    }

    /// Forgets idempotency keys that are too old, a few per batch.
    pub(super) fn forget_old_names(&mut self) {
        for _ in 0..IDEMPOTENCY_FORGOTTEN_PER_BATCH {
            match self.idempotency.oldest() {
                Some((at, name)) if self.is_too_old(at) => self.forget_name(&name),
                Some(_) | None => return,
            }
        }
    }

    pub(super) fn is_too_old(&self, at: Timestamp) -> bool {
        at.plus(Millis::new(IDEMPOTENCY_KEEP_MS)) <= self.state.now
    }

    pub(super) fn forget_name(&mut self, name: &[u8]) {
        if let Some(cell) = self.state.idempotency.remove(name) {
            self.idempotency.remove(name, &cell);
        }
    }
}
