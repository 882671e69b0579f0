//! The HTTP interface of a node, not a client: use it with `concord-kv`, or connect with `concord-handle`. [`Http`] adds
//! it to a node that a program embeds.
//!
//! ```text
//!   listener ─ connection ─▶ pipeline ─▶ router ─▶ handler ─▶ Concord (for the caller) ─▶ service
//!                             │ host, caller, revision │ parse strictly, answer in one format
//! ```
//!
//! Handlers only translate: they turn a request into an operation of the embedded handle, and its result into JSON.
//! `docs/reference/http-api.md` lists the routes and statuses.
//!
//! `concord_remote::api` defines the requests and responses of the routes that the Rust client uses. Those of administration
//! are in `concord_kv::interface::admin`, and all others beside their handlers. [`json`] lists those that the command line prints.

mod decode;
mod stamps;
mod templates;

mod extract;
pub mod json;
pub mod prometheus;
mod respond;

mod direct;
mod routes;
mod server;

#[doc(hidden)]
pub use self::direct::Direct;
pub use self::routes::openapi_json;
#[doc(hidden)]
pub use self::server::gateway::{Gateway, GuestRoutes};
pub use self::server::interface::Http;
#[doc(hidden)]
pub use self::server::socket::DirectorySocket;
pub use concord_kv::config::HttpConfig;
