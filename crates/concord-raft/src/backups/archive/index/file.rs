//! Writes and reads a file of the index: a directory, and blocks that can be read alone. See
//! `docs/internals/archive-index.md`.

use std::io;
use std::path::PathBuf;

use concord_core::ids::{NodeId, Revision};
use concord_core::view::rewind::{Position, Row};

use super::{IndexFile, Wanted};
use crate::backups::archive::Archive;
use crate::codec::{Decoder, Malformed};
use crate::ports::ReadAt;
use crate::storage::block_file::{Head, Kind};
use crate::storage_error::StorageError;

const KIND: Kind = Kind {
    magic: *b"CNCRDidx",
    version: 1,
    name: "file of an archive's index",
    is_sealed: false,
};
/// A block has at most this many bytes before compression, or one row.
const BLOCK_BYTES: usize = 64 << 10;
/// No row is larger: the longest key and the largest value.
const ROW_BYTES_MAX: usize = 67 << 20;
/// The directory has only this many bytes of a key.
const BOUND_BYTES: usize = 128;
/// A level of zstd that only looks for repetitions, because every write of a client pays for it.
const COMPRESSION: i32 = -1;

/// A row while it is sorted. The number is the beginning of its key, which decides most comparisons.
struct Sorted<'a> {
    key: (u128, &'a [u8]),
    revision: Revision,
    bytes: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
struct Block {
    offset: u64,
    stored_bytes: usize,
    raw_bytes: usize,
    checksum: u32,
}

/// A file, with the blocks that may have wanted rows.
#[derive(Debug)]
pub struct Opened {
    file: Box<dyn ReadAt>,
    path: PathBuf,
    blocks: Vec<Block>,
    /// The rows of the first block, if it is small. Most reads need no other.
    first: Option<Vec<u8>>,
}

impl Archive {
    /// Writes a file of the index. `rows` has encoded rows in the order of their positions.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`].
    pub fn write_index(&self, writer: NodeId, name: &IndexFile, rows: &[u8]) -> Result<(), StorageError> {
        let mut directory = self.index_identity(name);
        let blocks = encode(rows, &mut directory)
            .map_err(|error| StorageError::io("index", &self.location(), 0, error))?;
        let mut draft = self.target.draft_in_folder(&self.file(name), writer)?;
        draft.append(Head::new(KIND, &directory)?.bytes())?;
        draft.append(&blocks)?;
        draft.land()
    }

    /// Opens a file of the index, and finds the blocks that a reader needs.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`], [`StorageError::Version`] or [`StorageError::Io`].
    pub fn open_index(&self, name: &IndexFile, wanted: &Wanted<'_>) -> Result<Opened, StorageError> {
        let source = self.target.source(&self.file(name));
        let (file, path) = (source.open()?, source.location().to_path_buf());
        let head = Head::read(KIND, &*file, &path)?;
        let directory = head.body().strip_prefix(self.index_identity(name).as_slice());
        let blocks = directory
            .ok_or(crate::backups::archive::part::MISNAMED)
            .and_then(|directory| select(directory, head.bytes().len() as u64, wanted))
            .map_err(|what| StorageError::corrupt(&path, 0, what))?;
        let mut opened = Opened {
            file,
            path,
            blocks,
            first: None,
        };
        let first = opened
            .blocks
            .first()
            .filter(|block| block.raw_bytes <= BLOCK_BYTES);
        opened.first = first.map(|block| opened.read(block)).transpose()?;
        Ok(opened)
    }

    fn index_identity(&self, name: &IndexFile) -> Vec<u8> {
        [
            self.cluster_id.to_le_bytes().as_slice(),
            name.to_string().as_bytes(),
        ]
        .concat()
    }
}

impl Opened {
    /// Returns the memory that [`Opened::visit`] needs.
    pub fn bytes_needed(&self) -> u64 {
        self.blocks
            .iter()
            .map(|block| block.stored_bytes + block.raw_bytes)
            .max()
            .unwrap_or(0) as u64
    }

    /// Calls `visit` for the wanted rows, by key and then by position, until it returns `false`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] or [`StorageError::Io`].
    pub fn visit(
        mut self,
        wanted: &Wanted<'_>,
        visit: &mut dyn FnMut(&Row<'_>) -> bool,
    ) -> Result<(), StorageError> {
        let mut first = self.first.take();
        for block in &self.blocks {
            let rows = first.take().map_or_else(|| self.read(block), Ok)?;
            if !wanted
                .visit(&rows, visit)
                .map_err(|what| StorageError::corrupt(&self.path, block.offset, what))?
            {
                break;
            }
        }
        Ok(())
    }

    fn read(&self, block: &Block) -> Result<Vec<u8>, StorageError> {
        let mut stored = vec![0; block.stored_bytes];
        let read = self.file.read_at(&mut stored, block.offset);
        let read = read.map_err(|error| StorageError::io("read", &self.path, block.offset, error))?;
        let is_whole = read == stored.len() && crc32c::crc32c(&stored) == block.checksum;
        let rows = is_whole
            .then(|| zstd::bulk::decompress(&stored, block.raw_bytes).ok())
            .flatten();
        rows.filter(|rows| rows.len() == block.raw_bytes).ok_or_else(|| {
            StorageError::corrupt(&self.path, block.offset, "a block is damaged or incomplete")
        })
    }
}

/// Returns the rows by key. Those of one key keep their order.
fn sort(mut rows: &[u8]) -> io::Result<Vec<Sorted<'_>>> {
    let mut sorted = Vec::new();
    while !rows.is_empty() {
        let (before, mut found) = (rows, (rows, Position::default()));
        Row::take(&mut rows, &mut |key, at| {
            found = (key, at);
            false
        })
        .map_err(io::Error::other)?;
        let mut start = [0; 16];
        start.iter_mut().zip(found.0).for_each(|(to, from)| *to = *from);
        sorted.push(Sorted {
            key: (u128::from_be_bytes(start), found.0),
            revision: found.1.revision,
            bytes: before.split_at(before.len() - rows.len()).0,
        });
    }
    sorted.sort_by_key(|row| row.key);
    Ok(sorted)
}

/// Returns the blocks, and describes them in the directory.
fn encode(rows: &[u8], directory: &mut Vec<u8>) -> io::Result<Vec<u8>> {
    let (sorted, mut compressor) = (sort(rows)?, zstd::bulk::Compressor::new(COMPRESSION)?);
    let (mut rest, mut blocks, mut joined) = (sorted.iter().peekable(), Vec::new(), Vec::new());
    while let Some(first) = rest.next() {
        let (mut last, mut oldest, mut newest) = (first, first.revision, first.revision);
        let mut raw = first.bytes;
        if raw.len() < BLOCK_BYTES {
            joined.clear();
            joined.extend_from_slice(first.bytes);
            while let Some(row) = rest.next_if(|row| joined.len() + row.bytes.len() <= BLOCK_BYTES) {
                joined.extend_from_slice(row.bytes);
                (last, oldest, newest) = (row, oldest.min(row.revision), newest.max(row.revision));
            }
            raw = &joined;
        }
        let stored = compressor.compress(raw)?;
        for len in [stored.len(), raw.len()] {
            directory.extend_from_slice(&u32::try_from(len).map_err(io::Error::other)?.to_le_bytes());
        }
        directory.extend_from_slice(&crc32c::crc32c(&stored).to_le_bytes());
        for (revision, key) in [(oldest, bound(first.key.1)), (newest, bound(last.key.1))] {
            directory.extend_from_slice(&revision.get().to_le_bytes());
            directory.push(u8::try_from(key.len()).map_err(io::Error::other)?);
            directory.extend_from_slice(key);
        }
        blocks.extend_from_slice(&stored);
    }
    Ok(blocks)
}

fn bound(key: &[u8]) -> &[u8] {
    key.get(..BOUND_BYTES).unwrap_or(key)
}

/// Returns the blocks of a directory that may have wanted rows. The first block is at `offset`.
fn select(directory: &[u8], mut offset: u64, wanted: &Wanted<'_>) -> Result<Vec<Block>, Malformed> {
    let (mut decoder, mut blocks) = (Decoder::new(directory), Vec::new());
    let size = |bytes: u32| {
        usize::try_from(bytes)
            .ok()
            .filter(|bytes| *bytes <= ROW_BYTES_MAX)
            .ok_or("a block is too large")
    };
    while !decoder.rest().is_empty() {
        let (stored_bytes, raw_bytes, checksum) =
            (size(decoder.u32()?)?, size(decoder.u32()?)?, decoder.u32()?);
        let ((oldest, first), (newest, last)) = (end(&mut decoder)?, end(&mut decoder)?);
        if Position::first(oldest) < wanted.positions.end
            && newest >= wanted.positions.start.revision
            && wanted
                .range_from(first)
                .is_some_and(|range| bound(range.start()) <= last)
        {
            blocks.push(Block {
                offset,
                stored_bytes,
                raw_bytes,
                checksum,
            });
        }
        offset += stored_bytes as u64;
    }
    Ok(blocks)
}

/// Reads the lower or the upper bounds of a block.
fn end<'a>(decoder: &mut Decoder<'a>) -> Result<(Revision, &'a [u8]), Malformed> {
    let (revision, [len]) = (Revision::new(decoder.u64()?), decoder.array::<1>()?);
    Ok((revision, decoder.slice(len.into())?))
}
