//! Internal to Concord: use `concord-handle` as a client instead. Connects to the servers of a cluster: endpoints, TLS,
//! failover and retries.
//!
//! It does not know what a call means. Applications use `Concord::connect` of `concord-kv` or `concord-handle`.

mod calls;
mod config;
mod endpoint_order;
mod error;
mod failover;
pub mod http;
mod link;
mod observed;
mod os;

pub use self::calls::{Answers, Calls, Effect};
pub use self::config::RemoteConfig;
pub use self::link::{Attempt, Delivery, Link};
