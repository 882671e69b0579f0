//! One layer of Concord: for the whole database, use `concord-kv`. Parses and runs the queries of callers.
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
//!
//! A query of a store in memory:
//!
//! ```
//! use concord_core::{Batch, Command, Group, Key, Lifetime, Machine as _, Meta, Store, Value};
//! use concord_core::{LogIndex, SessionId, Term, Timestamp};
//! use concord_query::query::{Output, Query, Start};
//!
//! let mut puts = Vec::new();
//! for (key, state) in [("jobs/1", "done"), ("jobs/2", "failed"), ("tests/1", "failed")] {
//!     let (key, value, lifetime) = (Key::new(key)?, Value::text(state).into(), Lifetime::Forever);
//!     puts.push(Command::Put { key, value, lifetime, condition: None, return_previous: false }.to_bytes());
//! }
//! let session = SessionId::new(1);
//! let group = |opens, requests| Group { session, opens, acked_below: 1, first_sequence: 1, requests };
//! let batch = Batch { proposed_at: Timestamp::new(0), groups: vec![group(true, vec![]), group(false, puts)] };
//! let mut store = Store::empty();
//! store.apply(Meta { index: LogIndex::new(1), term: Term::new(1) }, &batch);
//!
//! let mut query = Query::all(10);
//! query.prefix(b"jobs/");
//! query.filter("value == 'failed'")?;
//! let found = query.run(&store.view(), Output::Keys, &Start::Now, || false)?;
//! assert!(found.records.iter().map(|record| record.key.as_bytes()).eq([b"jobs/2"]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod browse;
mod conversions;
pub mod duration;
pub mod expression;
pub mod extractor;
pub mod limits;
pub mod pattern;
pub mod query;
#[doc(hidden)]
pub mod queue;
#[doc(hidden)]
pub mod service;
pub mod watch;
pub mod when;
mod wire;

mod cursor;
#[cfg(test)]
mod fuzz;

pub use concord_core::glob::{Glob, InvalidGlob};
pub use cursor::{Cursor, IndexCursor, InvalidCursor, Seal};
pub use query::{Query, QueryCursor, QueryError};
