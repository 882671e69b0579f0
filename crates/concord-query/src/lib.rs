//! Parses and runs the queries of callers.
//!
//! This crate turns text into requests that a view of the store can answer:
//!
//! - lengths of time ([`duration`]) and points in the past ([`when`])
//! - key patterns ([`Glob`]) and regular expressions ([`pattern`])
//! - expressions ([`expression`]) and the extractors of indexes ([`extractor`])
//! - queries ([`query`]) and the filters of watches ([`watch`])
//! - listings in folders, and searches for a text ([`browse`])
//! - cursors, from which a scan or a lookup continues ([`Cursor`], [`IndexCursor`])
//!
//! The crate is pure: it does no I/O and changes no state. The meaning of expressions is defined in
//! `concord-core`, because the state machine evaluates them when it applies log entries.

pub mod browse;
mod conversions;
pub mod duration;
pub mod expression;
pub mod extractor;
pub mod limits;
pub mod pattern;
pub mod query;
pub mod watch;
pub mod when;
mod wire;

mod cursor;
#[cfg(test)]
mod fuzz;

pub use concord_core::glob::{Glob, InvalidGlob};
pub use cursor::{Cursor, IndexCursor, InvalidCursor, Seal};
pub use query::{Query, QueryCursor, QueryError};
