//! Parses regular expressions into the programs of [`concord_core::pattern`].
//!
//! The syntax is that of common linear-time engines:
//!
//! - characters, `.`, and classes: `[a-z]`, `[^:]`, `\d`, `\w`, `\s` and their opposites
//! - `^ $ \b \B`, groups and `|`
//! - repetitions: `* + ? {n} {n,} {n,m}`
//! - `(?i)` for the whole pattern or a group
//!
//! A pattern can match anywhere in a key. `\d`, `\w`, `\s`, `\b` and `(?i)` refer to ASCII. `.` matches any
//! character except a line feed.
//!
//! There are no backreferences, no lookaround and no Unicode classes. Unicode classes depend on tables that
//! change, and replicas of different versions must get the same result.

mod compile;
mod parser;

#[cfg(test)]
mod tests;

use concord_core::limits::PATTERN_INSTRUCTIONS_MAX;
use concord_core::pattern::{Assertion, CHARACTER_MAX, Pattern};

/// The maximum length of a pattern's text in bytes.
pub(crate) const PATTERN_TEXT_BYTES_MAX: usize = 4 << 10;

/// The maximum nesting of groups.
const NESTING_MAX: usize = 64;

/// The error for text that is not a valid pattern. Nothing was read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at byte {offset}")]
pub struct InvalidPattern {
    what: &'static str,
    offset: usize,
}

impl InvalidPattern {
    /// Returns the byte offset of the error in the text.
    #[must_use]
    pub const fn offset(&self) -> usize {
        self.offset
    }
}

/// Parses a pattern.
///
/// # Errors
///
/// If the text is not a valid pattern, with the position of the error, or if its program is too long.
pub fn parse(text: &str) -> Result<Pattern, InvalidPattern> {
    compile::compile(&tree(text)?).ok_or(InvalidPattern {
        what: "pattern takes too many instructions",
        offset: 0,
    })
}

/// Returns the prefix that every match of the pattern starts with.
#[must_use]
pub(crate) fn literal_prefix(text: &str) -> Vec<u8> {
    let Ok(Node::Sequence(parts)) = tree(text) else {
        return Vec::new();
    };
    let [Node::Assert(Assertion::Start), rest @ ..] = parts.as_slice() else {
        return Vec::new();
    };
    let mut prefix = String::new();
    for part in rest {
        match part {
            Node::Class(ranges) => match ranges.as_slice() {
                [(first, last)] if first == last => match char::from_u32(*first) {
                    Some(letter) => prefix.push(letter),
                    None => break,
                },
                _several => break,
            },
            Node::Assert(_) | Node::Sequence(_) | Node::Either(_) | Node::Repeat { .. } => break,
        }
    }
    prefix.into_bytes()
}

fn tree(text: &str) -> Result<Node, InvalidPattern> {
    if text.len() > PATTERN_TEXT_BYTES_MAX {
        return Err(InvalidPattern {
            what: "pattern is longer than 4096 bytes",
            offset: PATTERN_TEXT_BYTES_MAX,
        });
    }
    parser::parse(text)
}

/// A node of the syntax tree.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Node {
    /// One character from these sorted ranges.
    Class(Vec<(u32, u32)>),
    Assert(Assertion),
    Sequence(Vec<Self>),
    Either(Vec<Self>),
    Repeat {
        of: Box<Self>,
        least: u32,
        most: Option<u32>,
    },
}
