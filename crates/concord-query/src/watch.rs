//! Watches: filters for changes, and reading the matching changes from a view.
//!
//! ```text
//!   Filter ──> Router   finds the watchers that a change concerns, in one walk for all of them
//!     └──────> read     reads the changes for one of them, page by page, from a Position
//! ```
//!
//! Changes come from the history of a view, so a watcher needs no queue. It keeps a [`Position`] and reads on
//! from there at its own pace (D-EVT-4). Waking up watchers is the task of the node, not of this module.

mod codec;
mod filter;
mod page;
mod position;
mod router;
mod status;
#[cfg(test)]
mod tests;

pub use codec::InvalidFilter;
pub use filter::{Filter, KeyPattern, Kinds, ReadsTime, Selector};
pub use page::{Page, PageLimits, WatchBatch, WatchEvent, check, read, read_shown};
pub use position::{InvalidPosition, Position};
pub use router::Router;
pub use status::WatcherStatus;
