//! Internal to Concord: use `concord-handle` as a client instead. Connects to the servers of a cluster: endpoints, TLS,
//! failover and retries, and the types of the requests that they serve.
//!
//! It does not know what a call means. Applications use `Concord::connect` of `concord-kv` or `concord-handle`.

pub mod api;
mod calls;
#[cfg(feature = "http")]
mod config;
mod endpoint_order;
mod error;
mod failover;
#[cfg(feature = "http")]
pub mod http;
mod link;
mod observed;
#[cfg(feature = "http")]
mod os;
pub mod socket;

pub use self::calls::{Answers, Calls, Effect};
#[cfg(feature = "http")]
pub use self::config::RemoteConfig;
pub use self::error::ClientError;
pub use self::link::{Attempt, Delivery, Link};
