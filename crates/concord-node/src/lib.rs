//! Internal to Concord: use `concord-kv` instead. Starts one node, authorizes and executes its requests, and stops it.
//!
//! It has no builders and no recipes: the handle of `concord-kv` calls this crate. An interface such as `concord-http`
//! gets a [`LocalNode`] through [`interface`]. Names that `concord-kv` does not re-export may change in any release.

// One folder for each subject. Its file says what belongs there.
mod backups;
mod configuration;
mod lifecycle;
mod memory;
mod observability;
mod requests;

// What all subjects share.
mod error;
pub mod limits;
mod os;
mod sharded;
pub mod surroundings;
#[cfg(feature = "testing")]
pub mod testing;

pub use backups::{archive, backup};
pub use configuration::{certificates, config, load};
#[doc(hidden)]
pub use lifecycle::directory;
pub use lifecycle::interface;
pub use memory::{budget, room, threads};
pub use observability::{inquiry, metrics, prometheus, telemetry, trace};
pub use requests::{authorizer, compression, not_found, rates, service, watch};

pub use lifecycle::compose::open_with;
pub use lifecycle::compose::own_thread::run as on_own_thread;
pub use lifecycle::directory::open;
pub use lifecycle::local::{LocalNode, Readiness, WeakNode};
pub use lifecycle::open_error::{OpenError, OpenErrorKind};
#[doc(hidden)]
pub use sharded::Sharded;
