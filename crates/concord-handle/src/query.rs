//! Queries: find, count or delete records by their keys and values.

pub use crate::concord::{CountQuery, DeleteWhere, DeletedWhere, ExplainQuery, Query, QueryPage, RunQuery};
pub use concord_query::query::{Explanation, QueryCursor, Reads, Stop};
