//! The memory of connections without an authenticated request.
//!
//! Logins and probes come on such connections, so a full part must not refuse new requests. Instead, the connection that
//! uses most is closed, and among equals the one that has used it longest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::part::{Seat, WITHOUT_TOKEN};
use crate::limits::STREAM_BYTES;

static LEDGER: Mutex<Ledger> = Mutex::new(Ledger {
    begun: 0,
    connections: BTreeMap::new(),
});

/// The memory of a connection in units of [`STREAM_BYTES`], and when it began to use memory. The greatest is closed
/// first.
type Rank = (usize, Reverse<u64>);

struct Ledger {
    /// How often a connection has begun to use memory.
    begun: u64,
    connections: BTreeMap<Rank, (Seat, Arc<Notify>)>,
}

/// A connection without an authenticated request. Dropping this value releases its memory.
#[derive(Debug, Default)]
pub struct Stranger {
    rank: Rank,
    displaced: Arc<Notify>,
}

impl Stranger {
    /// Records the open requests of the connection, and the bytes that they may hold.
    pub fn weigh(&mut self, requests: usize, bytes: usize) {
        let units = requests + bytes / STREAM_BYTES;
        if units == self.rank.0 {
            return;
        }
        let mut ledger = LEDGER.lock();
        if self.rank.0 == 0 {
            ledger.begun += 1;
            self.rank.1 = Reverse(ledger.begun);
        } else if ledger.connections.remove(&self.rank).is_none() {
            // The connection was displaced.
            return;
        }
        self.rank.0 = units;
        if units == 0 {
            return;
        }
        let entry = (
            WITHOUT_TOKEN.count(units * STREAM_BYTES),
            Arc::clone(&self.displaced),
        );
        ledger.connections.insert(self.rank, entry);
        while WITHOUT_TOKEN.is_scarce()
            && let Some((_, (_seat, displaced))) = ledger.connections.pop_last()
        {
            WITHOUT_TOKEN.refuse();
            displaced.notify_one();
        }
    }

    /// Completes when the connection must be closed, because others need its memory.
    pub fn displaced(&self) -> impl Future<Output = ()> + Send + use<> {
        let displaced = Arc::clone(&self.displaced);
        async move { displaced.notified().await }
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        self.weigh(0, 0);
    }
}
