//! Finds the records of a filter by key order or by an index, without visiting records that cannot match.
//!
//! ```text
//!   Filter ── plan ──> Access ── candidates ──> records, each tested by the filter again
//! ```
//!
//! A plan only reduces the number of visited records. The candidates are all matching records, and possibly
//! others. The plan therefore does not change the result, only the work. Apply derives the plan from the
//! state, so all replicas choose the same one. `concord-query` chooses for queries, which know their order and
//! the size of a page.

mod fields;
mod plan;
mod position;
mod spans;
mod times;
mod walk;

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::index::{Extractor, IndexDefinition, IndexName, NULL, Strays};
use crate::key::KeyRange;
use crate::state::State;
use crate::tree::prefix_end;

use spans::Spans;

pub use plan::conjuncts;
pub(crate) use plan::plan;
pub use position::QueryPosition;
pub(crate) use walk::candidates;
pub use walk::{Candidate, Steps, Walk};

/// Where to look for the records of a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Nowhere, because no record can match.
    Nothing,
    /// Among the keys of a range, in key order.
    Keys(KeyRange),
    /// Among the entries of an index.
    Index(IndexAccess),
}

/// A part of an index that contains all records of a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexAccess {
    definition: Arc<IndexDefinition>,
    spans: Spans,
    strays: Strays,
    /// Only keys in this range can match. An access to a single value seeks to them.
    keys: KeyRange,
    /// The bytes before the sort key in each entry, if only that and the key follow. A walk leaves them out of its values.
    leading: Option<Vec<u8>>,
}

impl IndexAccess {
    /// The value of a [`Candidate`] or a [`Walk`] for a record without a sort key. It precedes all others.
    #[doc(hidden)]
    pub const NO_VALUE: &[u8] = &[NULL];

    /// Returns the definition of the index.
    #[must_use]
    pub fn definition(&self) -> &IndexDefinition {
        &self.definition
    }

    /// Returns the name of the index.
    #[must_use]
    pub fn name(&self) -> &IndexName {
        self.definition.name()
    }

    /// Returns whether the records come in the order of this extractor's sort keys, each one once.
    #[doc(hidden)]
    #[must_use]
    pub fn is_sorted_by(&self, extractor: &Extractor) -> bool {
        self.strays == Strays::PartlyKnown
            && self.leading.is_some()
            && self.definition.extractors().last() == Some(extractor)
    }

    /// Returns whether the access covers exactly one value. Its records come in key order.
    #[must_use]
    pub fn is_point(&self) -> bool {
        self.spans.point().is_some()
    }

    /// Returns the span of the keys that can match, in an access to a single value. Its entries are in the order
    /// of keys. `None`: the access visits its spans whole.
    fn narrowed(&self) -> Option<Spans> {
        if self.keys == KeyRange::all() {
            return None;
        }
        let value = self.spans.point()?;
        let entry = |key: &[u8]| [value, key].concat();
        let end = self.keys.end().map(entry).or_else(|| prefix_end(value))?;
        Some(Spans::one(entry(self.keys.start()), end))
    }
}

impl Access {
    /// Returns whether the candidates come in key order, in the current state.
    pub(crate) fn is_by_key(&self, state: &State) -> bool {
        match self {
            Self::Nothing | Self::Keys(_) => true,
            Self::Index(access) => access.is_point() && !walk::has_strays(state, access),
        }
    }
}

/// An access with the reasons for its choice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Where to look.
    pub access: Access,
    /// The range of keys that can match. Used if the index is not available.
    pub keys: KeyRange,
    /// The conjuncts of the predicate, from 0, that the index answers.
    pub conjuncts: Vec<usize>,
    /// The number of records to visit, or a lower bound if `is_more` is set.
    pub records: usize,
    /// Whether there are more records than were counted.
    pub is_more: bool,
}
