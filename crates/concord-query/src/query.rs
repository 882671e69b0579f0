//! Queries: filter, order, page and project records.
//!
//! ```text
//!   Query ── filter ──> ways ──> candidates ──> filtered, ordered, cut to a page
//! ```
//!
//! All pages of a query show the same revision. Filters apply before limits (D-DATA-10). The number of
//! scanned records is limited. A query that reaches the limit says so, and returns a cursor to continue from
//! if it can.

mod answer;
mod builder;
mod cursor;
mod explain;
mod project;
mod run;
mod times;
mod ways;

#[cfg(test)]
mod tests;

pub use builder::{InvalidQuery, OrderBy, Query};
pub use cursor::QueryCursor;
pub use explain::{Explanation, Reads};
pub use run::{Output, QueryError, QueryResult, Start, Stop};
