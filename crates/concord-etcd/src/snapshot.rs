//! Snapshot files of etcd: read by `concord import`, and written for `etcdctl snapshot save`.
//!
//! A snapshot file is a database file of the library bbolt, usually followed by the SHA-256 of all bytes before it.
//! The file `member/snap/db` of an etcd member is the same without the SHA-256. All integers of the database are
//! little-endian.
//!
//! ```text
//!   page 0, 1     meta: magic, version, size of a page, root page, number of pages, transaction, checksum
//!   other pages   free list · leaves and branches of the trees
//!   at the end    SHA-256, 32 bytes. The database before it has a multiple of 512 bytes
//! ```
//!
//! | part | layout |
//! | --- | --- |
//! | page | id u64, flags u16 (1 branch, 2 leaf, 4 meta, 16 free list), number of elements u16, number of further pages that it continues on u32, elements, their keys and values |
//! | element of a leaf | flags u32 (1: the value is a bucket), offset of the key from this element u32, length of the key u32, of the value u32. The value follows the key |
//! | element of a branch | offset of the key u32, length of the key u32, page u64. The key is the first one of that page |
//! | meta, after the head of the page | magic `0xED0CDAED` u32, version 2 u32, size of a page u32, flags u32, root page u64, sequence u64, page of the free list u64, number of pages u64, transaction u64, FNV-1a of the 56 bytes before it u64. The valid meta page with the higher transaction counts |
//! | bucket | root page u64, sequence u64. If the root page is 0, its only page follows here |
//!
//! The root page leads to the buckets by name. Two of them have data of users:
//!
//! | bucket | key | value |
//! | --- | --- | --- |
//! | `key` | revision u64, `_`, order within the revision u64, both big-endian; then `t` if the key was deleted | the message `mvccpb.KeyValue` |
//! | `lease` | id u64, big-endian | the message `leasepb.Lease`: id, TTL in seconds, remaining seconds |
//!
//! [`SnapshotFile`] reads such files. It accepts any input: damage is an error with its offset, and memory is bounded.

mod content;
mod error;
mod live;
mod lowest;
mod page;
mod read;
#[cfg(test)]
mod tests;
mod tree;
mod write;

pub use self::error::SnapshotError;
pub use self::live::{LiveKeys, SnapshotKey};
pub use self::read::{SnapshotFile, SnapshotLease};

pub(crate) use self::read::Entry;
pub(crate) use self::tree::Unfinished;
pub(crate) use self::write::write;
