//! Commands that read, write and follow records.

pub(crate) mod bench;
pub(crate) mod bulk;
pub(crate) mod changes;
mod compare;
pub(crate) mod diff;
pub(crate) mod index;
pub(crate) mod key;
pub(crate) mod keyspace;
pub(crate) mod lines;
pub(crate) mod prefix;
pub(crate) mod query;
pub(crate) mod rate;
mod rights;
pub(crate) mod subscription;
pub(crate) mod transfer;
pub(crate) mod undo;
pub(crate) mod watch;
