//! Segment files: names, headers and creation.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::record::{self, Seed};
use crate::codec::{Decoder, Malformed};
use crate::limits::NUMBER_MAX;
use crate::ports::{Disk, DiskFile, OpenMode};
use crate::storage::small_file::{TEMPORARY, sync_parent};
use crate::storage_error::StorageError;

/// The version that is written, which is also the newest that can be read.
pub(super) const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"CNCRDwal";
/// The size of a sector. The first frame begins after it.
pub(super) const HEADER_BYTES: u64 = 512;
/// The size of the frame that ends a segment. This space is always reserved.
pub(super) const END_BYTES: u64 = (record::FRAME_HEADER_BYTES + record::RECORD_HEADER_BYTES + 4) as u64;
/// The size of the first segment. It is small, so that a store with few keys uses little space.
pub(super) const FIRST_BYTES: u64 = 64 << 10;
/// The factor by which each segment is larger than the previous one, up to the size that the log aims at. A busy log
/// reaches it after at most four segments.
const GROWTH: u64 = 8;
const EXTENSION: &str = ".wal";
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// An open segment.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) seed: Seed,
    /// The length of the file.
    pub(super) bytes: u64,
}

impl Segment {
    /// Returns the last offset at which the frame that ends the segment can begin.
    pub(super) const fn limit(&self) -> u64 {
        self.bytes - END_BYTES
    }

    /// Returns whether the file was deleted, moved or replaced. A failed lookup proves no loss. Blocks.
    pub(super) fn is_gone(&self) -> bool {
        self.file.is_at(&self.path).is_ok_and(|is_there| !is_there)
    }

    pub(super) fn io(
        &self,
        action: &'static str,
        offset: u64,
    ) -> impl FnOnce(std::io::Error) -> StorageError {
        let path = self.path.clone();
        move |error| StorageError::io(action, &path, offset, error)
    }

    pub(super) fn corrupt(&self, offset: u64, what: impl Into<String>) -> StorageError {
        StorageError::corrupt(&self.path, offset, what)
    }
}

/// Returns the size of the segment after one of `current_bytes`. `usual_bytes` is the size that the log aims at.
pub(super) const fn next_bytes(current_bytes: u64, usual_bytes: u64) -> u64 {
    let grown = current_bytes.saturating_mul(GROWTH);
    if grown < usual_bytes { grown } else { usual_bytes }
}

/// Returns the path of a segment. Names sort by segment number.
pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:016x}{EXTENSION}"))
}

/// Parses the segment number from a file name.
pub(super) fn number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(EXTENSION).filter(|digits| digits.len() == 16)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (number <= NUMBER_MAX).then_some(number)
}

/// How much of a segment is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) part: u64,
    pub(super) of: u64,
}

impl Share {
    /// Returns whether this share is at least twice as large as the other one.
    pub(super) fn is_far_ahead_of(self, other: Self) -> bool {
        u128::from(self.part) * u128::from(other.of) >= 2 * u128::from(other.part) * u128::from(self.of)
    }
}

/// Creates a segment filled with zeros, so that later writes change no metadata. A sync of data within a file takes
/// about half the time of one that also records a new length or extent.
///
/// The segment gets its final name, durably, when it is complete. A crash leaves a temporary file. The zeros are written
/// in parts, and each part is synced, so that the log's own syncs are short. `pace` is called before each part, with the
/// share that is complete. It returns the size of the part, and can wait. Its error ends the creation.
pub(super) fn create(
    disk: &dyn Disk,
    directory: &Path,
    store_id: u128,
    number: u64,
    bytes: u64,
    pace: &mut dyn FnMut(Share) -> Result<u64, StorageError>,
) -> Result<Segment, StorageError> {
    let path = path(directory, number);
    let mut temporary = path.clone().into_os_string();
    temporary.push(TEMPORARY);
    let temporary = PathBuf::from(temporary);
    let failed = |action, offset| {
        let temporary = temporary.clone();
        move |error| StorageError::io(action, &temporary, offset, error)
    };
    if disk.exists(&temporary).map_err(failed("look for", 0))? {
        disk.remove(&temporary).map_err(failed("remove", 0))?;
    }
    let file = disk
        .open(&temporary, OpenMode::Create)
        .map_err(failed("create", 0))?;
    let filled = fill(&*file, store_id, number, bytes, &failed, pace);
    if let Err(error) = filled {
        // Frees the space, which the log may need.
        drop(file);
        let _ = disk.remove(&temporary);
        return Err(error);
    }
    // A copy of the directory may have taken its place meanwhile, with only a part of this file.
    if file.is_at(&temporary).is_ok_and(|is_there| !is_there) {
        return Err(failed("find", 0)(std::io::ErrorKind::NotFound.into()));
    }
    disk.rename(&temporary, &path).map_err(failed("rename", 0))?;
    sync_parent(disk, &path)?;
    Ok(Segment {
        number,
        path,
        file: Arc::from(file),
        seed: Seed::new(store_id, number),
        bytes,
    })
}

fn fill<F: FnOnce(std::io::Error) -> StorageError>(
    file: &dyn DiskFile,
    store_id: u128,
    number: u64,
    bytes: u64,
    failed: &impl Fn(&'static str, u64) -> F,
    pace: &mut dyn FnMut(Share) -> Result<u64, StorageError>,
) -> Result<(), StorageError> {
    file.write_all_at(&encode_header(store_id, number, bytes), 0)
        .map_err(failed("write", 0))?;
    let mut offset = HEADER_BYTES;
    while offset < bytes {
        let part = pace(Share {
            part: offset,
            of: bytes,
        })?;
        let end = offset.saturating_add(part).min(bytes);
        while offset < end {
            let len = usize::try_from(end - offset)
                .unwrap_or(usize::MAX)
                .min(ZEROS.len());
            let zeros = ZEROS.get(..len).unwrap_or_default();
            file.write_all_at(zeros, offset).map_err(failed("fill", offset))?;
            offset += len as u64;
        }
        file.sync_data().map_err(failed("sync", offset))?;
    }
    Ok(())
}

/// Opens an existing segment, and checks that it is intact and belongs to this store.
pub(super) fn open(
    disk: &dyn Disk,
    directory: &Path,
    store_id: u128,
    number: u64,
) -> Result<Segment, StorageError> {
    let path = path(directory, number);
    let file = disk
        .open(&path, OpenMode::Write)
        .map_err(|e| StorageError::io("open", &path, 0, e))?;
    let mut header = [0; 48];
    let read = file
        .read_at(&mut header, 0)
        .map_err(|e| StorageError::io("read", &path, 0, e))?;
    let damaged = |what: Malformed| StorageError::corrupt(&path, 0, what);
    let header = decode_header(header.get(..read).unwrap_or_default()).map_err(damaged)?;
    if header.version > VERSION {
        return Err(StorageError::Version {
            file: path,
            found: header.version,
            supported: VERSION,
        });
    }
    if header.store_id != store_id {
        return Err(StorageError::Foreign {
            file: path,
            found: header.store_id,
            expected: store_id,
        });
    }
    if header.number != number {
        return Err(damaged("its number does not match its file name"));
    }
    let len = file.len().map_err(|e| StorageError::io("measure", &path, 0, e))?;
    if len != header.bytes || len < HEADER_BYTES + END_BYTES {
        return Err(StorageError::corrupt(
            &path,
            len.min(header.bytes),
            "the file does not have its original length",
        ));
    }
    Ok(Segment {
        number,
        path,
        file: Arc::from(file),
        seed: Seed::new(store_id, number),
        bytes: len,
    })
}

struct Header {
    version: u32,
    store_id: u128,
    number: u64,
    bytes: u64,
}

pub(super) fn encode_header(store_id: u128, number: u64, bytes: u64) -> Vec<u8> {
    let mut covered = Vec::with_capacity(48);
    covered.extend_from_slice(&MAGIC);
    covered.extend_from_slice(&VERSION.to_le_bytes());
    let mut rest = Vec::new();
    rest.extend_from_slice(&store_id.to_le_bytes());
    rest.extend_from_slice(&number.to_le_bytes());
    rest.extend_from_slice(&bytes.to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&covered), &rest);
    covered.extend_from_slice(&checksum.to_le_bytes());
    covered.extend_from_slice(&rest);
    covered.resize(512, 0);
    covered
}

fn decode_header(bytes: &[u8]) -> Result<Header, Malformed> {
    let mut decoder = Decoder::new(bytes);
    let magic: [u8; 8] = decoder.array()?;
    let version = decoder.u32()?;
    let checksum = decoder.u32()?;
    let covered = bytes.get(..12).unwrap_or_default();
    // Check the checksum first: a damaged version number must not be reported as a newer release.
    if magic != MAGIC || checksum != crc32c::crc32c_append(crc32c::crc32c(covered), decoder.rest()) {
        return Err("the segment header's checksum does not match");
    }
    Ok(Header {
        version,
        store_id: decoder.u128()?,
        number: decoder.u64()?,
        bytes: decoder.u64()?,
    })
}

/// Returns the size of a segment for an entry of this size, including the start and end of every segment. The result
/// is a multiple of the page size.
pub(super) const fn bytes_for(entry_bytes: usize) -> u64 {
    const BEGINNING: u64 = 512;
    const PAGE: u64 = 4 << 10;
    (HEADER_BYTES + BEGINNING + entry_bytes as u64 + END_BYTES).next_multiple_of(PAGE)
}
