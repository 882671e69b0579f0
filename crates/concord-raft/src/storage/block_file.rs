//! The container format of snapshots and backups: compressed blocks with checksums.
//!
//! ```text
//!   magic │ version │ header's length │ checksum │ header │ block 0 │ block 1 │ … │ footer
//! ```
//!
//! The checksum of a block includes its number and continues from the checksum of the header. A block from another
//! file or position is therefore detected. The footer holds the totals and, for sealed kinds, the SHA-256 of all
//! bytes before it.
//!
//! Reading stops at the first defect and reports its offset. No unchecked data is returned, and the memory for a
//! block is limited before the block is read. The byte format is in `docs/internals/log-format.md`.

mod draft;
mod read;
mod write;

use std::path::Path;

pub(crate) use draft::Draft;
pub(crate) use read::BlockReader;
pub(crate) use write::BlockWriter;

use crate::codec::{Decoder, Malformed};
use crate::limits;
use crate::ports::ReadAt;
use crate::storage_error::StorageError;

/// Magic, version, header length, checksum.
const PREFIX_BYTES: usize = 20;
/// Kind, number, stored length, raw length, checksum.
const BLOCK_HEADER_BYTES: usize = 20;
/// SHA-256.
pub(crate) const SEAL_BYTES: usize = 32;
/// zstd's fastest ordinary level, because files are written while the node serves requests.
const COMPRESSION: i32 = 1;

/// The properties of one kind of file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    pub(crate) magic: [u8; 8],
    /// The version that is written, which is also the newest that can be read.
    pub(crate) version: u32,
    /// The name of the kind, for messages.
    pub(crate) name: &'static str,
    /// Whether the footer contains the SHA-256 of all bytes before it.
    pub(crate) is_sealed: bool,
}

/// The kind of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockKind {
    /// One chunk, compressed.
    Chunk,
    /// The end of the file.
    Footer,
}

/// The fixed header of a block.
#[derive(Clone, Copy, Debug)]
struct BlockHeader {
    kind: BlockKind,
    number: u32,
    stored_bytes: u32,
    raw_bytes: u32,
    checksum: u32,
}

impl BlockHeader {
    /// Returns the checksum of a block. `seed` is the checksum of the file's header.
    fn compute_checksum(&self, seed: u32, stored: &[u8]) -> u32 {
        let head = self.encode();
        let covered = head.get(..BLOCK_HEADER_BYTES - 4).unwrap_or_default();
        crc32c::crc32c_append(crc32c::crc32c_append(seed, covered), stored)
    }

    fn encode(&self) -> [u8; BLOCK_HEADER_BYTES] {
        let kind: u32 = match self.kind {
            BlockKind::Chunk => 1,
            BlockKind::Footer => 2,
        };
        let mut bytes = [0; BLOCK_HEADER_BYTES];
        let fields = [
            kind,
            self.number,
            self.stored_bytes,
            self.raw_bytes,
            self.checksum,
        ];
        for (to, field) in bytes.as_chunks_mut().0.iter_mut().zip(fields) {
            *to = field.to_le_bytes();
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut decoder = Decoder::new(bytes);
        let kind = match decoder.u32()? {
            1 => BlockKind::Chunk,
            2 => BlockKind::Footer,
            _ => return Err("a block of unknown kind"),
        };
        let number = decoder.u32()?;
        let (stored_bytes, raw_bytes) = (decoder.u32()?, decoder.u32()?);
        Ok(Self {
            kind,
            number,
            stored_bytes,
            raw_bytes,
            checksum: decoder.u32()?,
        })
    }
}

/// The totals of all blocks, which the footer contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) blocks: u32,
    pub(crate) raw_bytes: u64,
    /// A hash over the checksums of all blocks, in order.
    chain: u64,
}

impl Totals {
    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(20 + SEAL_BYTES);
        body.extend_from_slice(&self.blocks.to_le_bytes());
        body.extend_from_slice(&self.raw_bytes.to_le_bytes());
        body.extend_from_slice(&self.chain.to_le_bytes());
        body
    }

    fn decode(decoder: &mut Decoder<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            blocks: decoder.u32()?,
            raw_bytes: decoder.u64()?,
            chain: decoder.u64()?,
        })
    }

    /// Adds a block to the totals.
    fn add(&mut self, block: &BlockHeader) {
        self.blocks += 1;
        self.raw_bytes += u64::from(block.raw_bytes);
        let chain = u32::try_from(self.chain).unwrap_or_default();
        self.chain = u64::from(crc32c::crc32c_append(chain, &block.checksum.to_le_bytes()));
    }
}

/// The header of a file.
#[derive(Debug)]
pub(crate) struct Head {
    /// All bytes before the first block.
    bytes: Vec<u8>,
    /// The start value for the checksums of the blocks.
    seed: u32,
}

impl Head {
    /// Returns all its bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the part of the header that belongs to the kind of file.
    pub(crate) fn body(&self) -> &[u8] {
        self.bytes.get(PREFIX_BYTES..).unwrap_or_default()
    }

    /// Encodes a header.
    pub(crate) fn new(kind: Kind, body: &[u8]) -> Result<Self, StorageError> {
        let limit_bytes = limits::SMALL_FILE_BYTES;
        let too_large = || StorageError::TooLarge {
            what: kind.name,
            size_bytes: body.len(),
            limit_bytes,
        };
        if body.len() > limit_bytes {
            return Err(too_large());
        }
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + body.len());
        bytes.extend_from_slice(&kind.magic);
        bytes.extend_from_slice(&kind.version.to_le_bytes());
        bytes.extend_from_slice(&u32::try_from(body.len()).map_err(|_| too_large())?.to_le_bytes());
        let seed = crc32c::crc32c_append(crc32c::crc32c(&bytes), body);
        bytes.extend_from_slice(&seed.to_le_bytes());
        bytes.extend_from_slice(body);
        Ok(Self { bytes, seed })
    }

    /// Reads and checks the header of a file.
    pub(crate) fn read(kind: Kind, file: &dyn ReadAt, path: &Path) -> Result<Self, StorageError> {
        let damaged = |what: String| StorageError::corrupt(path, 0, what);
        let mut bytes = read_exact(file, path, 0, PREFIX_BYTES)?;
        let mut decoder = Decoder::new(&bytes);
        let wrong = |what: Malformed| damaged(what.to_owned());
        let magic: [u8; 8] = decoder.array().map_err(wrong)?;
        let version = decoder.u32().map_err(wrong)?;
        let body_bytes = usize::try_from(decoder.u32().map_err(wrong)?).unwrap_or(usize::MAX);
        let seed = decoder.u32().map_err(wrong)?;
        if magic != kind.magic || body_bytes > limits::SMALL_FILE_BYTES {
            return Err(damaged(format!("it does not have the header of a {}", kind.name)));
        }
        let body = read_exact(file, path, PREFIX_BYTES as u64, body_bytes)?;
        let covered = bytes.get(..PREFIX_BYTES - 4).unwrap_or_default();
        // Check the checksum first: a damaged version number must not be reported as a newer release.
        if seed != crc32c::crc32c_append(crc32c::crc32c(covered), &body) {
            return Err(damaged("the header's checksum does not match".to_owned()));
        }
        if version > kind.version {
            return Err(StorageError::Version {
                file: path.to_path_buf(),
                found: version,
                supported: kind.version,
            });
        }
        bytes.extend_from_slice(&body);
        Ok(Self { bytes, seed })
    }
}

/// Reads exactly `len` bytes. A shorter file is damaged.
fn read_exact(file: &dyn ReadAt, path: &Path, offset: u64, len: usize) -> Result<Vec<u8>, StorageError> {
    let mut bytes = vec![0; len];
    let read = file
        .read_at(&mut bytes, offset)
        .map_err(|e| StorageError::io("read", path, offset, e))?;
    if read == len {
        Ok(bytes)
    } else {
        Err(StorageError::corrupt(path, offset, "the file ends too early"))
    }
}
