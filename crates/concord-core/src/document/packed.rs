//! Reads and writes a document in place: one item at a time, without building a tree.
//!
//! The bytes come from the keyspace and are therefore canonical. In other bytes, nothing is found.

use alloc::vec::Vec;

use super::decode::Walk;
use super::encode::{self, ARRAY, MAP, STRING};
use super::{Document, DocumentError, Finite, Integer};

/// The head of an item.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Head<'a> {
    Null,
    Bool(bool),
    Integer(Integer),
    Float(Finite),
    /// A string. It was checked before and is not checked again.
    String(&'a [u8]),
    /// A list; this many items follow.
    List(usize),
    /// A map; this many names follow, each with an item.
    Map(usize),
}

impl Head<'_> {
    /// Appends the canonical bytes. Fails if a length exceeds 32 bits.
    pub fn append(self, out: &mut Vec<u8>) -> Result<(), DocumentError> {
        match self {
            Self::Null => encode::document(&Document::Null, 0, out),
            Self::Bool(value) => encode::document(&Document::Bool(value), 0, out),
            Self::Integer(value) => encode::document(&Document::Integer(value), 0, out),
            Self::Float(value) => encode::document(&Document::Float(value), 0, out),
            Self::String(text) => {
                encode::counted(text.len(), STRING, out).map(|()| out.extend_from_slice(text))
            }
            Self::List(count) => encode::counted(count, ARRAY, out),
            Self::Map(count) => encode::counted(count, MAP, out),
        }
    }

    /// Puts the head in front of its items, which begin at `start`.
    pub fn insert(self, start: usize, out: &mut Vec<u8>) -> Result<(), DocumentError> {
        let end = out.len();
        self.append(out)?;
        let length = out.len().saturating_sub(end);
        if let Some(whole) = out.get_mut(start.min(end)..) {
            whole.rotate_right(length);
        }
        Ok(())
    }
}

/// Returns the head of the first item in `bytes`, and the bytes after it.
#[inline]
pub fn head(bytes: &[u8]) -> Option<(Head<'_>, &[u8])> {
    // Most items are short strings, because every name is one.
    if let [marker @ 0xa0..=0xbf, rest @ ..] = bytes {
        let (text, rest) = rest.split_at_checked(usize::from(marker & STRING.fix.1))?;
        return Some((Head::String(text), rest));
    }
    any_head(bytes)
}

fn any_head(bytes: &[u8]) -> Option<(Head<'_>, &[u8])> {
    let mut walk = Walk { bytes, at: 0 };
    let [marker] = walk.array().ok()?;
    let head = match marker {
        0xc0 => Head::Null,
        0xc2 => Head::Bool(false),
        0xc3 => Head::Bool(true),
        0xcb => Head::Float(walk.float(0).ok()?),
        0x00..=0x7f | 0xcc..=0xcf | 0xd0..=0xd3 | 0xe0..=0xff => {
            Head::Integer(Integer(walk.integer(marker, 0).ok()?))
        }
        0xa0..=0xbf | 0xd9..=0xdb => {
            let length = walk.count(&STRING, marker, 0).ok()?;
            Head::String(walk.take(length).ok()?)
        }
        0x90..=0x9f | 0xdc | 0xdd => Head::List(walk.count(&ARRAY, marker, 0).ok()?),
        0x80..=0x8f | 0xde | 0xdf => Head::Map(walk.count(&MAP, marker, 0).ok()?),
        0xc1 | 0xc4..=0xca | 0xd4..=0xd8 => return None,
    };
    Some((head, bytes.get(walk.at..)?))
}

/// Returns the bytes after the first `items` items, and the number of heads read. Uses a loop instead of
/// recursion, so that depth needs no stack.
pub fn skip(bytes: &[u8], items: usize) -> Option<(&[u8], u64)> {
    let (mut rest, mut left, mut heads) = (bytes, items, 0);
    while left > 0 {
        let (head, behind) = self::head(rest)?;
        left = match head {
            Head::List(count) => left.checked_add(count)?,
            Head::Map(count) => left.checked_add(count.checked_mul(2)?)?,
            Head::Null | Head::Bool(_) | Head::Integer(_) | Head::Float(_) | Head::String(_) => left,
        };
        left -= 1;
        heads += 1;
        rest = behind;
    }
    Some((rest, heads))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn items_are_skipped_whole() {
        let fields = [
            (
                "a".into(),
                Document::Array(vec![Document::Null, Document::integer(7_i64)]),
            ),
            (
                "b".into(),
                Document::Object([("c".into(), Document::Bool(true))].into()),
            ),
        ];
        let document = Document::Array(vec![
            Document::Object(fields.into()),
            Document::String("after".into()),
        ]);
        let bytes = document.encode().unwrap();
        let (Head::List(2), items) = head(&bytes).unwrap() else {
            panic!("a list of two");
        };
        let (rest, heads) = skip(items, 1).unwrap();
        assert_eq!(heads, 9);
        assert_eq!(head(rest), Some((Head::String(b"after"), &[][..])));
        assert_eq!(skip(&bytes, 1), Some((&[][..], 11)));
        assert_eq!(skip(&bytes, 2), None, "there is one item only");
        assert_eq!(skip(&[0xdd, 0xff, 0xff, 0xff, 0xff], 1), None);
    }
}
