//! A cursor over untrusted bytes.

use bytes::Bytes;

use super::DecodeError;

/// The cause of an error of [`Reader::expression`].
pub(crate) const EXPRESSIONS_TOO_LARGE: &str = "expressions are too large";

/// Removes parts from the front of a byte slice. Never reads past its end.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    /// Whether expressions and extractors may read the variable `json`.
    admits_json: bool,
    /// Whether keys and transactions have the limits of a wide request.
    is_wide: bool,
    /// The bytes that further expressions may have together.
    expression_bytes_left: usize,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            at: 0,
            admits_json: true,
            is_wide: false,
            expression_bytes_left: usize::MAX,
        }
    }

    /// I24: a request of an older machine version must be rejected at the same part as by an older program.
    pub(crate) const fn admit_json(&mut self, admits_json: bool) {
        self.admits_json = admits_json;
    }

    /// I24: only a request that states machine version 4 has the wide limits.
    pub(crate) const fn admit_wide(&mut self, is_wide: bool) {
        self.is_wide = is_wide;
    }

    pub(crate) const fn limit_expressions(&mut self, bytes_max: usize) {
        self.expression_bytes_left = bytes_max;
    }

    pub(crate) const fn expression_bytes_left(&self) -> usize {
        self.expression_bytes_left
    }

    /// Returns the bytes of an expression, if they are within that limit.
    pub(crate) fn expression(&mut self) -> Result<&'a [u8], DecodeError> {
        let bytes = self.bytes()?;
        let left = self.expression_bytes_left.checked_sub(bytes.len());
        self.expression_bytes_left = left.ok_or_else(|| self.error(EXPRESSIONS_TOO_LARGE))?;
        Ok(bytes)
    }

    pub(crate) const fn is_wide(&self) -> bool {
        self.is_wide
    }

    /// Rejects the part just read if it reads `json` and may not.
    pub(crate) fn check_json(&self, reads_json: impl FnOnce() -> bool) -> Result<(), DecodeError> {
        if !self.admits_json && reads_json() {
            return Err(self.error("unknown variable"));
        }
        Ok(())
    }

    /// Returns the number of bytes read.
    pub(crate) const fn offset(&self) -> usize {
        self.at
    }

    /// Returns the number of remaining bytes.
    pub(crate) fn left(&self) -> usize {
        self.bytes.len().saturating_sub(self.at)
    }

    /// Returns an error at the current position.
    pub(crate) const fn error(&self, what: &'static str) -> DecodeError {
        DecodeError {
            what,
            offset: self.at,
        }
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        let byte = *self
            .bytes
            .get(self.at)
            .ok_or_else(|| self.error("unexpected end"))?;
        self.at += 1;
        Ok(byte)
    }

    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let (taken, _) = rest
            .split_at_checked(count)
            .ok_or_else(|| self.error("unexpected end"))?;
        self.at += count;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let taken = self.take(N)?;
        taken.try_into().map_err(|_| self.error("unexpected end"))
    }

    /// Returns all remaining bytes.
    pub(crate) fn rest(&mut self) -> &'a [u8] {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        self.at = self.bytes.len();
        rest
    }

    /// Reads an unsigned LEB128 number in its shortest form.
    #[inline]
    pub(crate) fn number(&mut self) -> Result<u64, DecodeError> {
        // Most numbers have up to three bytes.
        let (value, bytes) = match self.bytes.get(self.at..) {
            Some(&[a @ ..0x80, ..]) => (u64::from(a), 1),
            Some(&[a, b @ 1..0x80, ..]) => (u64::from(a & 0x7f) | u64::from(b) << 7, 2),
            Some(&[a, b @ 0x80..=0xff, c @ 1..0x80, ..]) => (
                u64::from(a & 0x7f) | u64::from(b & 0x7f) << 7 | u64::from(c) << 14,
                3,
            ),
            _ => return self.any_number(),
        };
        self.at += bytes;
        Ok(value)
    }

    // Inlined, it would make `number` too large for its callers to inline.
    #[inline(never)]
    fn any_number(&mut self) -> Result<u64, DecodeError> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let mut value = 0;
        // A loop of a constant length is unrolled. Each lease and deadline of a record comes here.
        for position in 0..10 {
            let Some(&byte) = rest.get(position) else {
                self.at += position;
                return Err(self.error("unexpected end"));
            };
            // The tenth byte has room for one bit only, and a number that ends with a zero byte is not in its
            // shortest form.
            if (position == 9 && byte > 1) || (position > 0 && byte == 0) {
                break;
            }
            value |= u64::from(byte & 0x7f) << (7 * position);
            if byte < 0x80 {
                self.at += position + 1;
                return Ok(value);
            }
        }
        Err(self.error("malformed number"))
    }

    /// Reads an optional number: see `writer::optional`.
    pub(crate) fn optional(&mut self) -> Result<Option<u64>, DecodeError> {
        match self.u8()? {
            0 => Ok(None),
            1 => Ok(Some(self.number()?)),
            _ => Err(DecodeError {
                what: "malformed option",
                offset: self.at.saturating_sub(1),
            }),
        }
    }

    /// Reads a boolean: 0 or 1.
    pub(crate) fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.error("malformed boolean")),
        }
    }

    /// Reads a signed number in zigzag form.
    pub(crate) fn signed(&mut self) -> Result<i64, DecodeError> {
        let raw = self.number()?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a count of items that take at least `bytes_each`. Rejects a count that the remaining bytes
    /// cannot contain.
    #[inline]
    pub(crate) fn count(&mut self, bytes_each: usize) -> Result<usize, DecodeError> {
        let start = self.at;
        let count = self.number()?;
        match usize::try_from(count) {
            Ok(count) if count <= self.left() / bytes_each.max(1) => Ok(count),
            Ok(_) | Err(_) => Err(DecodeError {
                what: "count exceeds the remaining input",
                offset: start,
            }),
        }
    }

    /// Reads a length and a byte string.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let count = self.count(1)?;
        self.take(count)
    }

    /// Reads a length and a byte string, and returns it as a slice of `whole`, which must be the input of
    /// this reader.
    #[inline]
    pub(crate) fn shared(&mut self, whole: &Bytes) -> Result<Bytes, DecodeError> {
        Ok(whole.slice_ref(self.bytes()?))
    }

    /// Checks that no bytes remain.
    pub(crate) fn end(&self) -> Result<(), DecodeError> {
        if self.left() == 0 {
            Ok(())
        } else {
            Err(self.error("bytes after the end"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::writer;
    use alloc::vec::Vec;

    #[test]
    fn numbers_read_back_and_have_one_form() {
        for value in (0..64)
            .flat_map(|bit| [1_u64 << bit, (1 << bit) - 1])
            .chain([u64::MAX])
        {
            let mut out = Vec::new();
            writer::number(value, &mut out);
            assert_eq!(out.len(), writer::number_len(value));
            let mut reader = Reader::new(&out);
            assert_eq!(reader.number(), Ok(value));
            assert_eq!(reader.left(), 0);
            for cut in 0..out.len() {
                assert!(Reader::new(&out[..cut]).number().is_err());
            }
            // Another zero would encode the same number in more bytes.
            *out.last_mut().unwrap() |= 0x80;
            out.push(0);
            assert!(Reader::new(&out).number().is_err());
        }
        assert!(Reader::new(&[0xff; 10]).number().is_err(), "beyond 64 bits");
        assert!(Reader::new(&[0xff; 20]).number().is_err());
    }

    #[test]
    fn signed_numbers_read_back() {
        for value in [0, 1, -1, 63, -64, 64, i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            writer::signed(value, &mut out);
            assert_eq!(Reader::new(&out).signed(), Ok(value));
        }
    }

    #[test]
    fn counts_are_bounded_by_the_input() {
        assert!(Reader::new(&[3, 0, 0]).count(1).is_err());
        assert_eq!(Reader::new(&[2, 0, 0]).count(1), Ok(2));
        assert!(Reader::new(&[2, 0, 0]).count(2).is_err());
    }
}
