//! Defines the requests and responses of the HTTP interface as types.
//!
//! The server (`concord-http`) and this client use the same types, so they always agree on names
//! and formats. This module sends nothing, and decides nothing about a request.
//!
//! ```text
//!   concord-remote ── PutParams, PutBody ─────> concord-http
//!                  <── OkBody<PutAnswer> ─────
//!                  <── ErrorBody ─────────────
//! ```
//!
//! - Each type implements `Serialize` and `Deserialize`. The server borrows what it writes, so a response copies no
//!   stored data. The client receives types that own their data.
//! - The order of fields is the order in JSON. In the bodies of requests it is alphabetical.
//! - In responses, the fields that the client does not need have a default, because older nodes and the mock servers of
//!   programs may leave them out. The OpenAPI document lists them as required.
//! - With the feature `schema`, the types describe themselves for the OpenAPI document, in which their comments are the
//!   descriptions. The client does not enable it.
//! - The requests and responses of routes that the client does not use are in `concord-http`, beside their handlers.

pub mod calls;
mod error;
pub mod header;
pub mod login;
mod ok;

mod params;
mod record;
#[cfg(feature = "schema")]
mod schema;
mod value;
mod writer;

mod kv;
mod lease;
mod lock;
mod scan;
#[cfg(test)]
mod tests;
mod txn;
mod watch;

pub use self::error::{ErrorBody, ErrorDetails, ErrorPart};
pub use self::kv::*;
pub use self::lease::{GrantBody, LeaseBody};
pub use self::lock::{AcquireBody, HeldBody};
pub use self::ok::OkBody;
pub use self::params::{ConditionParams, Consistency, Order};
pub use self::record::{InvalidRecord, KeyBody, RecordBody, TtlBody};
pub use self::scan::{ScanAnswer, ScanParams};
#[cfg(feature = "schema")]
pub use self::schema::*;
pub use self::txn::{DeleteStep, GetStep, OperatorBody, TouchStep, TouchedBody};
pub use self::value::{Format, ValueBody, present};
pub use self::watch::{ChangesBody, EventBody, RemovalBody, WatchParams};
pub use self::writer::write_json;
