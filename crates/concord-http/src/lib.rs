//! The HTTP interface of a node. [`Http`] adds it to a node that a program embeds.
//!
//! ```text
//!   listener ─ connection ─▶ pipeline ─▶ router ─▶ handler ─▶ Concord (for the caller) ─▶ service
//!                             │ host, caller, revision │ parse strictly, answer in one format
//! ```
//!
//! Handlers only translate: they turn a request into an operation of the embedded handle, and its result into JSON.
//! `docs/reference/http-api.md` lists the routes and statuses.
//!
//! `concord-api` defines the requests and responses of the routes that the Rust client uses. All others, such as those
//! for administration, are beside their handlers, because no other crate uses them.

mod access;
mod answer;
mod app;
mod audit;
mod authenticate;
mod backup;
mod body;
mod browsers;
mod bulk;
mod calls;
mod cluster;
mod condition;
mod console;
mod cors;
mod decode;
mod docs;
mod election;
mod error;
mod handlers;
mod health;
mod hold;
mod http1_errors;
mod idempotency;
mod index;
mod intake;
mod interface;
mod kv;
mod lease;
mod listener;
mod lock;
mod metrics;
mod pipeline;
pub mod prometheus;
mod queries;
mod query;
mod rate;
mod record;
mod registry;
mod restore;
mod router;
mod routes;
mod scan;
mod schema;
mod serve;
mod settings;
mod sse;
mod tag;
mod tenants;
mod traced;
mod ttl;
mod txn;
mod value;
mod watch;
mod welcome;

pub use self::interface::Http;
pub use self::router::openapi_json;
pub use concord_kv::config::HttpConfig;
