//! Keys, ranges of keys, and the namespace of a key. Keys are ordered bytewise.

use core::borrow::Borrow;
use core::fmt;
use core::ops::Bound;

use bytes::Bytes;

use crate::limits::{KEY_BYTES_MAX, LONG_KEY_BYTES_MAX};
use crate::tree::prefix_end;

/// A key: 1 to [`KEY_BYTES_MAX`] arbitrary bytes. Clients of etcd can store [longer ones](Key::long).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

/// Why bytes are not a valid key. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The key is empty.
    #[error("key is empty")]
    Empty,
    /// The key is longer than [`KEY_BYTES_MAX`].
    #[error("key is {size_bytes} bytes, limit is {KEY_BYTES_MAX}")]
    TooLong {
        /// The length of the key.
        size_bytes: usize,
    },
}

impl Key {
    /// Creates a key from `bytes`.
    ///
    /// # Errors
    ///
    /// If there are no bytes or more than [`KEY_BYTES_MAX`].
    pub fn new(bytes: impl Into<Bytes>) -> Result<Self, InvalidKey> {
        let bytes = bytes.into();
        check_key(&bytes)?;
        Ok(Self(bytes))
    }

    /// Creates a key from a copy of `bytes`.
    ///
    /// # Errors
    ///
    /// If there are no bytes or more than [`KEY_BYTES_MAX`].
    pub fn copy_of(bytes: &[u8]) -> Result<Self, InvalidKey> {
        check_key(bytes)?;
        Ok(Self(Bytes::copy_from_slice(bytes)))
    }

    /// Creates a key that may be longer than [`KEY_BYTES_MAX`]: one that is stored, or one for a
    /// [wide request](crate::request::Request::is_wide).
    ///
    /// # Errors
    ///
    /// If there are no bytes or more than [`LONG_KEY_BYTES_MAX`].
    pub fn long(bytes: impl Into<Bytes>) -> Result<Self, InvalidKey> {
        let bytes = bytes.into();
        check_length(&bytes, LONG_KEY_BYTES_MAX)?;
        Ok(Self(bytes))
    }

    /// Like [`Key::long`], from a copy of `bytes`.
    ///
    /// # Errors
    ///
    /// If there are no bytes or more than [`LONG_KEY_BYTES_MAX`].
    pub fn long_copy_of(bytes: &[u8]) -> Result<Self, InvalidKey> {
        Self::long(Bytes::copy_from_slice(bytes))
    }

    /// Wraps bytes from the keyspace, which holds only valid keys.
    pub(crate) fn trusted(bytes: Bytes) -> Self {
        debug_assert!(
            check_length(&bytes, LONG_KEY_BYTES_MAX).is_ok(),
            "only valid keys are stored"
        );
        Self(bytes)
    }

    /// Returns the bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the key as text, if it is valid UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        core::str::from_utf8(&self.0).ok()
    }

    /// Returns the bytes without copying them.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Returns the namespace: the bytes before the first `:`, or an empty slice if there is none.
    #[must_use]
    pub fn namespace(&self) -> &[u8] {
        namespace_of(&self.0)
    }
}

/// Checks that `bytes` are a valid key.
///
/// # Errors
///
/// If there are no bytes or more than [`KEY_BYTES_MAX`].
pub fn check_key(bytes: &[u8]) -> Result<(), InvalidKey> {
    check_length(bytes, KEY_BYTES_MAX)
}

/// Returns the length of the longest key, with the wide limits or without them.
pub(crate) const fn longest_key(is_wide: bool) -> usize {
    if is_wide {
        LONG_KEY_BYTES_MAX
    } else {
        KEY_BYTES_MAX
    }
}

#[inline]
pub(crate) const fn check_length(bytes: &[u8], bytes_max: usize) -> Result<(), InvalidKey> {
    match bytes.len() {
        0 => Err(InvalidKey::Empty),
        size_bytes if size_bytes <= bytes_max => Ok(()),
        size_bytes => Err(InvalidKey::TooLong { size_bytes }),
    }
}

/// Returns the namespace of a key: the bytes before its first `:`, or an empty slice if there is none.
#[must_use]
pub fn namespace_of(key: &[u8]) -> &[u8] {
    let end = key.iter().position(|&byte| byte == b':').unwrap_or(0);
    key.get(..end).unwrap_or_default()
}

/// Keys compare and hash like their bytes.
impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<&str> for Key {
    type Error = InvalidKey;

    fn try_from(text: &str) -> Result<Self, InvalidKey> {
        Self::copy_of(text.as_bytes())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.0.escape_ascii())
    }
}

/// Shows text unchanged and escapes all other bytes.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match core::str::from_utf8(&self.0) {
            Ok(text) => f.write_str(text),
            Err(_) => write!(f, "{}", self.0.escape_ascii()),
        }
    }
}

/// A contiguous range of keys. It includes its start and excludes its end.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct KeyRange {
    start: Bytes,
    end: Option<Bytes>,
}

impl KeyRange {
    /// Returns the range of all keys.
    #[must_use]
    pub const fn all() -> Self {
        Self {
            start: Bytes::new(),
            end: None,
        }
    }

    /// Returns the range of all keys that start with `prefix`.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        let end = prefix_end(&start).map(Bytes::from);
        Self { start, end }
    }

    /// Returns the range from `start` (included) to `end` (excluded). It is empty if `end` is not after
    /// `start`.
    #[must_use]
    pub fn between(start: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        Self {
            start: start.into(),
            end: Some(end.into()),
        }
    }

    /// Returns the range from `start` (included) without an end.
    #[must_use]
    pub fn from(start: impl Into<Bytes>) -> Self {
        Self {
            start: start.into(),
            end: None,
        }
    }

    /// Returns the lower bound, which is part of the range.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// Returns the upper bound, which is not part of the range; `None` if the range has no end.
    #[must_use]
    pub fn end(&self) -> Option<&[u8]> {
        self.end.as_deref()
    }

    /// Returns whether the range contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start() && self.end().is_none_or(|end| key < end)
    }

    /// Returns the intersection of both ranges.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let end = match (&self.end, &other.end) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (Some(end), None) | (None, Some(end)) => Some(end),
            (None, None) => None,
        };
        Self {
            start: (&self.start).max(&other.start).clone(),
            end: end.cloned(),
        }
    }

    /// Returns whether the range contains no possible key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.end().is_some_and(|end| end <= self.start())
    }

    /// Returns those of `ranges` that share a key with this one. They must be in order, and must not overlap each other.
    #[doc(hidden)]
    pub fn overlapping<'a>(&'a self, ranges: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        let first = ranges.partition_point(|range| range.end().is_some_and(|end| end <= self.start()));
        let rest = ranges.get(first..).unwrap_or_default().iter();
        rest.take_while(move |range| !self.is_empty() && self.end().is_none_or(|end| range.start() < end))
    }

    pub(crate) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (
            Bound::Included(self.start()),
            self.end().map_or(Bound::Unbounded, Bound::Excluded),
        )
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyRange[{}..", self.start.escape_ascii())?;
        if let Some(end) = &self.end {
            write!(f, "{}", end.escape_ascii())?;
        }
        f.write_str(")")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_length_is_checked() {
        assert_eq!(Key::copy_of(b""), Err(InvalidKey::Empty));
        assert!(Key::copy_of(&[0; 1024]).is_ok());
        assert_eq!(
            Key::copy_of(&[0; 1025]),
            Err(InvalidKey::TooLong { size_bytes: 1025 })
        );
    }

    #[test]
    fn namespace_ends_before_the_first_colon() {
        assert_eq!(namespace_of(b"tenant:a:b"), b"tenant");
        assert_eq!(namespace_of(b":a"), b"");
        assert_eq!(namespace_of(b"plain"), b"");
    }

    /// D-V3-7: the upper bound of a prefix is not prefix + 0xff.
    #[test]
    fn prefix_range_holds_keys_beyond_one_0xff() {
        let range = KeyRange::prefix(&b"a\xff"[..]);
        assert!(range.contains(b"a\xff\xff\xff"));
        assert!(!range.contains(b"b"));
        assert_eq!(KeyRange::prefix(&b"\xff\xff"[..]).end(), None);
        assert_eq!(KeyRange::prefix(&b""[..]), KeyRange::all());
    }
}
