//! Stored values: plain or compressed. Only this module compresses and decompresses values.
//!
//! ```text
//! compressed:  codec u8 (1 zstd)  ·  raw size (number)  ·  one frame of the codec
//! ```
//!
//! A flag in the request, reply or record states whether the bytes are compressed. It is never guessed from
//! the bytes (D-DATA-11). A value is compressed once, before its request is replicated, and decompressed
//! where its content is needed. The log, network, memory, history and snapshots contain the compressed form.
//!
//! Compressed bytes are not trusted. They must be a valid frame, state the raw size that is recorded beside
//! it, and contain exactly that many bytes in the claimed format. No more memory is reserved than that size,
//! which is at most [`VALUE_BYTES_MAX`] and was checked as the size of the value. Everything else is a
//! [`CorruptValue`], the same on every replica.

mod contexts;

use alloc::borrow::Cow;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;

use bytes::Bytes;
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

use super::{Value, ValueFormat, check_value};
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::limits::VALUE_BYTES_MAX;
use crate::mutants::mutant;

const ZSTD: u8 = 1;

/// The supported compression levels. Higher levels give smaller values and take more time.
pub const PACKING_LEVELS: core::ops::RangeInclusive<i32> = 1..=19;

/// The maximum window size of all [`PACKING_LEVELS`]. It limits the memory for a comparison, besides its
/// buffer.
const WINDOW_LOG_MAX: u32 = 23;

/// The number of bytes that a comparison decompresses in one step.
const COMPARE_STEP: usize = 16 << 10;

/// A value in its stored form, plain or compressed. Owns its bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredValue {
    format: ValueFormat,
    is_packed: bool,
    bytes: Bytes,
}

/// A [`StoredValue`] that borrows its bytes.
#[derive(Clone, Copy)]
pub struct StoredRef<'a> {
    format: ValueFormat,
    is_packed: bool,
    bytes: &'a [u8],
}

/// The error for a corrupt compressed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("compressed value is damaged: {what}")]
pub struct CorruptValue {
    /// What is wrong with the value.
    pub what: &'static str,
}

impl StoredValue {
    /// Creates a value from compressed bytes. Checks only their header; the content of the frame is checked
    /// when it is decompressed.
    ///
    /// # Errors
    ///
    /// If the codec is unknown, the raw size is out of range, or the compressed form is not smaller.
    pub fn packed(format: ValueFormat, bytes: Bytes) -> Result<Self, CorruptValue> {
        check_packed(&bytes)?;
        Ok(Self {
            format,
            is_packed: true,
            bytes,
        })
    }

    /// Wraps bytes from the keyspace.
    pub(crate) const fn trusted(format: ValueFormat, is_packed: bool, bytes: Bytes) -> Self {
        Self {
            format,
            is_packed,
            bytes,
        }
    }

    /// Compresses a plain value if that makes it smaller. `level` must be one of [`PACKING_LEVELS`].
    pub fn pack(&mut self, level: i32) {
        if self.is_packed {
            return;
        }
        if let Some(packed) = pack(&self.bytes, level) {
            self.bytes = Bytes::from(packed);
            self.is_packed = true;
        }
    }

    /// Decompresses a compressed value in place.
    ///
    /// # Errors
    ///
    /// If the value is corrupt. It then stays unchanged.
    pub(crate) fn make_plain(&mut self) -> Result<(), CorruptValue> {
        if self.is_packed {
            self.bytes = Bytes::from(unpack(self.format, &self.bytes)?);
            self.is_packed = false;
        }
        Ok(())
    }

    /// Returns the plain value, decompressed if necessary.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn unpack(self) -> Result<Value, CorruptValue> {
        let bytes = if self.is_packed {
            Bytes::from(unpack(self.format, &self.bytes)?)
        } else {
            self.bytes
        };
        Ok(Value::trusted(self.format, bytes))
    }

    /// Returns the plain value, or `None` if it is compressed.
    #[must_use]
    pub fn into_plain(self) -> Option<Value> {
        (!self.is_packed).then(|| Value::trusted(self.format, self.bytes))
    }

    /// Returns the format of the content.
    #[must_use]
    pub const fn format(&self) -> ValueFormat {
        self.format
    }

    /// Returns whether the bytes are compressed.
    #[must_use]
    pub const fn is_packed(&self) -> bool {
        self.is_packed
    }

    /// Returns the stored bytes. If they are compressed, they are not the content.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the length of the content after decompression.
    #[must_use]
    pub fn raw_len(&self) -> usize {
        self.as_ref().raw_len()
    }

    /// Returns a borrowed form of the value.
    #[must_use]
    pub fn as_ref(&self) -> StoredRef<'_> {
        StoredRef::new(self.format, self.is_packed, &self.bytes)
    }
}

impl From<Value> for StoredValue {
    /// Creates a stored value that is not compressed.
    fn from(value: Value) -> Self {
        let format = value.format();
        Self {
            format,
            is_packed: false,
            bytes: value.into_bytes(),
        }
    }
}

impl<'a> StoredRef<'a> {
    pub(crate) const fn new(format: ValueFormat, is_packed: bool, bytes: &'a [u8]) -> Self {
        Self {
            format,
            is_packed,
            bytes,
        }
    }

    /// Returns the format of the content.
    #[must_use]
    pub const fn format(&self) -> ValueFormat {
        self.format
    }

    /// Returns whether the bytes are compressed.
    #[must_use]
    pub const fn is_packed(&self) -> bool {
        self.is_packed
    }

    /// Returns the stored bytes. If they are compressed, they are not the content.
    #[must_use]
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the length of the content after decompression.
    #[must_use]
    pub fn raw_len(&self) -> usize {
        if self.is_packed {
            head(self.bytes).map_or(0, |(raw_len, _)| raw_len)
        } else {
            self.bytes.len()
        }
    }

    /// Returns the content, decompressed if necessary.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub(crate) fn content(&self) -> Result<Cow<'a, [u8]>, CorruptValue> {
        if self.is_packed {
            unpack(self.format, self.bytes).map(Cow::Owned)
        } else {
            Ok(Cow::Borrowed(self.bytes))
        }
    }

    /// Returns whether this equals another value (D-DATA-13): same format, same content.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn is(&self, value: &Value) -> Result<bool, CorruptValue> {
        if mutant!("condition-compares-compressed-bytes") {
            return Ok(self.bytes == value.bytes());
        }
        if self.format != value.format() || self.raw_len() != value.bytes().len() {
            return Ok(false);
        }
        Ok(self.compare(value.bytes())?.is_eq())
    }

    /// Compares the content with other bytes. Decompresses only up to the first difference.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt before the first difference.
    pub(crate) fn compare(&self, other: &[u8]) -> Result<Ordering, CorruptValue> {
        if self.is_packed {
            compare(self.bytes, other)
        } else {
            Ok(self.bytes.cmp(other))
        }
    }
}

/// Checks the header of compressed bytes.
pub(crate) fn check_packed(bytes: &[u8]) -> Result<(), CorruptValue> {
    head(bytes).map(drop)
}

/// Returns the size of the content, and the frame.
fn head(bytes: &[u8]) -> Result<(usize, &[u8]), CorruptValue> {
    let malformed = |_: DecodeError| corrupt("malformed head");
    let mut reader = Reader::new(bytes);
    if reader.u8().map_err(malformed)? != ZSTD {
        return Err(corrupt("unknown codec"));
    }
    let raw_len = reader.number().map_err(malformed)?;
    if raw_len > VALUE_BYTES_MAX {
        return Err(corrupt("size out of range"));
    }
    let raw_len = usize::try_from(raw_len).map_err(|_| corrupt("size out of range"))?;
    // A value that does not become smaller is stored plain. Every value therefore has exactly one form.
    if raw_len <= bytes.len() {
        return Err(corrupt("compressed form is not smaller"));
    }
    Ok((raw_len, reader.rest()))
}

const fn corrupt(what: &'static str) -> CorruptValue {
    CorruptValue { what }
}

/// Returns the compressed form, if it is smaller.
fn pack(raw: &[u8], level: i32) -> Option<Vec<u8>> {
    let level = level.clamp(*PACKING_LEVELS.start(), *PACKING_LEVELS.end());
    let mut packed = Vec::new();
    packed.push(ZSTD);
    writer::count(raw.len(), &mut packed);
    let start = packed.len();
    // The buffer is smaller than the content, because a larger frame is not used.
    packed.resize(raw.len().saturating_sub(1).max(start), 0);
    let room = packed.get_mut(start..)?;
    let frame_len = contexts::compress(room, raw, level).ok()?;
    packed.truncate(start.saturating_add(frame_len));
    packed.shrink_to_fit();
    Some(packed)
}

/// Returns the content of compressed bytes, which must be valid for this format.
fn unpack(format: ValueFormat, bytes: &[u8]) -> Result<Vec<u8>, CorruptValue> {
    let (raw_len, frame) = checked_frame(bytes)?;
    let content = decompress(raw_len, frame)?;
    check_value(format, &content).map_err(|_| corrupt("content is not valid for its format"))?;
    Ok(content)
}

fn decompress(raw_len: usize, frame: &[u8]) -> Result<Vec<u8>, CorruptValue> {
    let mut content = vec![0; raw_len];
    if contexts::decompress(&mut content, frame) != Ok(raw_len) {
        return Err(corrupt("frame cannot be decompressed"));
    }
    Ok(content)
}

/// Returns the recorded size and the frame, which must state the same size. No memory is reserved for any
/// other size.
fn checked_frame(bytes: &[u8]) -> Result<(usize, &[u8]), CorruptValue> {
    let (raw_len, frame) = head(bytes)?;
    let claimed = zstd_safe::get_frame_content_size(frame).ok().flatten();
    if claimed.and_then(|claimed| usize::try_from(claimed).ok()) != Some(raw_len) {
        return Err(corrupt("frame has the wrong size"));
    }
    if zstd_safe::find_frame_compressed_size(frame) != Ok(frame.len()) {
        return Err(corrupt("not one whole frame"));
    }
    Ok((raw_len, frame))
}

/// Compares the content of compressed bytes with other bytes, block by block.
fn compare(bytes: &[u8], other: &[u8]) -> Result<Ordering, CorruptValue> {
    let (raw_len, frame) = checked_frame(bytes)?;
    if raw_len <= COMPARE_STEP {
        return Ok(decompress(raw_len, frame)?.as_slice().cmp(other));
    }
    let unusable = |_| corrupt("frame cannot be decompressed");
    // I4: a used context may have a larger window, and would then accept a damaged frame that a new one rejects.
    let mut context = DCtx::create();
    context
        .set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX))
        .map_err(unusable)?;
    let mut input = InBuffer::around(frame);
    let mut step = vec![0; COMPARE_STEP];
    let (mut seen, mut rest) = (0_usize, other);
    loop {
        let mut output = OutBuffer::around(step.as_mut_slice());
        let hint = context
            .decompress_stream(&mut output, &mut input)
            .map_err(unusable)?;
        let found = output.as_slice();
        seen = seen.saturating_add(found.len());
        let (given, behind) = rest.split_at_checked(found.len()).unwrap_or((rest, &[]));
        match found.cmp(given) {
            Ordering::Equal => rest = behind,
            different @ (Ordering::Less | Ordering::Greater) => return Ok(different),
        }
        if hint == 0 {
            break;
        }
        if found.is_empty() && input.pos() >= frame.len() {
            return Err(corrupt("frame is cut short"));
        }
    }
    if seen != raw_len {
        return Err(corrupt("frame has the wrong size"));
    }
    Ok(if rest.is_empty() {
        Ordering::Equal
    } else {
        Ordering::Less
    })
}

/// Shows only the format and the sizes, because values may be secret and large.
impl fmt::Debug for StoredValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_ref().fmt(f)
    }
}

impl fmt::Debug for StoredRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredValue({}, {} bytes", self.format, self.raw_len())?;
        if self.is_packed {
            write!(f, " in {}", self.bytes.len())?;
        }
        f.write_str(")")
    }
}

#[cfg(test)]
mod tests;
