//! Watches: the changes of keys, in the order of their revisions. See [`Concord::watch`](crate::Concord::watch).

pub use concord_core::view::ChangeKind;
pub use concord_query::watch::{InvalidPosition, Position, WatchBatch, WatchEvent, WatcherStatus};

pub use crate::concord::{Watch, Watcher};
