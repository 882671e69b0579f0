//! One layer of Concord: for the whole database, use `concord-kv`. This is the network between the nodes
//! of a cluster: connections, the proof of the cluster secret, and gossip.
//!
//! Not here: the meaning of messages (`concord-raft`), and which nodes belong together (the engine's `Inbound::admit`
//! decides).
//!
//! ```text
//!   engine ── TcpTransport ── one connection per peer and lane ──▶ Listener ── Inbound ── engine
//!                 │            (one more for each stream)             │
//!                 └── hello, proof both ways, verdict ── then frames ─┘
//! ```
//!
//! [`TcpTransport`] dials and [`Listener`] accepts. On each connection, both sides first prove that they know the
//! cluster secret (`hello`, `proof`). Then the connection carries frames (`frame`). The error of a failed call states
//! whether the request may have arrived. `limits` bounds everything. Format on the wire: `docs/internals/log-format.md`.
//!
//! Nodes that know no peer address can find one by [`gossip`], over UDP.
//!
//! If TLS is configured ([`tls`]), it protects every connection: both sides present certificates, and each must be
//! the node that its certificate names. Without TLS, traffic after the handshake is neither encrypted nor
//! authenticated.

pub mod gossip;
pub mod limits;

mod config;
mod frame;
mod hello;
mod proof;

mod handshake;
mod hosts;
mod logging;
mod os;
mod pipe;
mod stats;

mod calls;
mod client;
mod dialer;
mod link;
mod listener;
mod peer_stream;
mod registry;
mod serving;
mod stream;
mod work;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod testing;

pub use client::TcpTransport;
pub use concord_connect::tls;
pub use config::NetConfig;
pub use dialer::IdentitySource;
#[doc(hidden)]
pub use hosts::rejected_source;
pub use listener::{ListenError, Listener, Serving, wildcard_hosts};
pub use proof::{ClusterSecret, SecretChangeError, UnfitSecret};
pub use stats::{NetStats, RefusalReason};
