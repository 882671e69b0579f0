//! Secondary indexes: definitions that lead from values inside records to their keys.
//!
//! A definition is replicated state. Its extractor is a path or an expression, never code (D-RAFT-2). Entries
//! are derived: for each record that the index covers, each value that the extractor finds leads to the key
//! of the record. The one function that changes records also updates the entries (D-DATA-1). They are
//! therefore correct however a key changes, expiry included.
//!
//! - Null, missing values and objects are not indexed. A list gives one entry for each of its items. An
//!   extractor that fails finds nothing, and never makes a write fail.
//! - Values are ordered: bools, numbers by their exact value, strings, bytes. Only the first
//!   [`INDEX_VALUE_BYTES_MAX`](crate::limits::INDEX_VALUE_BYTES_MAX) bytes of a string or byte string are
//!   indexed, and only the first
//!   [`INDEX_ENTRIES_PER_RECORD_MAX`](crate::limits::INDEX_ENTRIES_PER_RECORD_MAX) values of a record in that
//!   order.
//! - A new index covers all records written from then on and, on request, the existing ones. Apply adds those
//!   in small steps, alike on every replica.

mod codec;
mod extract;

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::expr::{Expression, Variable};
use crate::ids::Revision;
use crate::key::{Key, KeyRange};
use crate::limits::{INDEX_NAME_BYTES_MAX, INDEX_PATH_STEPS_MAX, KEY_BYTES_MAX};
use crate::tree::Tree;

pub(crate) use extract::{
    Strays, VALUES_END, VALUES_START, encode_literal, is_cut, is_value, kind_bounds, scope, value_len,
};

/// The name of an index: 1 to [`INDEX_NAME_BYTES_MAX`] bytes of UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexName(String);

/// The definition of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDefinition {
    name: IndexName,
    prefix: Bytes,
    extractor: Extractor,
    unique: bool,
}

/// How an index finds the values of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extractor {
    /// A path into a document, such as `$.tags[*]`. An empty path means the document itself.
    Path(Vec<PathStep>),
    /// The result of an expression.
    Expression(Expression),
    /// A path into the value as JSON: see [`Variable::Json`].
    JsonPath(Vec<PathStep>),
}

/// A step of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// A field: `.name`.
    Field(String),
    /// Every item of a list: `[*]`.
    Each,
}

/// Why a definition is not valid. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidIndex {
    /// The name is empty or too long.
    #[error("index name must have 1 to {INDEX_NAME_BYTES_MAX} bytes")]
    Name,
    /// The prefix is longer than a key.
    #[error("prefix is longer than the longest valid key")]
    Prefix,
    /// The path has too many steps.
    #[error("path has more than {INDEX_PATH_STEPS_MAX} steps")]
    Path,
    /// The extractor reads a value that changes without a write.
    #[error("an index cannot use ttl or ttl_ms, because they change without a write")]
    ReadsTime,
}

/// The progress of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexProgress {
    /// The index covers only records written after this revision, as requested.
    WritesSince(Revision),
    /// The index is being filled and cannot be used for lookups yet.
    Filling {
        /// The number of keys visited so far.
        keys: u64,
    },
    /// The index covers all records.
    Ready,
    /// The index is unique and two records have the same value, or its entries do not fit into the store:
    /// see [`IndexStatus::lacks_room`]. It covers no records and rejects no writes.
    Failed {
        /// The record at which the fill ended: the second one with the value, or the first one without room.
        duplicate: Key,
    },
}

/// An index with its current status.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexStatus {
    /// The definition.
    pub definition: Arc<IndexDefinition>,
    /// The progress.
    pub progress: IndexProgress,
    /// The number of entries.
    pub entries: usize,
    /// Whether the index has failed because the store reached its limit.
    pub lacks_room: bool,
}

impl IndexName {
    /// Creates an index name.
    ///
    /// # Errors
    ///
    /// If `name` is empty or longer than [`INDEX_NAME_BYTES_MAX`].
    pub fn new(name: impl Into<String>) -> Result<Self, InvalidIndex> {
        let name = name.into();
        if (1..=INDEX_NAME_BYTES_MAX).contains(&name.len()) {
            Ok(Self(name))
        } else {
            Err(InvalidIndex::Name)
        }
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for IndexName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl IndexDefinition {
    /// Creates a definition for the keys that start with `prefix`, which may be empty.
    ///
    /// # Errors
    ///
    /// If the prefix or path is too long, or the extractor reads a value that changes without a write.
    pub fn new(
        name: IndexName,
        prefix: impl Into<Bytes>,
        extractor: Extractor,
        unique: bool,
    ) -> Result<Self, InvalidIndex> {
        let prefix = prefix.into();
        if prefix.len() > KEY_BYTES_MAX {
            return Err(InvalidIndex::Prefix);
        }
        extractor.check()?;
        Ok(Self {
            name,
            prefix,
            extractor,
            unique,
        })
    }

    /// Returns the definition of an index that also reads text values as JSON. An expression then reads
    /// [`Variable::Json`] in place of `value`.
    #[must_use]
    pub fn reading_json(self) -> Self {
        let extractor = match self.extractor {
            Extractor::Path(steps) | Extractor::JsonPath(steps) => Extractor::JsonPath(steps),
            Extractor::Expression(expression) => Extractor::Expression(expression.reading_json()),
        };
        Self { extractor, ..self }
    }

    /// Returns whether the index reads text values as JSON.
    #[must_use]
    pub fn reads_json(&self) -> bool {
        match &self.extractor {
            Extractor::Path(_) => false,
            Extractor::JsonPath(_) => true,
            Extractor::Expression(expression) => expression.reads(Variable::Json),
        }
    }

    /// Returns the name.
    #[must_use]
    pub const fn name(&self) -> &IndexName {
        &self.name
    }

    /// Returns the prefix of the indexed keys; empty for all keys.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns how the values of a record are found.
    #[must_use]
    pub const fn extractor(&self) -> &Extractor {
        &self.extractor
    }

    /// Returns whether the index is unique: no two records may then share a value.
    #[must_use]
    pub const fn is_unique(&self) -> bool {
        self.unique
    }
}

impl Extractor {
    /// Checks that the extractor depends only on the record, and that its path is not too long.
    ///
    /// # Errors
    ///
    /// If either does not hold.
    pub fn check(&self) -> Result<(), InvalidIndex> {
        match self {
            Self::Path(steps) | Self::JsonPath(steps) if steps.len() > INDEX_PATH_STEPS_MAX => {
                Err(InvalidIndex::Path)
            }
            Self::Expression(expression)
                if expression.reads(Variable::Ttl) || expression.reads(Variable::TtlMs) =>
            {
                Err(InvalidIndex::ReadsTime)
            }
            Self::Path(_) | Self::JsonPath(_) | Self::Expression(_) => Ok(()),
        }
    }
}

impl fmt::Display for Extractor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expression(expression) => expression.fmt(f),
            Self::Path(steps) | Self::JsonPath(steps) => {
                f.write_str("$")?;
                steps.iter().try_for_each(|step| match step {
                    PathStep::Field(name) if is_plain(name) => write!(f, ".{name}"),
                    PathStep::Field(name) => write!(f, "[\"{name}\"]"),
                    PathStep::Each => f.write_str("[*]"),
                })
            }
        }
    }
}

/// Returns whether a field name can follow a dot without quotes.
fn is_plain(name: &str) -> bool {
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_' || letter == '-';
    !name.is_empty() && name.chars().all(is_letter)
}

/// An index of the store.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub(crate) definition: Arc<IndexDefinition>,
    /// Records written after this revision are covered.
    pub(crate) since: Revision,
    pub(crate) fill: Fill,
    /// Derived: value, then key; see [`extract`].
    pub(crate) entries: Tree,
}

/// How many of the existing records are indexed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fill {
    NotAsked,
    /// All keys up to this one, included; `None` if filling has not started.
    Upto {
        key: Option<Key>,
        visited: u64,
    },
    Complete,
    Failed {
        duplicate: Key,
    },
    /// The entries of this key did not fit into the store.
    NoRoom {
        at: Key,
    },
}

impl Index {
    pub(crate) fn new(definition: Arc<IndexDefinition>, since: Revision, fills: bool) -> Self {
        let fill = if fills {
            Fill::Upto {
                key: None,
                visited: 0,
            }
        } else {
            Fill::NotAsked
        };
        Self {
            definition,
            since,
            fill,
            entries: Tree::new(),
        }
    }

    /// Returns whether the index has entries for a key whose record was written at `written`. The entries
    /// depend on nothing else, so a restore can derive them.
    pub(crate) fn covers(&self, key: &[u8], written: Revision) -> bool {
        key.starts_with(self.definition.prefix())
            && match &self.fill {
                Fill::Failed { .. } | Fill::NoRoom { .. } => false,
                Fill::Complete => true,
                Fill::NotAsked => written > self.since,
                Fill::Upto { key: upto, .. } => {
                    written > self.since || upto.as_ref().is_some_and(|upto| key <= upto.as_bytes())
                }
            }
    }

    pub(crate) fn is_filling(&self) -> bool {
        matches!(self.fill, Fill::Upto { .. })
    }

    /// Returns the range of the indexed keys.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(self.definition.prefix.clone())
    }

    /// Returns whether a record other than that of `key` has `value`. Ignores records for which
    /// `is_rewritten` returns true.
    pub(crate) fn is_taken(&self, value: &[u8], key: &[u8], is_rewritten: impl Fn(&[u8]) -> bool) -> bool {
        // No encoded value is a prefix of another, so these entries have exactly this value.
        self.entries.prefix(value).any(|(entry, _)| {
            let holder = entry.get(value.len()..).unwrap_or_default();
            holder != key && !is_rewritten(holder)
        })
    }

    pub(crate) fn status(&self) -> IndexStatus {
        IndexStatus {
            definition: Arc::clone(&self.definition),
            progress: match &self.fill {
                Fill::NotAsked => IndexProgress::WritesSince(self.since),
                Fill::Upto { visited, .. } => IndexProgress::Filling { keys: *visited },
                Fill::Complete => IndexProgress::Ready,
                Fill::Failed { duplicate } | Fill::NoRoom { at: duplicate } => IndexProgress::Failed {
                    duplicate: duplicate.clone(),
                },
            },
            entries: self.entries.len(),
            lacks_room: matches!(self.fill, Fill::NoRoom { .. }),
        }
    }
}
