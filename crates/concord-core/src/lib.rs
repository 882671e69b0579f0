//! One layer of Concord: for the whole database, use `concord-kv`. This is the pure core of the store:
//! the state, the commands that change it, and the views that read it.
//!
//! This crate has no clock, no randomness and no I/O, and it is `no_std`, so it cannot use them by accident.
//! Consensus is in `concord-raft`, authorization in `concord-auth`, and the network in `concord-net`.
//!
//! ```text
//!   Command ──> Batch ──> log entry ──> Store::apply ──> Reply, to the caller
//!                                            │
//!                                            └──> state ──> ReadView at a Revision
//! ```
//!
//! [`Store::apply`](machine::Machine::apply) is the only way to change the state, and [`ReadView`] the only
//! way to read it.
//!
//! A store in memory, without consensus:
//!
//! ```
//! use concord_core::{
//!     Batch, Command, Group, Key, Lifetime, LogIndex, Machine as _, Meta, Reply, SessionId, Store, Term,
//!     Timestamp, Value,
//! };
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let put = Command::Put {
//!     key: Key::new("greeting")?,
//!     value: Value::text("hello").into(),
//!     lifetime: Lifetime::Forever,
//!     condition: None,
//!     return_previous: false,
//! };
//! let group = |opens, requests| Group {
//!     session: SessionId::new(1),
//!     opens,
//!     acked_below: 1,
//!     first_sequence: 1,
//!     requests,
//! };
//! let batch = Batch {
//!     proposed_at: Timestamp::new(0),
//!     // The first group opens the session.
//!     groups: vec![group(true, vec![]), group(false, vec![put.to_bytes()])],
//! };
//! let meta = Meta { index: LogIndex::new(1), term: Term::new(1) };
//! let mut store = Store::empty();
//! let replies = store.apply(meta, &batch);
//! assert!(matches!(replies[..], [Reply::Written { .. }]));
//! assert!(store.view().get(b"greeting").is_some());
//! # Ok(())
//! # }
//! ```
//!
//! This crate upholds these invariants of `docs/internals/invariants.md`:
//!
//! - I1: entries apply in log order.
//! - I2: the replicated clock never runs backwards.
//! - I3: a rejected request changes nothing.
//! - I4: equal logs give equal bytes.
//! - I7: a request applies once for each session and sequence number.
//! - I10: usage is exact.
//! - I11: reads of the past are correct.
//! - I15: views never change.
//! - I17, I19, I20: expiry, leases and indexes.
//! - I21: a request applies once under its idempotency key, while the key is remembered, and at most once under
//!   its write id.
//! - I22: no request applies by a right that no longer exists.
//! - I23: a restore is visible completely or not at all.
//! - I24: replicas of all releases apply alike.

#![no_std]

extern crate alloc;
// Lets a file of `tests/` run as a unit test too.
#[cfg(test)]
extern crate self as concord_core;

pub mod batch;
pub mod calendar;
mod changelog;
mod check;
#[doc(hidden)]
pub mod clusters;
pub mod codec;
pub mod command;
mod crc32c;
pub mod document;
pub mod error;
pub mod expr;
pub mod facts;
pub mod filter;
pub mod glob;
pub mod idempotency;
pub mod ids;
pub mod index;
pub mod invariants;
pub mod key;
pub mod lease;
pub mod limits;
pub mod machine;
#[doc(hidden)]
pub mod memory;
#[cfg(not(concord_mutants))]
mod mutants;
#[cfg(concord_mutants)]
pub mod mutants;
pub mod namespace;
#[doc(hidden)]
pub mod opaque;
pub mod options;
mod packing;
pub mod pattern;
#[doc(hidden)]
pub mod plural;
pub mod policy;
pub mod record;
pub mod reply;
pub mod request;
pub mod restore;
pub mod select;
pub mod settings;
mod state;
pub mod store;
pub mod subscription;
pub mod tenant_rows;
pub mod trace;
pub mod tree;
pub mod txn;
pub mod undo;
pub mod value;
pub mod version;
pub mod view;
pub mod wire;

pub use batch::{Batch, Group};
pub use command::{Command, Condition, Lifetime, PutItem, TouchItem};
pub use document::Document;
pub use expr::Expression;
pub use facts::CommandKind;
pub use filter::{Filter, KeyTest};
pub use idempotency::IdempotencyKey;
pub use ids::{LeaseId, LogIndex, Millis, NodeId, Revision, SessionId, Term, Timestamp};
pub use key::{InvalidKey, Key, KeyRange};
pub use lease::Lease;
pub use machine::{Machine, Meta, Restorer};
pub use namespace::{NamespaceEdit, NamespaceQuota, NamespaceStatus};
pub use policy::{Guard, PolicyChange, PolicyEdit, PrincipalId};
pub use record::{PinnedRecord, Record, RecordRef, StoredRecord};
pub use reply::{Rejection, Reply};
pub use request::{Idempotency, WriteId};
pub use restore::{RestoreId, RestoreStatus, RestoreStep};
pub use settings::{Compaction, Settings};
pub use store::Store;
pub use subscription::{Subscription, SubscriptionName};
pub use txn::{Compare, Keys, Operation, OperationResult, Operator, Test, Txn, TxnOutcome};
pub use value::{CorruptValue, InvalidValue, StoredRef, StoredValue, Value, ValueFormat};
pub use version::{ClusterVersion, MachineVersion, Release};
pub use view::{
    Change, ChangeKind, Changes, Direction, HistoryPage, HistoryRequest, IndexPage, IndexPosition,
    IndexRequest, ReadView, ScanOutput, ScanPage, ScanPosition, ScanRequest, Usage, Version, ViewError,
};
