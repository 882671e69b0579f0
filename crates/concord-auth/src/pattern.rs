//! The keys of an ACL: a pattern, or a range.
//!
//! In a pattern, `*` matches any run of bytes, also an empty one. Every other byte matches itself, and the
//! whole key must match (D-SEC-6). These patterns are not the globs of watches and queries, in which `?` and
//! `\` have a meaning. An access rule must have only one possible reading.
//!
//! A range covers what patterns cannot express, such as all keys from `a` to before `c`. It has no text form
//! that could be read back: only [`Pattern::of_range`] creates it.

use core::fmt;

use bytes::Bytes;
use concord_core::key::KeyRange;
use concord_core::limits::KEY_BYTES_MAX;

/// The wildcard byte.
const RUN: u8 = b'*';

/// The keys of an ACL. Matching allocates no memory and takes at most as many steps as the product of both
/// lengths.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pattern(Form);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Form {
    /// The text of a pattern.
    Text(Bytes),
    /// All keys from `start` (included) to `end` (excluded). No pattern has exactly these keys.
    Range {
        start: Bytes,
        end: Option<Bytes>,
        /// What [`fmt::Display`] shows.
        shown: Bytes,
    },
}

/// The error for a pattern that is empty or too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("pattern is {size_bytes} bytes, must be 1 to {KEY_BYTES_MAX}")]
pub struct InvalidPattern {
    /// The length of the rejected pattern.
    pub size_bytes: usize,
}

/// The error for a range that an ACL cannot have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRange {
    /// No key lies in the range.
    #[error("the range contains no key")]
    Empty,
    /// A bound is longer than a key.
    #[error("a bound of the range is {size_bytes} bytes, limit is {KEY_BYTES_MAX}")]
    TooLong {
        /// The length of the bound.
        size_bytes: usize,
    },
}

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    ///
    /// If the pattern is empty or longer than the longest key.
    pub fn new(source: impl Into<Bytes>) -> Result<Self, InvalidPattern> {
        let source: Bytes = source.into();
        match source.len() {
            1..=KEY_BYTES_MAX => Ok(Self(Form::Text(source))),
            size_bytes => Err(InvalidPattern { size_bytes }),
        }
    }

    /// Returns the keys of a range. Equal ranges give equal values: if a pattern has exactly these keys, such as
    /// `a*` or a single key, the result is that pattern.
    ///
    /// # Errors
    ///
    /// If the range contains no key, or one of its bounds is longer than the longest key.
    pub fn of_range(range: &KeyRange) -> Result<Self, InvalidRange> {
        if let Some(pattern) = text_of(range).and_then(|text| Self::new(text).ok()) {
            return Ok(pattern);
        }
        // No key is empty, so the first possible key is one zero byte.
        if range.end().is_some_and(|end| end <= range.start().max(b"\0")) {
            return Err(InvalidRange::Empty);
        }
        let bounds = [range.start(), range.end().unwrap_or_default()];
        if let Some(bound) = bounds.into_iter().find(|bound| bound.len() > KEY_BYTES_MAX) {
            let size_bytes = bound.len();
            return Err(InvalidRange::TooLong { size_bytes });
        }
        let end = range.end().map(Bytes::copy_from_slice);
        let shown = match &end {
            Some(end) => format!("[{}, {})", Shown(range.start()), Shown(end)),
            None => format!("[{}, ...)", Shown(range.start())),
        };
        Ok(Self(Form::Range {
            start: Bytes::copy_from_slice(range.start()),
            end,
            shown: shown.into(),
        }))
    }

    /// Returns the text of the pattern. For a range it is a description such as `[a, c)`, which cannot be parsed.
    #[must_use]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Form::Text(text) | Form::Range { shown: text, .. } => text,
        }
    }

    /// Returns the bounds if these keys are a range that no pattern can express.
    #[must_use]
    pub fn bounds(&self) -> Option<(&[u8], Option<&[u8]>)> {
        match &self.0 {
            Form::Text(_) => None,
            Form::Range { start, end, .. } => Some((start, end.as_deref())),
        }
    }

    /// Returns the range with exactly these keys. `None` if they are not a range, as for `a*b`.
    #[must_use]
    pub fn range(&self) -> Option<KeyRange> {
        let text = match &self.0 {
            Form::Text(text) => text,
            Form::Range { start, end, .. } => {
                return Some(match end {
                    Some(end) => KeyRange::between(start.clone(), end.clone()),
                    None => KeyRange::from(start.clone()),
                });
            }
        };
        let literal = text.slice(..literal_of(text).len());
        match text.get(literal.len()..).unwrap_or_default() {
            [] => Some(only(&literal)),
            tail if tail.iter().all(|byte| *byte == RUN) => Some(KeyRange::prefix(literal)),
            _ => None,
        }
    }

    /// Returns the literal prefix and the rest of a pattern that is no range.
    pub(crate) fn parts(&self) -> (&[u8], &[u8]) {
        let text = self.as_bytes();
        text.split_at(literal_of(text).len())
    }

    /// Returns whether the whole key matches.
    #[must_use]
    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        match &self.0 {
            Form::Text(text) => matches(text, key),
            Form::Range { start, end, .. } => {
                key >= &start[..] && end.as_ref().is_none_or(|end| key < &end[..])
            }
        }
    }

    /// Returns whether every key of a range matches. For a pattern with bytes after its first `*` the answer is
    /// `false`, which is the safe side.
    #[cfg(test)]
    pub(crate) fn covers(&self, range: &KeyRange) -> bool {
        self.range().is_some_and(|own| own.intersection(range) == *range)
    }
}

fn literal_of(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == RUN).next().unwrap_or_default()
}

/// Returns the range that contains only this key.
fn only(key: &[u8]) -> KeyRange {
    KeyRange::between(key.to_vec(), [key, b"\0"].concat())
}

/// Returns the pattern with exactly the keys of this range, if there is one.
fn text_of(range: &KeyRange) -> Option<Vec<u8>> {
    let start = range.start();
    if start.contains(&RUN) {
        return None;
    }
    if !start.is_empty() && range.end().and_then(|end| end.strip_prefix(start)) == Some(b"\0") {
        return Some(start.to_vec());
    }
    // No key is empty, so all keys are also all keys from one zero byte on.
    let prefix = if start == b"\0" && range.end().is_none() {
        b""
    } else {
        start
    };
    let is_prefix = KeyRange::prefix(prefix.to_vec()).end() == range.end();
    is_prefix.then(|| [prefix, &[RUN]].concat())
}

/// Returns whether a whole key matches a pattern.
pub(crate) fn matches(mut pattern: &[u8], key: &[u8]) -> bool {
    let mut rest = key;
    // Where to continue if the bytes after the last `*` do not match: one byte further in the key.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        match (pattern.split_first(), rest.split_first()) {
            (Some((&RUN, after)), _) => {
                retry = Some((after, rest));
                pattern = after;
            }
            (Some((expected, after)), Some((found, others))) if expected == found => {
                (pattern, rest) = (after, others);
            }
            (None, None) => return true,
            (Some(_) | None, _) => {
                let Some((after, [_, others @ ..])) = retry else {
                    return false;
                };
                retry = Some((after, others));
                (pattern, rest) = (after, others);
            }
        }
    }
}

/// Shows text unchanged and escapes all other bytes.
struct Shown<'a>(&'a [u8]);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match core::str::from_utf8(self.0) {
            Ok(text) if !text.contains(char::is_control) => f.write_str(text),
            Ok(_) | Err(_) => write!(f, "{}", self.0.escape_ascii()),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(self.as_bytes()))
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pattern({})", self.as_bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(source: &'static str) -> Pattern {
        Pattern::new(source).unwrap()
    }

    #[test]
    fn a_star_is_any_run_and_the_whole_key_must_match() {
        for (source, matching, others) in [
            ("*", &["", "a", "a:b"][..], &[][..]),
            ("a:*", &["a:", "a:b", "a:b:c"], &["a", "ba:b", "A:b"]),
            (
                "*:config",
                &["a:config", ":config", "a:b:config"],
                &["a:configs", "config"],
            ),
            ("a*b*c", &["abc", "axxbxxc", "abbcbc"], &["ab", "acb", "abcx"]),
            ("plain", &["plain"], &["plai", "plain2"]),
            ("**a", &["a", "xa"], &["ab"]),
        ] {
            for key in matching {
                assert!(pattern(source).matches(key.as_bytes()), "{source} {key}");
            }
            for key in others {
                assert!(!pattern(source).matches(key.as_bytes()), "{source} {key}");
            }
        }
    }

    /// D-SEC-6: no other character has a special meaning.
    #[test]
    fn everything_else_stands_for_itself() {
        for source in ["a.b:x", "a+", "[ab]", "(a|b)", "^a$", "\\d", "a?", "a{2}"] {
            assert!(pattern(source).matches(source.as_bytes()), "{source}");
        }
        assert!(!pattern("a.b:*").matches(b"aXb:1"));
        assert!(!pattern("a?").matches(b"ab"));
        assert!(!pattern("\\*").matches(b"*"), "a backslash is a backslash");
    }

    /// A pattern built to be slow takes no more steps than the product of both lengths.
    #[test]
    fn a_hostile_pattern_ends() {
        let source = "*a".repeat(KEY_BYTES_MAX / 2);
        assert!(
            !Pattern::new(source)
                .unwrap()
                .matches(&[b'a'; KEY_BYTES_MAX / 2 - 1])
        );
        assert!(!pattern("*a*a*a*a*a*a*a*b").matches(&[b'a'; KEY_BYTES_MAX]));
    }

    #[test]
    fn a_prefix_covers_a_range() {
        let users = KeyRange::prefix("user:");
        assert!(pattern("*").covers(&KeyRange::all()));
        assert!(pattern("user:*").covers(&users));
        assert!(pattern("us*").covers(&users));
        assert!(pattern("user:**").covers(&KeyRange::between("user:a", "user:b")));
        for (source, range) in [
            ("user:*", KeyRange::all()),
            ("user:*", KeyRange::from("user:a")),
            ("user:*", KeyRange::between("user:a", "user;b")),
            ("user:*", KeyRange::between("usea", "user:b")),
            ("user:*a", users.clone()),
            ("*user:*", users.clone()),
            ("user:", users),
        ] {
            assert!(!pattern(source).covers(&range), "{source} {range:?}");
        }
    }

    #[test]
    fn a_range_is_a_pattern_if_one_has_its_keys() {
        let of = |range: &KeyRange| Pattern::of_range(range).unwrap();
        for (range, text) in [
            (KeyRange::all(), "*"),
            (KeyRange::from("\0"), "*"),
            (KeyRange::prefix("a/"), "a/*"),
            (KeyRange::between("a", "b"), "a*"),
            (KeyRange::between("a", "a\0"), "a"),
        ] {
            assert_eq!(of(&range), pattern(text), "{range:?}");
            assert_eq!(of(&range).bounds(), None);
        }
        for (range, text) in [
            (KeyRange::between("a", "c"), "[a, c)"),
            (KeyRange::from("a"), "[a, ...)"),
            (KeyRange::prefix("a*b"), "[a*b, a*c)"),
            (KeyRange::between("a*", "a*\0"), "[a*, a*\\x00)"),
        ] {
            let found = of(&range);
            assert_eq!(found.to_string(), text);
            assert_eq!(found.range(), Some(range.clone()));
            assert_eq!(found.bounds(), Some((range.start(), range.end())));
            assert_ne!(found, pattern(text), "a pattern can have the same text");
        }
        assert_eq!(pattern("a*b").range(), None);
    }

    #[test]
    fn a_range_matches_from_its_start_to_before_its_end() {
        let keys = Pattern::of_range(&KeyRange::between("ab", "ad")).unwrap();
        for (key, is_inside) in [
            ("aa", false),
            ("ab", true),
            ("ac:x", true),
            ("ad", false),
            ("ad:", false),
        ] {
            assert_eq!(keys.matches(key.as_bytes()), is_inside, "{key}");
        }
        assert!(keys.covers(&KeyRange::prefix("ac")));
        assert!(!keys.covers(&KeyRange::from("ac")));
        assert!(
            Pattern::of_range(&KeyRange::from("b"))
                .unwrap()
                .matches(b"\xff\xff")
        );
    }

    #[test]
    fn a_range_needs_keys_and_short_bounds() {
        for (start, end) in [("b", "a"), ("b", "b"), ("", "\0"), ("", "")] {
            assert_eq!(
                Pattern::of_range(&KeyRange::between(start, end)),
                Err(InvalidRange::Empty)
            );
        }
        let long = vec![b'a'; KEY_BYTES_MAX + 1];
        let size_bytes = long.len();
        for range in [KeyRange::from(long.clone()), KeyRange::between("A", long)] {
            assert_eq!(
                Pattern::of_range(&range),
                Err(InvalidRange::TooLong { size_bytes })
            );
        }
        assert!(Pattern::of_range(&KeyRange::prefix(vec![b'a'; KEY_BYTES_MAX])).is_ok());
    }

    #[test]
    fn patterns_have_bounds() {
        assert_eq!(Pattern::new(""), Err(InvalidPattern { size_bytes: 0 }));
        assert!(Pattern::new(vec![b'*'; KEY_BYTES_MAX]).is_ok());
        assert_eq!(
            Pattern::new(vec![b'a'; 1025]),
            Err(InvalidPattern { size_bytes: 1025 })
        );
    }
}
