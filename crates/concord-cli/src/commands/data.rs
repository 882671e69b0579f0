//! Commands that read, write and follow records.

pub(crate) mod bench;
pub(crate) mod bulk;
mod compare;
pub(crate) mod diff;
pub(crate) mod index;
pub(crate) mod key;
pub(crate) mod keyspace;
mod lines;
pub(crate) mod query;
pub(crate) mod subscription;
pub(crate) mod transfer;
pub(crate) mod watch;
