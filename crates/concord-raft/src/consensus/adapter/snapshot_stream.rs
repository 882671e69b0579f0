//! Sends snapshots to peers and receives them.
//!
//! ```text
//!   sender                              receiver
//!   begin: vote, meta, size      ──▶    checks the sender, creates a temporary file
//!   chunk, chunk, ...            ──▶    appends
//!   end                          ──▶    checks every byte, names the file, installs it
//!                                ◀──    its vote, or the refusal
//! ```

use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use tokio::time::Instant;

use super::timeouts::{Attempts, travel_time};
use crate::blocking::Blocking;
use crate::consensus::message::raft::{SnapshotAnswer, SnapshotBegin, SnapshotChunk};
use crate::consensus::message::{self, Empty, Kind};
use crate::limits;
use crate::ports::{Duplex, Lane, PeerAddress, Transport, TransportError};
use crate::storage::snapshot_store::SnapshotFile;
use crate::storage_error::StorageError;
use crate::types::{SnapshotMeta, Vote};

/// A peer that accepts no chunk for this long is abandoned, after earlier chunks have had time to travel.
const STALL: Duration = Duration::from_secs(30);
/// How long a peer may take to check and install a snapshot. The time depends on its processor and on the size, which
/// has no limit.
const INSTALL: Duration = Duration::from_secs(600);
/// The most that the buffers of a stream and of the network are expected to hold.
const BUFFERED_BYTES: u64 = 32 << 20;

/// Why a snapshot was not delivered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the peer ended the snapshot stream")]
    Ended,
    #[error("the peer neither accepted data nor answered for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("the peer rejected the snapshot: {0}")]
    Refused(String),
}

/// Logs the transfers of snapshots to one peer.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    attempts: Attempts,
    /// Whether the last line says that a transfer has begun.
    is_announced: bool,
}

impl Transfers {
    /// Sends a snapshot, waits until it is installed, and returns the receiver's vote.
    pub(super) async fn send(
        &mut self,
        transport: &dyn Transport,
        peer: &PeerAddress,
        blocking: Blocking,
        vote: Vote,
        meta: SnapshotMeta,
        file: SnapshotFile,
    ) -> Result<Vote, SendError> {
        // A peer that cannot be reached is logged as a silent member.
        let duplex = transport.open(peer, Lane::Snapshot).await?;
        let (began, follower) = (Instant::now(), peer.node_id.map_or(0, NodeId::get));
        let (size_bytes, upto) = (file.file_bytes(), meta.last_log_id.map_or(0, |last| last.index));
        if !std::mem::replace(&mut self.is_announced, true) {
            tracing::info!(
                size_bytes,
                "sending node {follower} a snapshot up to entry {upto}"
            );
        }
        let sent = send(duplex, blocking, vote, meta, file).await;
        match &sent {
            Ok(_) => {
                *self = Self::default();
                let took_s = began.elapsed().as_secs();
                tracing::info!(
                    size_bytes,
                    "sent node {follower} a snapshot up to entry {upto}, in {took_s} s"
                );
            }
            Err(error) => {
                if let Some(attempts) = self.attempts.fail(began) {
                    self.is_announced = false;
                    tracing::warn!(%error, attempts, "cannot send a snapshot to node {follower}: sending it again");
                }
            }
        }
        sent
    }
}

async fn send(
    mut duplex: Duplex,
    blocking: Blocking,
    vote: Vote,
    meta: SnapshotMeta,
    file: SnapshotFile,
) -> Result<Vote, SendError> {
    let travel = travel_time(file.file_bytes().min(BUFFERED_BYTES));
    let (stall, install) = (STALL + travel, INSTALL + travel);
    let sent = file.clone();
    let begin = SnapshotBegin {
        vote,
        meta,
        total_bytes: file.file_bytes(),
    };
    put(&mut duplex, message::encode(Kind::SnapshotBegin, &begin), stall).await?;
    let raw = std::sync::Arc::new(blocking.run(move || file.open_raw()).await?);
    let mut offset = 0_u64;
    loop {
        let reader = std::sync::Arc::clone(&raw);
        let bytes = blocking
            .run(move || reader.read_at(offset, limits::SNAPSHOT_MESSAGE_BYTES))
            .await?;
        if bytes.is_empty() {
            break;
        }
        offset = offset.saturating_add(u64::try_from(bytes.len()).unwrap_or(u64::MAX));
        let chunk = SnapshotChunk(Bytes::from(bytes));
        put(&mut duplex, message::encode(Kind::SnapshotChunk, &chunk), stall).await?;
    }
    put(&mut duplex, message::encode(Kind::SnapshotEnd, &Empty), stall).await?;
    match tokio::time::timeout(install, duplex.receiver.recv()).await {
        Ok(Some(bytes)) => {
            let answer = answer(&bytes);
            if answer.is_err() {
                check(blocking, sent).await;
            }
            answer
        }
        Ok(None) => Err(SendError::Ended),
        Err(_) => Err(SendError::Stalled(install)),
    }
}

/// Verifies a snapshot that a peer rejected after it had received all of it. If it is damaged, the node takes a new
/// one.
async fn check(blocking: Blocking, file: SnapshotFile) {
    match blocking.run(move || file.verify()).await {
        Ok(()) => {}
        Err(error @ StorageError::Corrupt { .. }) => {
            tracing::error!(%error, "a follower cannot use the newest snapshot: this node takes a new one");
        }
        // A newer snapshot has replaced the file, and the follower gets that one.
        Err(StorageError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(error = %error.with_cause(), "cannot check the snapshot"),
    }
}

/// Sends one message on the stream, unless the peer has already answered. An early answer means that the peer
/// refuses, or follows a later leader.
async fn put(duplex: &mut Duplex, message: Bytes, stall: Duration) -> Result<(), SendError> {
    let Duplex { sender, receiver } = duplex;
    tokio::select! {
        biased;
        early = receiver.recv() => match early {
            Some(bytes) => match answer(&bytes) {
                Ok(_) => Err(SendError::Ended),
                Err(error) => Err(error),
            },
            None => Err(SendError::Ended),
        },
        sent = tokio::time::timeout(stall, sender.send(message)) => match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(SendError::Ended),
            Err(_) => Err(SendError::Stalled(stall)),
        },
    }
}

fn answer(bytes: &Bytes) -> Result<Vote, SendError> {
    match message::decode_answer::<SnapshotAnswer>(bytes) {
        Ok(Ok(answer)) => Ok(answer.vote),
        Ok(Err(refusal)) => Err(SendError::Refused(refusal.reason)),
        Err(error) => Err(SendError::Refused(error.to_string())),
    }
}
