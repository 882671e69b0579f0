//! Secondary indexes: they find records by their values.

pub use crate::concord::{
    CreateIndex, DropIndex, EnsureIndex, GetIndex, IndexValue, ListIndexes, Lookup, LookupPage, Reindex,
};
pub use concord_core::index::{IndexProgress, IndexStatus};
pub use concord_query::IndexCursor;
