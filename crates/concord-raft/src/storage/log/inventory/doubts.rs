//! Tracks what the damaged parts of a log may have said.
//!
//! A *gap* is a damaged part with unknown records. It may have had a vote, and it may have replaced earlier entries. So the
//! vote is known again only at the next record that states it, and only the entries after the last gap are certain. A
//! single damaged record of a known kind is no gap.

use crate::storage::log::record::{RECORD_HEADER_BYTES, RECORD_VERSION, RawRecord, Record, Seed};
use crate::types::LogId;

/// The kinds of records, and the two whose loss can be harmless.
const KINDS: std::ops::RangeInclusive<u8> = 1..=7;
const ENTRY: u8 = 1;
const COMMITTED: u8 = 3;
/// The place of the kind, the version and the reserved bytes in a record.
const TYPE: std::ops::Range<usize> = 4..8;

/// A position in the log: the position of the segment among all segments, and an offset.
pub(super) type At = (usize, u64);

/// What is certain in spite of the damage.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Entries before this position may have been replaced.
    pub(super) upto: Option<At>,
    /// Whether a gap follows the last record that states the vote.
    pub(super) is_vote_lost: bool,
    /// The log index after the last entry. `None`: a gap follows the last record that shows it.
    pub(super) end: Option<u64>,
}

fn after(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index.saturating_add(1))
}

impl Doubts {
    pub(super) fn note_gap(&mut self, at: At) {
        (self.upto, self.is_vote_lost, self.end) = (Some(at), true, None);
    }

    pub(super) fn note_intact(&mut self, record: &Record) {
        match record {
            Record::Entry(entry) => self.end = Some(after(Some(entry.log_id))),
            Record::Vote(_) => self.is_vote_lost = false,
            Record::Truncate(last) => self.end = Some(after(*last)),
            Record::Purge(upto) => self.end = self.end.map(|end| end.max(after(Some(*upto)))),
            Record::Carried(carried) => (self.is_vote_lost, self.end) = (false, Some(after(carried.last))),
            Record::Committed(_) | Record::End => {}
        }
    }

    /// Notes the only damaged record of a frame. The intact records around it confirm its length.
    pub(super) fn note_damaged(&mut self, record: &[u8], seed: Seed, at: At) {
        match kind_of(record, seed, at.1) {
            Some(ENTRY) => (self.upto, self.end) = (Some(at), self.end.map(|end| end.saturating_add(1))),
            // The leader states the commit index again.
            Some(COMMITTED) => {}
            Some(_) | None => self.note_gap(at),
        }
    }
}

/// Returns the kind of a damaged record. If the checksum matches with one kind, the damage was in these bytes. Otherwise it
/// is elsewhere in the record, and the stated kind counts if the bytes beside it are right too.
fn kind_of(record: &[u8], seed: Seed, offset: u64) -> Option<u8> {
    let stated = record.get(..RECORD_HEADER_BYTES)?.get(TYPE)?;
    let of_kind = |kind| [kind, RECORD_VERSION, 0, 0];
    let mut copy = record.to_vec();
    for kind in KINDS {
        copy.get_mut(TYPE)?.copy_from_slice(&of_kind(kind));
        if RawRecord::check(&copy, seed, offset).is_ok() {
            return Some(kind);
        }
    }
    KINDS.into_iter().find(|kind| stated == of_kind(*kind))
}
