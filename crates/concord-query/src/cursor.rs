//! Cursors: positions from which a scan or a lookup continues, in text form.
//!
//! ```text
//! hex( fingerprint of the request: 8 bytes | position with its checksum )
//! ```
//!
//! If the position contains a key that the caller may not see, the whole cursor is sealed.

use std::fmt;
use std::ops::Bound;
use std::str::FromStr;

use concord_core::key::KeyRange;
use concord_core::view::{Direction, IndexPosition, IndexRequest, LookupKeys, ScanPosition};

pub(crate) const FINGERPRINT_BYTES: usize = 8;

/// Encrypts cursors, because a position can contain a key that the caller may not see.
pub trait Seal {
    /// Returns sealed text. It reveals nothing, not even the length of the original, and callers cannot forge
    /// it.
    fn seal(&self, text: &[u8]) -> Vec<u8>;

    /// Returns the original text. `None` if `sealed` was not created by [`seal`](Self::seal) with the same
    /// key.
    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>>;
}

/// The contents of a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Held<P> {
    /// A readable position, with the fingerprint of its request.
    Plain([u8; FINGERPRINT_BYTES], P),
    /// An encrypted position, which only nodes can read.
    Sealed(Vec<u8>),
}

/// A position that can be encoded as bytes.
pub(crate) trait Bytes: Sized {
    fn encode(&self) -> Vec<u8>;
    fn decode(bytes: &[u8]) -> Option<Self>;
}

impl Bytes for ScanPosition {
    fn encode(&self) -> Vec<u8> {
        Self::encode(self)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }
}

impl Bytes for IndexPosition {
    fn encode(&self) -> Vec<u8> {
        Self::encode(self)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }
}

/// The prefix of sealed cursors. It is not a hexadecimal digit, so it cannot start a plain cursor.
const SEALED: &str = "s";

impl<P: Bytes> Held<P> {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Plain(fingerprint, place) => [fingerprint.as_slice(), &place.encode()].concat(),
            Self::Sealed(bytes) => bytes.clone(),
        }
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (fingerprint, place) = bytes.split_first_chunk()?;
        Some(Self::Plain(*fingerprint, P::decode(place)?))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, InvalidCursor> {
        let held = match text.strip_prefix(SEALED) {
            Some(sealed) => unhex(sealed).map(Self::Sealed),
            None => unhex(text).and_then(|bytes| Self::from_bytes(&bytes)),
        };
        held.ok_or(InvalidCursor)
    }

    pub(crate) fn sealed(self, seal: &dyn Seal) -> Self {
        match self {
            Self::Plain(..) => Self::Sealed(seal.seal(&self.bytes())),
            Self::Sealed(_) => self,
        }
    }

    pub(crate) fn opened(self, seal: &dyn Seal) -> Result<Self, InvalidCursor> {
        match self {
            Self::Plain(..) => Ok(self),
            Self::Sealed(bytes) => {
                let bytes = seal.open(&bytes).ok_or(InvalidCursor)?;
                Self::from_bytes(&bytes).ok_or(InvalidCursor)
            }
        }
    }

    pub(crate) fn of(&self, request: [u8; FINGERPRINT_BYTES]) -> Option<&P> {
        match self {
            Self::Plain(fingerprint, place) => (*fingerprint == request).then_some(place),
            Self::Sealed(_) => None,
        }
    }

    pub(crate) fn write(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if matches!(self, Self::Sealed(_)) {
            f.write_str(SEALED)?;
        }
        write!(f, "{}", const_hex::display(self.bytes()))
    }
}

/// The position from which a scan continues. The text is opaque and valid only for the same range and
/// direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(Held<ScanPosition>);

/// The error for text that is not a cursor or was changed. Nothing was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cursor is damaged or comes from another cluster")]
pub struct InvalidCursor;

impl Cursor {
    /// Creates a cursor that continues a scan of `range` in `direction` at `position`.
    pub fn new(range: &KeyRange, direction: Direction, position: ScanPosition) -> Self {
        Self(Held::Plain(fingerprint(range, direction), position))
    }

    /// Returns the position if the cursor belongs to a scan of this range and direction and is not sealed.
    pub fn position_in(&self, range: &KeyRange, direction: Direction) -> Option<&ScanPosition> {
        self.0.of(fingerprint(range, direction))
    }

    /// Seals the cursor, so that its text reveals nothing.
    #[must_use]
    pub fn sealed(self, seal: &dyn Seal) -> Self {
        Self(self.0.sealed(seal))
    }

    /// Opens a sealed cursor. A cursor that is not sealed is returned as it is.
    ///
    /// # Errors
    ///
    /// If the cursor was sealed with another key.
    pub fn opened(self, seal: &dyn Seal) -> Result<Self, InvalidCursor> {
        self.0.opened(seal).map(Self)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write(f)
    }
}

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        Held::parse(text).map(Self)
    }
}

/// The position from which an index lookup continues. The text is opaque and valid only for the same index,
/// values and direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexCursor(Held<IndexPosition>);

impl IndexCursor {
    /// Creates a cursor that continues `lookup` at `position`.
    pub fn new(lookup: &IndexRequest, position: IndexPosition) -> Self {
        Self(Held::Plain(lookup_fingerprint(lookup), position))
    }

    /// Returns the position if the cursor belongs to this lookup and is not sealed.
    pub fn position_in(&self, lookup: &IndexRequest) -> Option<&IndexPosition> {
        self.0.of(lookup_fingerprint(lookup))
    }

    /// Seals the cursor, as [`Cursor::sealed`].
    #[must_use]
    pub fn sealed(self, seal: &dyn Seal) -> Self {
        Self(self.0.sealed(seal))
    }

    /// Opens the cursor, as [`Cursor::opened`].
    ///
    /// # Errors
    ///
    /// If the cursor was sealed with another key.
    pub fn opened(self, seal: &dyn Seal) -> Result<Self, InvalidCursor> {
        self.0.opened(seal).map(Self)
    }
}

impl fmt::Display for IndexCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write(f)
    }
}

impl FromStr for IndexCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        Held::parse(text).map(Self)
    }
}

/// Accepts only lower-case hexadecimal, so that each cursor has exactly one text form.
fn unhex(text: &str) -> Option<Vec<u8>> {
    if !text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    const_hex::decode(text).ok()
}

fn fingerprint(range: &KeyRange, direction: Direction) -> [u8; FINGERPRINT_BYTES] {
    let mut hash = Fingerprint::new(direction);
    hash.bytes(range.start());
    hash.byte(u8::from(range.end().is_some()));
    hash.bytes(range.end().unwrap_or_default());
    hash.finish()
}

fn lookup_fingerprint(lookup: &IndexRequest) -> [u8; FINGERPRINT_BYTES] {
    let mut hash = Fingerprint::new(lookup.direction);
    hash.bytes(lookup.name.as_str().as_bytes());
    for bound in [&lookup.from, &lookup.to] {
        let (kind, value) = match bound {
            Bound::Unbounded => (0, None),
            Bound::Included(value) => (1, Some(value)),
            Bound::Excluded(value) => (2, Some(value)),
        };
        hash.byte(kind);
        // Every constant has exactly one debug form.
        hash.bytes(format!("{value:?}").as_bytes());
    }
    // The key of the position tells other tables apart, but a row of one tenant is also a row of all.
    if let LookupKeys::Tenants(rows) = &lookup.keys {
        hash.bytes(rows.prefix());
    }
    hash.finish()
}

/// An FNV-1a hash. It distinguishes requests and has no security purpose.
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    pub(crate) fn new(direction: Direction) -> Self {
        let mut hash = Self(0xcbf2_9ce4_8422_2325_u64);
        hash.byte(match direction {
            Direction::Ascending => 0,
            Direction::Descending => 1,
        });
        hash
    }

    pub(crate) fn byte(&mut self, byte: u8) {
        self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }

    /// The length separates the end of one part from the start of the next.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        bytes
            .len()
            .to_be_bytes()
            .into_iter()
            .for_each(|byte| self.byte(byte));
        bytes.iter().for_each(|byte| self.byte(*byte));
    }

    pub(crate) fn finish(self) -> [u8; FINGERPRINT_BYTES] {
        self.0.to_be_bytes()
    }
}

#[cfg(test)]
mod tests {
    use concord_core::expr::Literal;
    use concord_core::ids::Revision;
    use concord_core::index::{Extractor, IndexDefinition, IndexName};
    use concord_core::key::Key;
    use concord_core::{
        Command, Group, LogIndex, Machine as _, Meta, SessionId, Store, Term, Timestamp, Value,
    };

    use super::*;

    fn cursor() -> Cursor {
        let position = ScanPosition::new(Key::copy_of(b"user:7").unwrap(), Revision::new(41));
        Cursor::new(&KeyRange::prefix(&b"user:"[..]), Direction::Ascending, position)
    }

    #[test]
    fn a_cursor_reads_back() {
        let text = cursor().to_string();
        assert_eq!(text.parse::<Cursor>().unwrap(), cursor());
    }

    #[test]
    fn every_changed_digit_is_noticed() {
        let text = cursor().to_string();
        let range = KeyRange::prefix(&b"user:"[..]);
        for place in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[place] = if bytes[place] == b'0' { b'1' } else { b'0' };
            let changed = String::from_utf8(bytes).unwrap().parse::<Cursor>();
            let accepted =
                changed.is_ok_and(|found| found.position_in(&range, Direction::Ascending).is_some());
            assert!(!accepted, "digit {place}");
        }
        for text in [
            "",
            "zz",
            "0",
            "é",
            &text[..text.len() - 2],
            &format!("{text}00"),
            &format!("0x{text}"),
            &text.to_uppercase(),
        ] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_cursor_is_of_one_scan_only() {
        let found = cursor();
        let others = [
            (KeyRange::prefix(&b"user:"[..]), Direction::Descending),
            (KeyRange::prefix(&b"user"[..]), Direction::Ascending),
            (KeyRange::from(&b"user:"[..]), Direction::Ascending),
            (KeyRange::all(), Direction::Ascending),
        ];
        for (range, direction) in others {
            assert!(found.position_in(&range, direction).is_none(), "{range:?}");
        }
    }

    /// Returns a view with two records under one index value, and a lookup of that value.
    fn looked_up() -> (Store, IndexRequest) {
        let name = IndexName::new("i").unwrap();
        let extractor = crate::extractor::parse("value").unwrap();
        assert!(matches!(extractor, Extractor::Expression(_)));
        let definition = IndexDefinition::new(name.clone(), "", extractor, false).unwrap();
        let put = |key: &str| Command::Put {
            key: Key::try_from(key).unwrap(),
            value: Value::text("v").into(),
            lifetime: None.into(),
            condition: None,
            return_previous: false,
        };
        let create = Command::CreateIndex {
            definition: definition.into(),
            fill: true,
        };
        let mut store = Store::empty();
        let requests = [create, put("a"), put("b")].map(|command| command.to_bytes());
        for (index, opens, requests) in [(1, true, vec![]), (2, false, requests.to_vec())] {
            let group = Group {
                session: SessionId::new(1),
                opens,
                acked_below: 0,
                first_sequence: 1,
                requests,
            };
            let meta = Meta {
                index: LogIndex::new(index),
                term: Term::new(1),
            };
            let batch = concord_core::Batch {
                proposed_at: Timestamp::new(1),
                groups: vec![group],
            };
            store.apply(meta, &batch);
        }
        let mut lookup = IndexRequest::equal(name, Literal::String("v".into()));
        lookup.limit = 1;
        (store, lookup)
    }

    #[test]
    fn a_cursor_of_an_index_reads_back_and_every_changed_digit_is_noticed() {
        let (store, lookup) = looked_up();
        let next = store.view().lookup(&lookup).unwrap().next.unwrap();
        let cursor = IndexCursor::new(&lookup, next);
        let text = cursor.to_string();
        assert_eq!(text.parse(), Ok(cursor.clone()));
        for place in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[place] = if bytes[place] == b'0' { b'1' } else { b'0' };
            let changed = String::from_utf8(bytes).unwrap().parse::<IndexCursor>();
            assert!(
                !changed.is_ok_and(|found| found.position_in(&lookup).is_some()),
                "digit {place}"
            );
        }
        // The cursor of a scan is not valid for a lookup, and the other way round.
        let scan = KeyRange::all();
        let mistaken = text.parse::<Cursor>();
        assert!(!mistaken.is_ok_and(|found| found.position_in(&scan, Direction::Ascending).is_some()));
        assert!(cursor.position_in(&lookup).is_some());
        let mut other = lookup.clone();
        other.direction = Direction::Descending;
        assert!(cursor.position_in(&other).is_none());
        let other = IndexRequest::equal(lookup.name.clone(), Literal::String("w".into()));
        assert!(cursor.position_in(&other).is_none());
    }
}
