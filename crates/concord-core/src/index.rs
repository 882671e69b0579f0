//! Secondary indexes: definitions that lead from values inside records to their keys.
//!
//! A definition is replicated state. Its extractor is a path or an expression, never code (D-RAFT-2). Entries
//! are derived: for each record that the index covers, each value that the extractor finds leads to the key
//! of the record. The one function that changes records also updates the entries (D-DATA-1). They are
//! therefore correct however a key changes, expiry included.
//!
//! - Null, missing values and objects are not indexed. A list gives one entry for each of its items. An
//!   extractor that fails finds nothing.
//! - Values are ordered: bools, numbers by their exact value, strings, bytes. Only the first
//!   [`INDEX_VALUE_BYTES_MAX`](crate::limits::INDEX_VALUE_BYTES_MAX) bytes of a string or byte string are
//!   in an entry, and count for uniqueness. Lookups and queries read the rest from the record.
//! - An index can have several fields, each also in lower case: see [`IndexDefinition::of_fields`].
//! - An index covers the keys with a prefix, or the rows of a table of all tenants: see [`IndexDefinition::of_tenants`].
//! - An index rejects a record with more than
//!   [`INDEX_ENTRIES_PER_RECORD_MAX`](crate::limits::INDEX_ENTRIES_PER_RECORD_MAX) values, or whose values take too
//!   many steps to find. An index that was built before machine version 6 stores the smallest values, or none.
//! - A new index covers all records written from then on and, on request, the existing ones. Apply adds those
//!   in small steps, alike on every replica.

mod codec;
mod extract;
mod lower;
mod shares;
mod sorter;
mod status;
mod times;
mod tuple;
mod unique;
mod whole;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::expr::{Arithmetic, Expression, Variable};
use crate::ids::Revision;
use crate::key::{Key, KeyRange};
use crate::limits::{INDEX_FIELDS_MAX, INDEX_NAME_BYTES_MAX, INDEX_PATH_STEPS_MAX, KEY_BYTES_MAX};
use crate::tenant_rows::TenantRows;
use crate::tree::Tree;
use crate::version::MachineVersion;

#[doc(hidden)]
pub use extract::is_cut;
pub(crate) use extract::{
    NULL, STRING, Strays, VALUES_END, VALUES_START, encode_field, encode_literal, is_value, is_valued,
    kind_bounds, scope, value_len,
};
#[doc(hidden)]
pub use sorter::Sorter;
pub(crate) use status::too_large;
pub use status::{IndexProgress, IndexStatus};
pub(crate) use tuple::Entries;
pub use tuple::{IndexField, fields_of, literal_of_bytes, tuple};
pub use unique::UniqueAmong;
pub use whole::group_start;
pub(crate) use whole::{Wanted, group_of, may_be_cut};

/// The name of an index: 1 to [`INDEX_NAME_BYTES_MAX`] bytes of UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexName(String);

/// The definition of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDefinition {
    name: IndexName,
    /// Empty if there are `tenant_rows`.
    prefix: Bytes,
    tenant_rows: Option<TenantRows>,
    /// The only extractor, or that of the first field.
    extractor: Extractor,
    /// Empty if the index has the values of a single extractor as they are.
    fields: Vec<IndexField>,
    unique: bool,
    /// Only if the index is unique and has `tenant_rows`.
    is_unique_per_tenant: bool,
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
    /// The index has no field, or too many.
    #[error("an index must have 1 to {INDEX_FIELDS_MAX} fields")]
    Fields,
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
            tenant_rows: None,
            extractor,
            fields: Vec::new(),
            unique,
            is_unique_per_tenant: false,
        })
    }

    /// Creates a definition of several fields, or in lower case. Such an index needs machine version 6. A single
    /// field that is not in lower case gives the same definition as [`IndexDefinition::new`].
    ///
    /// # Errors
    ///
    /// Those of [`IndexDefinition::new`], and unless there are 1 to [`INDEX_FIELDS_MAX`] fields.
    pub fn of_fields(
        name: IndexName,
        prefix: impl Into<Bytes>,
        mut fields: Vec<IndexField>,
        unique: bool,
    ) -> Result<Self, InvalidIndex> {
        let first = fields.first().filter(|_| fields.len() <= INDEX_FIELDS_MAX);
        let first = first.ok_or(InvalidIndex::Fields)?.clone();
        fields.iter().try_for_each(|field| field.extractor.check())?;
        if fields.len() == 1 && !first.is_lower {
            fields.clear();
        }
        Ok(Self {
            fields,
            ..Self::new(name, prefix, first.extractor, unique)?
        })
    }

    /// Returns the definition of an index that also reads text values as JSON. An expression then reads
    /// [`Variable::Json`] in place of `value`.
    #[must_use]
    pub fn reading_json(self) -> Self {
        let fields = self.fields.into_iter().map(|field| IndexField {
            extractor: field.extractor.reading_json(),
            ..field
        });
        Self {
            extractor: self.extractor.reading_json(),
            fields: fields.collect(),
            ..self
        }
    }

    /// Returns the definition of an index that covers these rows in place of a prefix. It needs machine version 12. `among`
    /// matters only if the index is unique.
    #[must_use]
    pub fn of_tenants(self, rows: TenantRows, among: UniqueAmong) -> Self {
        Self {
            prefix: Bytes::new(),
            tenant_rows: Some(rows),
            is_unique_per_tenant: self.unique && among == UniqueAmong::OneTenant,
            ..self
        }
    }

    /// Returns the definition for a reader that knows only prefixes. An index of all tenants gets one such as `*:route:`, so
    /// that the reader does not take it for an index of all keys.
    #[doc(hidden)]
    #[must_use]
    pub fn with_pattern_as_prefix(&self) -> Self {
        let Some(rows) = &self.tenant_rows else {
            return self.clone();
        };
        Self {
            prefix: rows.pattern().into(),
            tenant_rows: None,
            is_unique_per_tenant: false,
            ..self.clone()
        }
    }

    /// Returns whether the index reads text values as JSON.
    #[must_use]
    pub fn reads_json(&self) -> bool {
        self.extractors().any(Extractor::reads_json)
    }

    /// Returns the name.
    #[must_use]
    pub const fn name(&self) -> &IndexName {
        &self.name
    }

    /// Returns the prefix of the indexed keys; empty for all keys, and for an index of all tenants.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns the rows of an index of all tenants.
    #[must_use]
    pub const fn tenant_rows(&self) -> Option<&TenantRows> {
        self.tenant_rows.as_ref()
    }

    /// Returns whether the index is meant for this key.
    #[must_use]
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.tenant_rows {
            Some(rows) => rows.contains(key),
            None => key.starts_with(&self.prefix),
        }
    }

    /// Returns whether the index is meant for all of these rows.
    #[must_use]
    pub fn contains_all(&self, rows: &TenantRows) -> bool {
        match &self.tenant_rows {
            Some(own) => rows.prefix().starts_with(own.prefix()),
            None => self.prefix.is_empty(),
        }
    }

    /// Returns how the values of a record are found: with several fields, those of the first one.
    #[must_use]
    pub const fn extractor(&self) -> &Extractor {
        &self.extractor
    }

    /// Returns the extractors of all fields, in order.
    pub fn extractors(&self) -> impl Iterator<Item = &Extractor> {
        let others = self.fields.iter().skip(1).map(|field| &field.extractor);
        core::iter::once(&self.extractor).chain(others)
    }

    /// Returns all fields as they are written: `$.mail`, or `($.org, lower($.mail))`.
    #[must_use]
    pub fn extractor_text(&self) -> String {
        let fields: Vec<String> = self.fields.iter().map(IndexField::to_string).collect();
        match fields.as_slice() {
            [] => self.extractor.to_string(),
            [only] => only.clone(),
            several => format!("({})", several.join(", ")),
        }
    }

    pub(crate) fn fields(&self) -> &[IndexField] {
        &self.fields
    }

    /// Returns whether the field with this number, from 0, is in lower case.
    fn is_lower(&self, number: usize) -> bool {
        self.fields.get(number).is_some_and(|field| field.is_lower)
    }

    /// Returns whether the entries can depend on the rule of [`Arithmetic`].
    pub(crate) fn has_arithmetic(&self) -> bool {
        self.extractors().any(|extractor| match extractor {
            Extractor::Expression(expression) => expression.root().has_arithmetic(),
            Extractor::Path(_) | Extractor::JsonPath(_) => false,
        })
    }

    /// Returns whether the values of the index are tuples.
    pub(crate) fn has_fields(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Returns whether the index is unique: no two records may then share a value.
    #[must_use]
    pub const fn is_unique(&self) -> bool {
        self.unique
    }

    /// Returns whether the index is unique only within each tenant: records of different tenants may share a value.
    #[must_use]
    pub const fn is_unique_per_tenant(&self) -> bool {
        self.is_unique_per_tenant
    }
}

impl Extractor {
    fn reading_json(self) -> Self {
        match self {
            Self::Path(steps) | Self::JsonPath(steps) => Self::JsonPath(steps),
            Self::Expression(expression) => Self::Expression(expression.reading_json()),
        }
    }

    fn reads_json(&self) -> bool {
        match self {
            Self::Path(_) => false,
            Self::JsonPath(_) => true,
            Self::Expression(expression) => expression.reads(Variable::Json),
        }
    }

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
    /// Whether the index was built by machine version 6 or later: it skips a byte order mark, and omits no value. Entries
    /// are derived from each snapshot again, so an older index keeps its rules until it is rebuilt.
    pub(crate) is_exact: bool,
    /// Whether the index calculates, and was built before machine version 11. It keeps that rule until it is rebuilt.
    pub(crate) has_old_arithmetic: bool,
    /// Derived: the number of records with a value and without an entry for [`Strays`].
    pub(crate) valued: usize,
    /// Derived: value, then key; see [`extract`].
    pub(crate) entries: Tree,
    /// Derived: the length and the number of the entries of each namespace; see [`shares`].
    pub(crate) shares: Tree,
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
        /// The other record with the value. Only an exact index keeps it.
        holder: Option<Key>,
    },
    /// An exact index cannot cover the record of this key.
    TooLarge {
        at: Key,
    },
    /// The entries of this key did not fit into the store.
    NoRoom {
        at: Key,
    },
}

impl Index {
    pub(crate) fn new(
        definition: Arc<IndexDefinition>,
        since: Revision,
        fills: bool,
        machine: MachineVersion,
    ) -> Self {
        let fill = if fills {
            Fill::Upto {
                key: None,
                visited: 0,
            }
        } else {
            Fill::NotAsked
        };
        Self {
            has_old_arithmetic: machine < MachineVersion::ELEVENTH && definition.has_arithmetic(),
            definition,
            since,
            fill,
            is_exact: machine >= MachineVersion::SIXTH,
            valued: 0,
            entries: Tree::new(),
            shares: Tree::new(),
        }
    }

    /// Returns whether the index has entries for a key whose record was written at `written`. The entries
    /// depend on nothing else, so a restore can derive them.
    pub(crate) fn covers(&self, key: &[u8], written: Revision) -> bool {
        self.definition.contains(key)
            && match &self.fill {
                Fill::Failed { .. } | Fill::NoRoom { .. } | Fill::TooLarge { .. } => false,
                Fill::Complete => true,
                Fill::NotAsked => written > self.since,
                Fill::Upto { key: upto, .. } => {
                    written > self.since || upto.as_ref().is_some_and(|upto| key <= upto.as_bytes())
                }
            }
    }

    pub(crate) const fn arithmetic(&self) -> Arithmetic {
        if self.has_old_arithmetic {
            Arithmetic::SameKind
        } else {
            Arithmetic::Mixed
        }
    }

    /// Returns whether the index calculates, and mixes integers and floats.
    pub(crate) fn has_mixed_arithmetic(&self) -> bool {
        !self.has_old_arithmetic && self.definition.has_arithmetic()
    }

    /// Returns whether the index lacks values that a query finds by this rule.
    pub(crate) fn is_outdated(&self, rule: Arithmetic) -> bool {
        self.has_old_arithmetic && rule == Arithmetic::Mixed
    }

    pub(crate) fn is_filling(&self) -> bool {
        matches!(self.fill, Fill::Upto { .. })
    }

    /// Returns a range that has all indexed keys.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(self.definition.prefix.clone())
    }

    /// Returns whether these values of a record are incomplete, and the index must not omit any.
    pub(crate) fn refuses(&self, values: &BTreeSet<Vec<u8>>) -> bool {
        self.is_exact && values.contains(&[extract::PARTLY_KNOWN][..])
    }

    /// Returns the failure for a record with a value that the record `holder` has too.
    pub(crate) fn duplicate(&self, key: &[u8], holder: &[u8]) -> Fill {
        Fill::Failed {
            duplicate: owned(key),
            holder: self.is_exact.then(|| owned(holder)),
        }
    }

    /// Ends the index without entries.
    pub(crate) fn fail(&mut self, failure: Fill) {
        (self.entries, self.shares) = (Tree::new(), Tree::new());
        (self.valued, self.fill) = (0, failure);
    }
}

/// Copies the key of a stored record.
pub(crate) fn owned(key: &[u8]) -> Key {
    Key::trusted(Bytes::copy_from_slice(key))
}
