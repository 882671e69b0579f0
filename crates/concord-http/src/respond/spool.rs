//! Holds the JSON of an answer until it is sent.
//!
//! JSON can be six times as long as its values. What makes it longer compresses well, so the end of a very long answer
//! is kept compressed, and needs about the memory of its values.

use std::{io, iter, mem};

use axum::body::Bytes;
use concord_core::value::{StoredValue, Value};
use concord_kv::interface::room::Seat;

/// The start that is not compressed. It has room for a full page in Base64.
const PLAIN_BYTES: usize = 24 << 20;
/// The rest is compressed in pieces of this size.
const PIECE_BYTES: usize = 256 << 10;
const FASTEST: i32 = 1;

/// The text of one answer or event.
#[derive(Debug, Default)]
pub(crate) struct Spool {
    start: Vec<u8>,
    pieces: Vec<StoredValue>,
    end: Vec<u8>,
}

impl Spool {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self {
            start: Vec::with_capacity(bytes.min(PLAIN_BYTES)),
            ..Self::default()
        }
    }

    #[inline]
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if bytes.len() <= self.start.spare_capacity_mut().len() {
            self.start.extend_from_slice(bytes);
        } else {
            self.grow(bytes);
        }
    }

    #[cold]
    fn grow(&mut self, bytes: &[u8]) {
        let length = self.start.len() + bytes.len();
        if self.end.is_empty() && length <= PLAIN_BYTES {
            self.start
                .reserve_exact((2 * length).min(PLAIN_BYTES) - self.start.len());
            self.start.extend_from_slice(bytes);
            return;
        }
        // Without spare capacity, the start takes no later bytes.
        self.start = mem::take(&mut self.start).into_boxed_slice().into_vec();
        for part in bytes.chunks(PIECE_BYTES) {
            if self.end.len() + part.len() > PIECE_BYTES {
                let text = mem::replace(&mut self.end, Vec::with_capacity(PIECE_BYTES));
                let mut piece = StoredValue::from(Value::binary(text));
                piece.pack(FASTEST);
                // A copy has no spare capacity.
                let exact = piece.is_packed().then(|| Bytes::copy_from_slice(piece.bytes()));
                let exact = exact.and_then(|bytes| StoredValue::packed(piece.format(), bytes).ok());
                self.pieces.push(exact.unwrap_or(piece));
            }
            self.end.extend_from_slice(part);
        }
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.start.len() + self.pieces.iter().map(StoredValue::raw_len).sum::<usize>() + self.end.len()
    }

    /// Returns the text if it is in one piece.
    pub(crate) fn into_whole(self) -> Result<Vec<u8>, Self> {
        if self.end.is_empty() {
            Ok(self.start)
        } else {
            Err(self)
        }
    }

    /// Returns the pieces of the text. They count against the memory for answers until the last one is sent.
    pub(crate) fn into_pieces(self) -> impl Iterator<Item = Bytes> + Send {
        let packed_bytes: usize = self.pieces.iter().map(|piece| piece.bytes().len()).sum();
        let counted = |text: Vec<u8>, beside: usize| match Seat::fit(None, text.len() + beside) {
            Some(seat) => seat.hold(text.into()),
            None => Bytes::from(text),
        };
        let unpacked = |piece: StoredValue| {
            piece
                .unpack()
                .expect("this process has compressed it")
                .into_bytes()
        };
        iter::once(counted(self.start, 0))
            .chain(self.pieces.into_iter().map(unpacked))
            .chain([counted(self.end, packed_bytes)])
            .filter(|piece| !piece.is_empty())
    }
}

impl io::Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes);
        Ok(bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.push(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_returns_unchanged() {
        let (mut spool, mut whole) = (Spool::with_capacity(10), Vec::new());
        for (byte, length) in (0_u8..).zip([3, PLAIN_BYTES - 5, 7, 1, 3 * PIECE_BYTES, 0, 1]) {
            spool.push(&vec![byte; length]);
            whole.append(&mut vec![byte; length]);
        }
        assert_eq!(spool.text_bytes(), whole.len());
        assert!(
            spool
                .pieces
                .iter()
                .all(|piece| piece.bytes().len() < PIECE_BYTES / 10)
        );
        assert!(spool.into_pieces().collect::<Vec<_>>().concat() == whole);
    }
}
