//! The etcd v3 API of a Concord node, not a client: use it with `concord-kv`. It serves gRPC and its JSON gateway on one
//! port.
//!
//! ```text
//!   connection ── listener ──┬── /package.Service/Method ───────────────┬── services ── authenticate ── handle
//!                            └── pages ──┬── /v3/...  the gateway: JSON ┘
//!                                        └── /version /health /metrics
//! ```
//!
//! Each service translates between the messages of etcd and the handle of the node. The handle authorizes and
//! performs every request, so this interface allows nothing that another interface denies.

pub mod adopt;
mod auth;
mod authenticate;
mod authority;
mod calls;
mod cluster;
mod credentials;
mod election;
mod error;
mod gateway;
mod health;
mod held;
mod intake;
mod interface;
mod kv;
mod lease;
mod limits;
mod listener;
mod lock;
mod maintenance;
pub mod members;
mod metrics;
mod node;
mod os;
mod pages;
mod pb;
pub mod peer_urls;
mod reflection;
mod router;
mod services;
pub mod snapshot;
#[cfg(test)]
mod testing;
mod watch;

pub use concord_kv::config::EtcdConfig;
pub use interface::Etcd;
