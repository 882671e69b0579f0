//! Passes committed entries on while the log is opened, so that a start need not read them a second time.
//!
//! An entry waits here until a later record says that it is committed. The handover ends at anything unusual. The caller
//! then reads the remaining entries from the open log, so nothing depends on how far the handover has come.

use std::collections::VecDeque;

use super::record::{Record, entry_bytes};
use crate::limits;
use crate::types::{Entry, LogId};

/// The largest size of the entries that wait for their commit record, beside the newest one.
const WAITING_BYTES_MAX: usize = 2 * limits::LOG_TAIL_BYTES;

/// Receives consecutive committed entries.
type Receiver<'a> = &'a mut dyn FnMut(Vec<Entry>);

/// The entries between the snapshot and the position of the recovery.
pub(crate) struct Handover<'a> {
    /// `None` after the end of the handover.
    receiver: Option<Receiver<'a>>,
    /// The last entry of the snapshot.
    snapshot: Option<LogId>,
    /// The log index of the first waiting entry.
    next: u64,
    waiting: VecDeque<Entry>,
    waiting_bytes: usize,
    /// The committed entries that are passed on together.
    piece: Vec<Entry>,
    piece_bytes: usize,
}

impl<'a> Handover<'a> {
    /// Passes on the entries after `snapshot`. Without a receiver, it does nothing.
    pub(crate) fn new(snapshot: Option<LogId>, receiver: Option<Receiver<'a>>) -> Self {
        Self {
            receiver,
            snapshot,
            next: snapshot.map_or(0, |last| last.index + 1),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            piece: Vec::new(),
            piece_bytes: 0,
        }
    }

    /// Takes the next record of the log.
    pub(super) fn note(&mut self, record: &Record) {
        if self.receiver.is_none() {
            return;
        }
        match record {
            Record::Entry(entry) => self.note_entry(entry),
            Record::Committed(Some(committed)) => self.note_committed(*committed),
            Record::Truncate(last) => {
                let end = last.map_or(0, |last| last.index + 1);
                self.waiting.retain(|entry| entry.log_id.index < end);
                self.waiting_bytes = self.waiting.iter().map(entry_bytes).sum();
            }
            Record::Committed(None)
            | Record::Vote(_)
            | Record::Purge(_)
            | Record::Carried(_)
            | Record::End => {}
        }
    }

    fn note_entry(&mut self, entry: &Entry) {
        let log_id = entry.log_id;
        if let Some(snapshot) = self.snapshot.filter(|snapshot| log_id.index <= snapshot.index) {
            if log_id.index == snapshot.index && log_id != snapshot {
                self.end();
            }
        } else if log_id.index == self.next + self.waiting.len() as u64
            && self.waiting_bytes <= WAITING_BYTES_MAX
        {
            self.waiting_bytes += entry_bytes(entry);
            self.waiting.push_back(entry.clone());
        } else {
            self.end();
        }
    }

    fn note_committed(&mut self, committed: LogId) {
        let position = committed.index.checked_sub(self.next);
        let entry = position.and_then(|position| self.waiting.get(usize::try_from(position).ok()?));
        if entry.is_none_or(|entry| entry.log_id != committed) {
            return;
        }
        self.next = committed.index + 1;
        while let Some(entry) = self
            .waiting
            .pop_front_if(|entry| entry.log_id.index <= committed.index)
        {
            self.waiting_bytes -= entry_bytes(&entry);
            self.piece_bytes += entry_bytes(&entry);
            self.piece.push(entry);
            if self.piece_bytes >= limits::LOG_READ_BYTES {
                self.pass_piece();
            }
        }
    }

    fn pass_piece(&mut self) {
        let piece = std::mem::take(&mut self.piece);
        self.piece_bytes = 0;
        if let Some(receiver) = self.receiver.as_mut().filter(|_| !piece.is_empty()) {
            receiver(piece);
        }
    }

    /// Passes on the last committed entries, and ignores all further records.
    pub(super) fn end(&mut self) {
        self.pass_piece();
        self.receiver = None;
        self.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Payload, log_id};

    fn entry(term: u64, index: u64) -> Record {
        Record::Entry(Entry {
            log_id: log_id(term, index),
            payload: Payload::Blank,
        })
    }

    fn committed(term: u64, index: u64) -> Record {
        Record::Committed(Some(log_id(term, index)))
    }

    /// Returns the entries that are passed on after a snapshot of entry 4 of term 1.
    fn passed(records: &[Record]) -> Vec<LogId> {
        let mut passed = Vec::new();
        let mut receiver = |piece: Vec<Entry>| passed.extend(piece.iter().map(|entry| entry.log_id));
        let mut handover = Handover::new(Some(log_id(1, 4)), Some(&mut receiver));
        records.iter().for_each(|record| handover.note(record));
        handover.end();
        passed
    }

    #[test]
    fn only_committed_entries_after_the_snapshot_are_passed_on() {
        let records = [
            entry(1, 4),
            entry(1, 5),
            entry(1, 6),
            committed(1, 5),
            Record::Truncate(Some(log_id(1, 5))),
            entry(2, 6),
            entry(2, 7),
            committed(2, 6),
        ];
        assert_eq!(passed(&records), [log_id(1, 5), log_id(2, 6)]);
    }

    #[test]
    fn a_log_that_does_not_continue_the_snapshot_passes_nothing_on() {
        assert_eq!(passed(&[entry(1, 6), committed(1, 6)]), []);
        assert_eq!(passed(&[entry(2, 4), entry(2, 5), committed(2, 5)]), []);
        assert_eq!(passed(&[entry(1, 5), committed(2, 5)]), []);
    }
}
