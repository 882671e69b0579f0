//! Recovers the state machine before consensus runs: from the newest snapshot, and then from the committed entries of
//! the log.
//!
//! ```text
//!   one thread: the whole log is checked            another: the newest snapshot
//!          └────────────────────────┬───────────────────────┘
//!   one thread: log files ──▶ checked ──▶ decoded ──┐ a few pieces ahead
//!   another:                                        └──▶ Machine::apply ──▶ one view, at the end
//! ```
//!
//! openraft could do this too, but it applies 64 entries at a time and publishes a view for each burst. There are no
//! readers yet, and after every view the writer must copy the data that it changes next. Without views the state
//! machine changes in place.

use std::io;

use bytes::Bytes;
use concord_core::codec::DecodeError;
use concord_core::ids::Millis;
use concord_core::machine::{Machine, Restorer};
use concord_core::version::MachineVersion;
use crossbeam_channel::{Receiver, bounded};

use super::{Decoded, Files, StateMachine};
use crate::blocking::Blocking;
use crate::consensus::message::raft::payload_bytes;
use crate::consensus::versions;
use crate::mutants::mutant;
use crate::storage::log::{Host, LogPieces, LogReader};
use crate::storage::snapshot_store::SnapshotFile;
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId};

/// The number of log pieces or snapshot chunks that are read and decoded in advance.
const PIECES_AHEAD: usize = 4;

/// A decoded entry and its encoded size.
type Item = (LogId, Decoded, usize);
type Piece = Result<Vec<Item>, io::Error>;

impl<M: Machine> StateMachine<M> {
    /// Returns the last recovered entry.
    pub(crate) const fn recovered_upto(&self) -> Option<LogId> {
        self.applied
    }

    /// Loads the newest snapshot.
    pub(crate) async fn recover_snapshot(mut self, host: Host) -> Result<Self, io::Error> {
        let work = move || self.newest_snapshot(host).map(|()| self);
        Blocking::new(host).run(work).await
    }

    /// Applies the entries after the snapshot up to `committed`, as far as they can be read, and publishes the
    /// result. openraft reports missing entries.
    pub(crate) async fn recover_log(
        mut self,
        log: LogReader,
        committed: Option<LogId>,
        host: Host,
    ) -> Result<Self, io::Error> {
        self.log = Some(log.clone());
        let work = move || self.replay_upto(&log, committed, host);
        Blocking::new(host).run(work).await
    }

    fn replay_upto(
        mut self,
        log: &LogReader,
        committed: Option<LogId>,
        host: Host,
    ) -> Result<Self, io::Error> {
        let first = self.applied.map_or(0, |applied| applied.index.saturating_add(1));
        let end = committed.map_or(0, |committed| committed.index.saturating_add(1));
        if first < end && log.readable().start <= first {
            let pieces = log.pieces_blocking(first..end);
            match host {
                Host::Task => self.replay(pieces)?,
                Host::Thread => self.replay_beside_reading(pieces)?,
            }
        }
        if self.applied.is_some() {
            self.publish_recovered();
        }
        Ok(self)
    }

    fn newest_snapshot(&mut self, host: Host) -> Result<(), io::Error> {
        let newest = self.files.store.newest();
        let Some(file) = newest.map_err(|error| self.files.failed(error))? else {
            return Ok(());
        };
        self.check_owner(&file)?;
        *self.machine.get_mut() =
            restore::<M>(&file, host, self.files.known).map_err(|error| self.files.failed(error))?;
        self.applied = file.header().last_log_id;
        self.note_snapshot(0, file.file_bytes());
        self.adopt(file.header().membership.clone())
    }

    fn replay(&mut self, pieces: LogPieces) -> Result<(), io::Error> {
        let files = self.files.clone();
        pieces
            .map(|piece| decode_piece(&files, piece))
            .try_for_each(|piece| self.apply_piece(piece))
    }

    fn replay_beside_reading(&mut self, pieces: LogPieces) -> Result<(), io::Error> {
        let files = self.files.clone();
        std::thread::scope(|scope| {
            let (ready, taken) = bounded(PIECES_AHEAD);
            scope.spawn(move || {
                for piece in pieces.map(|piece| decode_piece(&files, piece)) {
                    if ready.send(piece).is_err() {
                        return;
                    }
                }
            });
            self.apply_pieces(taken)
        })
    }

    fn apply_pieces(&mut self, pieces: Receiver<Piece>) -> Result<(), io::Error> {
        pieces.into_iter().try_for_each(|piece| self.apply_piece(piece))
    }

    fn apply_piece(&mut self, piece: Piece) -> Result<(), io::Error> {
        let mut skips_one = mutant!("restart-skips-an-entry");
        for (log_id, decoded, bytes) in piece? {
            if std::mem::take(&mut skips_one) {
                self.applied = Some(log_id);
                continue;
            }
            self.backlog.add(bytes as u64);
            // No caller waits for the replies. A caller from before the restart is gone, or sends the request again
            // (I7).
            drop(self.apply_decoded(log_id, decoded)?);
        }
        Ok(())
    }
}

/// Restores a state machine from a snapshot. If threads are available, one decompresses while another restores.
// I4: what comes out is the state that went in; `finish` checks the totals.
pub(crate) fn restore<M: Machine>(
    file: &SnapshotFile,
    host: Host,
    known: MachineVersion,
) -> Result<M, StorageError> {
    let chunks = file.read()?;
    match host {
        Host::Task => rebuild::<M>(file, chunks, known),
        Host::Thread => std::thread::scope(|scope| {
            let (ready, taken) = bounded(PIECES_AHEAD);
            scope.spawn(move || {
                for chunk in chunks {
                    if ready.send(chunk).is_err() {
                        return;
                    }
                }
            });
            rebuild::<M>(file, taken, known)
        }),
    }
}

fn rebuild<M: Machine>(
    file: &SnapshotFile,
    chunks: impl IntoIterator<Item = Result<Bytes, StorageError>>,
    known: MachineVersion,
) -> Result<M, StorageError> {
    let damaged = |error: DecodeError| StorageError::corrupt(file.path(), 0, error.to_string());
    let mut restorer = M::restorer();
    for chunk in chunks {
        let fed = restorer.feed(&chunk?);
        versions::check_restored(&restorer, file.path(), known)?;
        fed.map_err(damaged)?;
    }
    let mut machine = restorer.finish().map_err(damaged)?;
    if mutant!("restart-renews-leases") {
        let now = M::clock_of(&machine.view());
        machine.resume_at(now.plus(Millis::new(1_000)));
    }
    Ok(machine)
}

fn decode_piece(files: &Files, piece: Result<Vec<Entry>, StorageError>) -> Piece {
    let entries = piece.map_err(|error| files.failed(error))?;
    let decoded = entries.into_iter().map(|entry| {
        let (log_id, bytes) = (entry.log_id, payload_bytes(&entry));
        Ok((log_id, Decoded::from_entry(entry, files)?, bytes))
    });
    decoded.collect()
}
