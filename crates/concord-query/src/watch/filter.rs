//! The filter of a watch: keys, kinds of change, and a condition on the record.

use core::fmt;
use std::sync::Arc;

use bytes::Bytes;
use concord_core::expr::{Expression, Scope, TextTime, TimeCheck, Variable};
use concord_core::ids::Timestamp;
use concord_core::key::{Key, KeyRange};
use concord_core::view::{Change, ChangeKind};

use concord_core::glob::Glob;
use concord_core::pattern::Pattern;

use crate::limits::ROUTE_STEPS_MAX;
use crate::pattern::{self, InvalidPattern};

/// The keys of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// One key.
    Key(Key),
    /// Two keys. A registration watches its key in the list and its drain mark over one connection.
    Pair([Key; 2]),
    /// All keys that start with this prefix. An empty prefix selects every key.
    Prefix(Bytes),
    /// All keys in a range.
    Range(KeyRange),
    /// All keys that match a glob.
    Glob(Glob),
    /// All keys that match a regular expression.
    Pattern(Arc<KeyPattern>),
}

/// A regular expression with its compiled program.
#[derive(Clone, Debug)]
pub struct KeyPattern {
    text: String,
    program: Pattern,
    prefix: Bytes,
}

impl KeyPattern {
    /// Parses a pattern, as [`pattern::parse`].
    ///
    /// # Errors
    ///
    /// If the text is not a valid pattern.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidPattern> {
        let text = text.into();
        Ok(Self {
            program: pattern::parse(&text)?,
            prefix: pattern::literal_prefix(&text).into(),
            text,
        })
    }

    /// Returns the text of the pattern.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the prefix that all matching keys share.
    #[must_use]
    pub const fn literal_prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// Returns whether the pattern matches a key. If that takes too many steps, returns `true`: it may match.
    fn may_match(&self, key: &[u8]) -> bool {
        let work = self.program.program().len().saturating_mul(key.len());
        work > ROUTE_STEPS_MAX || self.program.matches(key, &mut 0)
    }
}

/// Equal texts have equal programs.
impl PartialEq for KeyPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for KeyPattern {}

impl Selector {
    /// Returns the selector of every key.
    #[must_use]
    pub const fn all() -> Self {
        Self::Prefix(Bytes::new())
    }

    /// Returns whether `key` is selected. Adds the steps of a pattern to `work`.
    #[must_use]
    pub fn matches(&self, key: &[u8], work: &mut u64) -> bool {
        match self {
            Self::Key(wanted) => wanted.as_bytes() == key,
            Self::Pair(wanted) => wanted.iter().any(|wanted| wanted.as_bytes() == key),
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::Range(range) => range.contains(key),
            Self::Glob(glob) => glob.matches(key),
            Self::Pattern(pattern) => pattern.program.matches(key, work),
        }
    }

    /// Returns whether `key` may be selected, at little cost. Only a pattern can leave the exact answer to
    /// the reader of the change.
    fn may_match(&self, key: &[u8]) -> bool {
        match self {
            Self::Pattern(pattern) => pattern.may_match(key),
            Self::Key(_) | Self::Pair(_) | Self::Prefix(_) | Self::Range(_) | Self::Glob(_) => {
                self.matches(key, &mut 0)
            }
        }
    }
}

/// Writes readable text as it is and escapes other bytes.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = String::from_utf8_lossy;
        match self {
            Self::Key(key) => write!(f, "key {key}"),
            Self::Pair([one, other]) => write!(f, "keys {one} and {other}"),
            Self::Prefix(prefix) if prefix.is_empty() => f.write_str("all keys"),
            Self::Prefix(prefix) => write!(f, "prefix {}", shown(prefix)),
            Self::Range(range) => match range.end() {
                Some(end) => write!(f, "range {} to {}", shown(range.start()), shown(end)),
                None => write!(f, "range from {}", shown(range.start())),
            },
            Self::Glob(glob) => write!(f, "glob {glob}"),
            Self::Pattern(pattern) => write!(f, "pattern {}", pattern.text),
        }
    }
}

/// A set of kinds of change. It has no `Default`, so that code must say whether it means none or all.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Kinds(u8);

impl Kinds {
    /// All kinds of change.
    pub const ALL: Self = Self::of(&[ChangeKind::Put, ChangeKind::Delete, ChangeKind::Expire]);

    /// Returns the set of these kinds.
    #[must_use]
    pub const fn of(kinds: &[ChangeKind]) -> Self {
        let mut bits = 0;
        let mut rest = kinds;
        while let [first, others @ ..] = rest {
            bits |= Self::bit(*first);
            rest = others;
        }
        Self(bits)
    }

    /// Returns whether the set contains `kind`.
    #[must_use]
    pub(crate) const fn contains(self, kind: ChangeKind) -> bool {
        self.0 & Self::bit(kind) != 0
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) const fn bits(self) -> u8 {
        self.0
    }

    pub(super) fn from_bits(bits: u8) -> Option<Self> {
        (bits & !Self::ALL.0 == 0).then_some(Self(bits))
    }

    const fn bit(kind: ChangeKind) -> u8 {
        match kind {
            ChangeKind::Put => 1,
            ChangeKind::Delete => 2,
            ChangeKind::Expire => 4,
        }
    }
}

impl fmt::Debug for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [ChangeKind::Put, ChangeKind::Delete, ChangeKind::Expire];
        f.debug_set()
            .entries(all.into_iter().filter(|kind| self.contains(*kind)))
            .finish()
    }
}

/// Selects the changes that a watcher receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The keys.
    pub selector: Selector,
    /// The kinds of change.
    pub kinds: Kinds,
    /// A condition on the written record, or on the previous record if the key was deleted or expired. An
    /// expression that fails counts as false. It can be [marked](TimeCheck::marked) with the times that it has.
    pub predicate: Option<Expression>,
}

/// The error for a predicate that reads the remaining TTL of a key. Its result would depend on the time at
/// which the change is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the predicate of a watch cannot read ttl or ttl_ms, which change without a write")]
pub struct ReadsTime;

impl Filter {
    /// Selects every change of these keys.
    #[must_use]
    pub const fn new(selector: Selector) -> Self {
        Self {
            selector,
            kinds: Kinds::ALL,
            predicate: None,
        }
    }

    /// Checks that the result for a change does not depend on the time at which it is read.
    ///
    /// # Errors
    ///
    /// If the predicate reads the remaining TTL of a key.
    pub fn check(&self) -> Result<(), ReadsTime> {
        let reads = |variable| {
            self.predicate
                .as_ref()
                .is_some_and(|predicate| predicate.reads(variable))
        };
        if reads(Variable::Ttl) || reads(Variable::TtlMs) {
            return Err(ReadsTime);
        }
        Ok(())
    }

    /// Returns whether the filter may select a change, by its key and kind only. A change always has a key
    /// (D-EVT-1).
    #[must_use]
    pub(crate) fn may_admit(&self, key: &[u8], kind: ChangeKind) -> bool {
        self.kinds.contains(kind) && self.selector.may_match(key)
    }

    /// Returns the check of the times in the predicate, if it has any.
    #[doc(hidden)]
    #[must_use]
    pub fn time_check(&self) -> Option<TimeCheck> {
        TimeCheck::of_marked(self.predicate.as_ref()?)
    }

    /// Returns whether the filter selects a change, or the time in text on which that depends. Adds the number of steps to `work`.
    pub(crate) fn admits(
        &self,
        change: &Change<'_>,
        times: Option<&TimeCheck>,
        work: &mut u64,
    ) -> Result<bool, TextTime> {
        if !self.kinds.contains(change.kind()) || !self.selector.matches(change.key(), work) {
            return Ok(false);
        }
        let Some(predicate) = &self.predicate else {
            return Ok(true);
        };
        let record = if change.kind().is_removal() {
            change.previous()
        } else {
            change.record()
        };
        let Some(record) = record else { return Ok(false) };
        let scope = Scope::of(&record, Timestamp::new(0)).with_arithmetic(change.arithmetic());
        match times.and_then(|times| times.text_time(&scope, work)) {
            Some(found) => Err(found),
            None => Ok(predicate.holds_within(&scope, work)),
        }
    }
}
