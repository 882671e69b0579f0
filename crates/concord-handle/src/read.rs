//! Reads: one key, many keys, scans, history.

pub use crate::answer::{Entry, Remaining};
pub use crate::concord::{
    Exists, Get, GetDoc, GetMany, GetSettings, GetTtl, History, HistoryEntries, Operation, Page, Scan,
};
pub use concord_core::options::ReadConsistency;
pub use concord_core::view::{Direction, Version};
pub use concord_query::{Cursor, InvalidCursor};
