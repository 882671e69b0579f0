//! Recovers the state machine before consensus runs: from the newest snapshot, and then from the committed entries of
//! the log.
//!
//! ```text
//!   the newest snapshot, and then
//!   one thread: log files ──▶ checked ──▶ committed entries ──▶ decoded ──┐ a few pieces ahead
//!   another:                                                              └──▶ Machine::apply ──▶ one view, at the end
//! ```
//!
//! openraft could do this too, but it applies 64 entries at a time and publishes a view for each burst. There are no
//! readers yet, and after every view the writer must copy the data that it changes next. Without views the state
//! machine changes in place.
//!
//! The entries are applied while the log is opened, so each is read once. If the log turns out to be damaged, the node
//! drops the state without having published it.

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
use crate::storage::log::{Handover, Host, LogReader};
use crate::storage::snapshot_store::SnapshotFile;
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId, StoredMembership};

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

    /// Calls `open`, which opens the log, and applies the entries that it hands over. Blocks.
    pub(crate) fn replay_while<T: Send>(
        &mut self,
        host: Host,
        open: impl FnOnce(Handover<'_>) -> T + Send,
    ) -> (T, Result<(), io::Error>) {
        let snapshot = self.applied;
        self.replay(host, |apply| {
            open(Handover::new(snapshot, Some(&mut |entries| apply(Ok(entries)))))
        })
    }

    /// Applies the remaining entries up to `committed`, as far as they can be read, and publishes the result. openraft
    /// reports missing entries. `snapshot` is the last entry of the snapshot.
    pub(crate) async fn recover_log(
        mut self,
        log: LogReader,
        (snapshot, committed): (Option<LogId>, Option<LogId>),
        host: Host,
    ) -> Result<Self, io::Error> {
        self.log = Some(log.clone());
        let work = move || {
            // I1: only the end of the log says for certain which entries are committed.
            let is_confirmed = |applied: LogId| {
                log.log_id(applied.index) == Some(applied)
                    && committed.is_some_and(|id| id.index >= applied.index)
            };
            if self.applied != snapshot && !self.applied.is_some_and(is_confirmed) {
                *self.machine.get_mut() = M::empty();
                (self.applied, self.membership) = (None, StoredMembership::default());
                self.newest_snapshot(host)?;
            }
            self.replay_upto(&log, committed, host)
        };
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
            self.replay(host, |apply| pieces.for_each(apply)).1?;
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
        self.note_snapshot(file.file_bytes());
        self.adopt(file.header().membership.clone())
    }

    /// Applies the entries that `read` passes to its argument, until the first error. If threads are available, `read`
    /// runs on another one.
    fn replay<T: Send>(
        &mut self,
        host: Host,
        read: impl FnOnce(&mut dyn FnMut(Result<Vec<Entry>, StorageError>)) -> T + Send,
    ) -> (T, Result<(), io::Error>) {
        let files = self.files.clone();
        if host == Host::Task {
            let mut applied = Ok(());
            let result = read(&mut |piece| {
                if applied.is_ok() {
                    applied = self.apply_piece(decode_piece(&files, piece));
                }
            });
            return (result, applied);
        }
        let runtime = tokio::runtime::Handle::try_current();
        std::thread::scope(|scope| {
            let (ready, taken) = bounded(PIECES_AHEAD);
            let reader = scope.spawn(move || {
                // The log uses the clock of the runtime.
                let _entered = runtime.as_ref().map(tokio::runtime::Handle::enter);
                // After an error, no thread takes the pieces.
                read(&mut |piece| drop(ready.send(decode_piece(&files, piece))))
            });
            let applied = self.apply_pieces(taken);
            let result = reader
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            (result, applied)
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
    let mut machine = versions::finish_restore(restorer, file.path(), 0)?;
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
