//! Writes and reads a part: a container whose chunks hold log entries. See `docs/internals/archive-format.md`.

use bytes::Bytes;
use concord_core::ids::{LogIndex, NodeId, Term};

use super::{Archive, Link, Mark, Part, SeriesId};
use crate::codec::{Decoder, Malformed};
use crate::consensus::committed_entry::CommittedEntry;
use crate::limits;
use crate::storage::block_file::{BlockReader, BlockWriter, Head, Kind};
use crate::storage_error::StorageError;

const KIND: Kind = Kind {
    magic: *b"CNCRDarc",
    version: 2,
    name: "part of an archive",
    is_sealed: false,
};

/// A part ends with the entry at which its batches reach this size.
pub const PART_BYTES: usize = 8 << 20;
/// A chunk ends with the entry at which it reaches this size.
const CHUNK_BYTES: usize = 256 << 10;
/// The size of the header body of format 1.
const LINK_OFFSET: usize = 73;
pub(super) const MISNAMED: &str = "its content does not belong to its name and folder";

/// The content of a part.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) entries: Vec<CommittedEntry>,
    /// Whether the revision and the time in its name are exact, and not only lower bounds.
    pub(super) is_exact: bool,
    /// The last entry with a batch before the part. Format 1 does not have it.
    pub(super) previous: Option<Link>,
}

impl Content {
    /// Returns the last entry with a batch up to this log index.
    pub(super) fn link_at(&self, upto: LogIndex) -> Option<Link> {
        let last = self.entries.iter().rfind(|entry| entry.index <= upto);
        last.map(Link::to).or(self.previous)
    }
}

impl Archive {
    /// Writes the entries with a batch after `after`, up to `end`. `is_exact`: the revision and the time of `end` are
    /// not only lower bounds. The part is durable when this returns.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`].
    pub fn write_part(
        &self,
        writer: NodeId,
        series: SeriesId,
        after: LogIndex,
        end: (Mark, bool),
        entries: &[CommittedEntry],
    ) -> Result<Part, StorageError> {
        self.write_linked(writer, series, (after, None), end, entries)
    }

    /// Does the same, and names the entry before the part. Without that, it writes format 1, which release 0.3 reads.
    ///
    /// # Errors
    ///
    /// Those of [`Archive::write_part`].
    pub fn write_linked(
        &self,
        writer: NodeId,
        series: SeriesId,
        (after, previous): (LogIndex, Option<Link>),
        (end, is_exact): (Mark, bool),
        entries: &[CommittedEntry],
    ) -> Result<Part, StorageError> {
        let part = Part {
            series,
            after,
            end,
            bytes: entries.iter().map(|entry| entry.batch.len() as u64).sum(),
        };
        let name = self.file(&part);
        let version = if previous.is_some() { KIND.version } else { 1 };
        let head = Head::new(Kind { version, ..KIND }, &self.header(&part, is_exact, previous))?;
        let mut draft = self.target.draft_in_folder(&name, writer)?;
        let (mut out, mut chunk) = (Vec::new(), Vec::new());
        let mut blocks = BlockWriter::start(KIND, &head, self.location(), &mut out);
        for entry in entries {
            let len = u32::try_from(entry.batch.len()).expect("a log entry is smaller than 4 GiB");
            chunk.extend_from_slice(&entry.index.get().to_le_bytes());
            chunk.extend_from_slice(&entry.term.get().to_le_bytes());
            chunk.extend_from_slice(&len.to_le_bytes());
            chunk.extend_from_slice(&entry.batch);
            if chunk.len() >= CHUNK_BYTES {
                blocks.chunk(&chunk, &mut out)?;
                draft.append(&out)?;
                chunk.clear();
                out.clear();
            }
        }
        if !chunk.is_empty() {
            blocks.chunk(&chunk, &mut out)?;
        }
        blocks.finish(&mut out);
        draft.append(&out)?;
        draft.land()?;
        Ok(part)
    }

    /// Returns the last entry with a batch in a part.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`], [`StorageError::Version`] or [`StorageError::Io`].
    pub fn last_entry(&self, part: &Part) -> Result<Option<CommittedEntry>, StorageError> {
        Ok(self.read_part(part)?.entries.pop())
    }

    /// Reads a part, and checks all of it.
    pub(super) fn read_part(&self, part: &Part) -> Result<Content, StorageError> {
        let source = self.target.source(&self.file(part));
        let path = source.location();
        let (head, mut blocks) = BlockReader::over(source.open()?, path, KIND)?;
        let mut link = Decoder::new(head.body().get(LINK_OFFSET..).unwrap_or_default());
        let previous = link
            .u64()
            .ok()
            .map(LogIndex::new)
            .filter(|index| *index <= part.after);
        let previous = previous
            .zip(link.u64().ok())
            .map(|(index, checksum)| Link { index, checksum });
        let is_exact = head.body() == self.header(part, true, previous);
        if !is_exact && head.body() != self.header(part, false, previous) {
            return Err(StorageError::corrupt(path, 0, MISNAMED));
        }
        let bytes_max = (PART_BYTES + limits::LARGEST_ENTRY_BYTES) as u64;
        let (mut entries, mut left) = (Vec::new(), part.bytes.min(bytes_max));
        while let Some(chunk) = blocks.next() {
            decode(&chunk?, part, &mut left, &mut entries)
                .map_err(|what| StorageError::corrupt(path, blocks.offset(), what))?;
        }
        if left > 0 {
            return Err(StorageError::corrupt(
                path,
                blocks.offset(),
                "entries are missing",
            ));
        }
        Ok(Content {
            entries,
            is_exact,
            previous,
        })
    }

    fn header(&self, part: &Part, is_exact: bool, previous: Option<Link>) -> Vec<u8> {
        let mut body = self.cluster_id.to_le_bytes().to_vec();
        for number in [
            part.series.history,
            part.series.origin.get(),
            part.after.get(),
            part.end.index.get(),
            part.end.revision.get(),
            part.end.at.get(),
            part.bytes,
        ] {
            body.extend_from_slice(&number.to_le_bytes());
        }
        body.push(u8::from(is_exact));
        if let Some(link) = previous {
            body.extend_from_slice(&link.index.get().to_le_bytes());
            body.extend_from_slice(&link.checksum.to_le_bytes());
        }
        body
    }
}

/// Appends the entries of a chunk. Their batches may have `left` bytes.
fn decode(
    chunk: &Bytes,
    part: &Part,
    left: &mut u64,
    entries: &mut Vec<CommittedEntry>,
) -> Result<(), Malformed> {
    let mut decoder = Decoder::new(chunk);
    while !decoder.rest().is_empty() {
        let (index, term, len) = (LogIndex::new(decoder.u64()?), decoder.u64()?, decoder.u32()?);
        let previous = entries.last().map_or(part.after, |entry| entry.index);
        if index <= previous || index > part.end.index || term > limits::NUMBER_MAX || len == 0 {
            return Err("an entry is out of order, or empty");
        }
        *left = left
            .checked_sub(u64::from(len))
            .ok_or("the entries are too large")?;
        let batch = decoder.slice(usize::try_from(len).unwrap_or(usize::MAX))?;
        entries.push(CommittedEntry {
            index,
            term: Term::new(term),
            batch: chunk.slice_ref(batch),
        });
    }
    Ok(())
}
