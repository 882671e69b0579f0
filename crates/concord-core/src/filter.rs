//! Filters: data that selects the records of a query.
//!
//! All parts of a filter must hold. Tests of keys and records have a frozen meaning, because the log contains
//! deletes by filter. [`crate::select`] finds the matching records without visiting all records.

mod codec;

use alloc::vec::Vec;

use bytes::Bytes;

use crate::expr::{Arithmetic, BYTES_A_STEP, Expression, Scope};
use crate::glob::Glob;
use crate::ids::Timestamp;
use crate::key::KeyRange;
use crate::limits::{FILTER_TESTS_MAX, KEY_BYTES_MAX};
use crate::pattern::Pattern;
use crate::record::RecordRef;
use crate::version::MachineVersion;

/// Selects the records whose keys lie in a range and that pass all tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    range: KeyRange,
    tests: Vec<KeyTest>,
    predicate: Option<Expression>,
}

/// A test of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyTest {
    /// The key ends with these bytes.
    Suffix(Bytes),
    /// The key contains these bytes.
    Contains(Bytes),
    /// The whole key matches this glob.
    Glob(Glob),
    /// A part of the key matches this pattern.
    Pattern(Pattern),
}

/// Why a filter is not valid. Nothing was read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidFilter {
    /// The filter has more than [`FILTER_TESTS_MAX`] tests.
    #[error("filter has more than {FILTER_TESTS_MAX} key conditions")]
    TooManyTests,
    /// A test contains more bytes than a key can have.
    #[error("filter requires keys longer than the limit of {KEY_BYTES_MAX} bytes")]
    TooLong,
}

/// The cost of visiting a record, before any test.
const STEPS_A_RECORD: u64 = 16;

impl Filter {
    /// Creates a filter.
    ///
    /// # Errors
    ///
    /// If there are too many tests, or a test contains more bytes than a key can have.
    pub fn new(
        range: KeyRange,
        tests: Vec<KeyTest>,
        predicate: Option<Expression>,
    ) -> Result<Self, InvalidFilter> {
        if tests.len() > FILTER_TESTS_MAX {
            return Err(InvalidFilter::TooManyTests);
        }
        let is_too_long = tests.iter().any(|test| match test {
            KeyTest::Suffix(text) | KeyTest::Contains(text) => text.len() > KEY_BYTES_MAX,
            KeyTest::Glob(_) | KeyTest::Pattern(_) => false,
        });
        // A bound may be one byte longer than the longest key, to include that key.
        let bounds = [Some(range.start()), range.end()];
        if is_too_long
            || bounds
                .into_iter()
                .flatten()
                .any(|bound| bound.len() > KEY_BYTES_MAX + 1)
        {
            return Err(InvalidFilter::TooLong);
        }
        Ok(Self {
            range,
            tests,
            predicate,
        })
    }

    /// Returns the range of keys.
    #[must_use]
    pub const fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns the tests of keys.
    #[must_use]
    pub fn tests(&self) -> &[KeyTest] {
        &self.tests
    }

    /// Returns the predicate on records.
    #[must_use]
    pub const fn predicate(&self) -> Option<&Expression> {
        self.predicate.as_ref()
    }

    /// Returns whether a record matches. Adds the steps taken to `work`.
    #[must_use]
    pub fn holds(
        &self,
        record: &RecordRef<'_>,
        now: Timestamp,
        arithmetic: Arithmetic,
        work: &mut u64,
    ) -> bool {
        self.holds_in(
            record,
            || Scope::of(record, now).with_arithmetic(arithmetic),
            work,
        )
    }

    /// Returns whether a key lies in the range and passes the tests. Adds the steps taken to `work`.
    #[must_use]
    #[inline]
    pub fn holds_for_key(&self, key: &[u8], work: &mut u64) -> bool {
        self.range.contains(key) && self.tests.iter().all(|test| test.holds(key, work))
    }

    /// I24: like [`Filter::holds`], with the meaning that expressions have in a machine version.
    pub(crate) fn holds_as_of(
        &self,
        machine: MachineVersion,
        record: &RecordRef<'_>,
        now: Timestamp,
        work: &mut u64,
    ) -> bool {
        self.holds_in(record, || Scope::of(record, now).in_version(machine), work)
    }

    fn holds_in<'a>(
        &self,
        record: &RecordRef<'a>,
        scope: impl FnOnce() -> Scope<'a>,
        work: &mut u64,
    ) -> bool {
        *work = work.saturating_add(STEPS_A_RECORD);
        self.holds_for_key(record.key(), work)
            && self.predicate.as_ref().is_none_or(|predicate| {
                if record.stored().is_packed() {
                    charge(record.value_len(), work);
                }
                predicate.holds_within(&scope(), work)
            })
    }
}

impl KeyTest {
    fn holds(&self, key: &[u8], work: &mut u64) -> bool {
        match self {
            Self::Suffix(suffix) => key.ends_with(suffix),
            Self::Contains(part) => contains(key, part, work),
            Self::Glob(glob) => {
                let product = glob.source().len().saturating_mul(key.len());
                charge(product, work);
                glob.matches(key)
            }
            Self::Pattern(pattern) => pattern.matches(key, work),
        }
    }
}

fn contains(key: &[u8], part: &[u8], work: &mut u64) -> bool {
    if let (Ok(key), Ok(part)) = (core::str::from_utf8(key), core::str::from_utf8(part)) {
        charge(key.len(), work);
        return key.contains(part);
    }
    charge(key.len().saturating_mul(part.len()), work);
    part.is_empty() || key.windows(part.len()).any(|window| window == part)
}

fn charge(bytes: usize, work: &mut u64) {
    *work = work.saturating_add(u64::try_from(bytes / BYTES_A_STEP).unwrap_or(u64::MAX));
}
