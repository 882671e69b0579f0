//! Only for existing programs: new ones use `concord-handle`, or `concord-kv` to embed a node. Keeps the client API of
//! release 0.2.0.
//!
//! `concord_handle::Concord` has all operations and recipes, and is the same for an embedded node and for servers. This
//! crate adapts it to the smaller API. [`Concord::handle`] returns it.
//!
//! ```no_run
//! use std::time::Duration;
//! use concord_client::Concord;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Concord::connect(["http://10.0.0.1:4000", "http://10.0.0.2:4000", "http://10.0.0.3:4000"])?;
//! db.put("session:7", "alice").ttl(Duration::from_secs(30)).await?;
//! if let Some(session) = db.get("session:7").await?.data {
//!     assert_eq!(session.value.as_text(), Some("alice"));
//! }
//! # Ok(())
//! # }
//! ```
//!
//! If a node does not answer, the client sends the request to the next one, and the cluster applies a repeated write
//! only once. The servers must run release 0.8.0 or a later one. [`http`] sends requests with JSON to any release.

mod concord;
mod error;
mod lease;
mod lock;
mod read;
mod scan;
pub mod txn;
mod watch;
mod write;

pub use concord_core::ids::{LeaseId, Revision, Timestamp};
pub use concord_core::key::Key;
pub use concord_core::record::Record;
pub use concord_core::value::Value;
pub use concord_handle as handle;
pub use concord_remote::http;
pub use concord_value::{Doc, IntoValue, ToDoc};

pub use self::concord::Concord;
pub use self::error::{Error, ErrorKind};
pub use self::lease::{HeldLease, keep_alive_timeout};
pub use self::lock::{Lock, LockGuard};
pub use self::read::{Answer, Get};
pub use self::scan::{Page, Scan};
pub use self::watch::{Change, ChangeKind, Watch, Watcher};
pub use self::write::*;
