//! Checksums of the state, which all members compute at the same log entry (ADR 76).
//!
//! ```text
//!   the leader appends a marker ──▶ each member applies it ──▶ a thread reads that view as a snapshot ──▶ checksum
//! ```
//!
//! The marker is a batch without requests and without a time, so every release and every machine can apply it. Apply
//! does not wait for the checksum. The layer above compares the checksums of the members.

use std::time::Duration;

use bytes::Bytes;
use concord_core::batch::Batch;
use concord_core::error::Error;
use concord_core::ids::{LogIndex, Timestamp};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocking::Blocking;

/// The checksum of this node's state at the latest marker that it has applied since its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateChecksum {
    /// The log index of the marker.
    pub index: LogIndex,
    /// When this node applied the marker.
    pub began: Instant,
    /// The checksum. `None` while it is computed.
    pub value: Option<u64>,
    /// How long the computation took.
    pub took: Duration,
}

pub(crate) const MARKER: Batch = Batch {
    proposed_at: Timestamp::new(0),
    groups: Vec::new(),
};

pub(crate) fn is_marker(batch: &Batch) -> bool {
    batch.groups.is_empty() && batch.proposed_at == MARKER.proposed_at
}

/// Computes one checksum at a time. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checksums {
    latest: watch::Sender<Option<StateChecksum>>,
    /// Has a receiver for each computation that still holds its view.
    running: watch::Sender<()>,
}

impl Checksums {
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<StateChecksum>> {
        self.latest.subscribe()
    }

    /// Starts to compute the checksum of a snapshot. An earlier computation ends at its next chunk. After an
    /// error in place of a chunk, the node has no checksum at this entry.
    pub(crate) fn begin(
        &self,
        index: LogIndex,
        chunks: Box<dyn Iterator<Item = Result<Bytes, Error>> + Send>,
        blocking: Blocking,
    ) {
        let mut result = StateChecksum {
            index,
            began: Instant::now(),
            value: None,
            took: Duration::ZERO,
        };
        let pending = Some(result);
        self.latest.send_replace(pending);
        let (latest, wanted, running) = (self.latest.clone(), self.subscribe(), self.running.subscribe());
        tokio::spawn(async move {
            let compute = move || {
                let mut wanted = chunks.take_while(|_| *wanted.borrow() == pending);
                wanted.try_fold(Checksum::default(), |sum, chunk| Some(sum.with(&chunk.ok()?)))
            };
            result.value = blocking.run_standing_back(compute).await.map(Checksum::value);
            result.took = result.began.elapsed();
            drop(running);
            let done = result.value.and(Some(result));
            latest.send_if_modified(|latest| *latest == pending && std::mem::replace(latest, done).is_some());
        });
    }

    /// Ends the computation at its next chunk, and forgets the latest checksum.
    pub(crate) fn cancel(&self) {
        self.latest.send_replace(None);
    }

    /// Does the same, and waits until no computation keeps a view in memory.
    pub(crate) async fn release(&self) {
        self.cancel();
        self.ended().await;
    }

    /// Waits until no computation runs.
    pub(crate) async fn ended(&self) {
        self.running.closed().await;
    }
}

/// The checksum of the chunks so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checksum {
    length: u64,
    crc: u32,
}

impl Checksum {
    pub(crate) fn with(self, chunk: &[u8]) -> Self {
        Self {
            length: self.length.wrapping_add(chunk.len() as u64),
            crc: crc32c::crc32c_append(self.crc, chunk),
        }
    }

    /// Returns the low 32 bits of the length, followed by the CRC-32C. Members of different releases compare this value.
    pub(crate) fn value(self) -> u64 {
        self.length << 32 | u64::from(self.crc)
    }
}

/// Returns the [`Checksum::value`] of all chunks.
pub(crate) fn checksum(chunks: impl Iterator<Item = Bytes>) -> u64 {
    chunks
        .fold(Checksum::default(), |sum, chunk| sum.with(&chunk))
        .value()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log::Host;

    #[tokio::test]
    async fn a_later_marker_ends_the_earlier_computation() {
        let (checksums, blocking) = (Checksums::default(), Blocking::new(Host::Thread));
        let endless = std::iter::repeat(Bytes::from("x")).map(Ok);
        checksums.begin(LogIndex::new(1), Box::new(endless), blocking);
        let digits = ["1234", "56789"].into_iter().map(Bytes::from).map(Ok);
        checksums.begin(LogIndex::new(2), Box::new(digits), blocking);
        checksums.running.closed().await;
        let latest = checksums.subscribe().borrow().unwrap();
        assert_eq!((latest.index.get(), latest.value), (2, Some(0x9_e306_9283)));
    }

    /// A checksum of a part would differ from that of the others, and stop the node.
    #[tokio::test]
    async fn a_view_that_was_taken_away_gives_no_checksum() {
        let checksums = Checksums::default();
        let chunks = [Ok(Bytes::from("1234")), Err(Error::invalid_request("taken away"))];
        checksums.begin(
            LogIndex::new(1),
            Box::new(chunks.into_iter()),
            Blocking::new(Host::Task),
        );
        checksums.ended().await;
        assert_eq!(*checksums.subscribe().borrow(), None);
    }
}
