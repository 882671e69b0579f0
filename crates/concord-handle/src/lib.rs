//! The client of Concord, a strongly consistent, durable key-value store. To embed a node, use `concord-kv` instead.
//!
//! This crate has the handle [`Concord`] with its builders, answers and recipes. With its default feature, it connects
//! to remote servers, and compiles no node and no Raft. `concord-kv` has the same types.
//!
//! ```no_run
//! # async fn example() -> Result<(), concord_handle::Error> {
//! let db = concord_handle::Concord::connect(["http://127.0.0.1:4000"])?;
//! db.put("greeting", "hello").await?;
//! # Ok(())
//! # }
//! ```

mod everyday;

mod admin;
mod answer;
mod concord;
pub mod error;
pub mod limits;
#[cfg(feature = "embedded")]
mod os;
mod queue_name;
mod queue_status;
mod range_set;
mod recipe_name;
mod shape;

pub mod cluster;
pub mod document;
pub mod index;
pub mod lease;
pub mod query;
pub mod read;
pub mod subscription;
pub mod undo;
pub mod watch;
pub mod write;

pub mod blocking;
pub mod jobs;
pub mod mirror;
pub mod recipes;
pub mod recovery;
pub mod setup;
pub mod table;

pub mod audit;
pub mod backup;
#[cfg(feature = "embedded")]
mod commit;
pub mod interface;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;

pub use answer::Answer;
pub use concord::{Concord, access, tenants, txn};
pub use concord_core::document::Document;
pub use concord_core::ids::Revision;
pub use concord_core::key::Key;
pub use concord_core::record::Record;
pub use concord_core::value::Value;
#[cfg(feature = "embedded")]
pub use concord_node::config::{Config, PeerConfig, Secret};
#[cfg(feature = "embedded")]
pub use concord_node::{OpenError, config, telemetry, trace};
#[cfg(feature = "remote")]
pub use concord_remote::RemoteConfig;
pub use concord_value::{Doc, ToDoc};
pub use error::{Error, ErrorKind};
pub use jobs::{Job, Queue, Schedule};
pub use mirror::Mirror;
pub use table::{KeyedTable, Table, TenantTable, Tx};
pub use watch::Watcher;
