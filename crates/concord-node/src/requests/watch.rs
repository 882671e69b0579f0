//! The watchers of a node, and how they learn of new changes.
//!
//! ```text
//!   apply ── publishes a view ──> routing task ── one walk over the new changes ──> Router
//!                                     │ marks: "something for you from revision r on"
//!                                     └ wakes only the marked watchers
//!   Watcher ── woken ──> reads its changes from the newest view, a page at a time
//! ```
//!
//! A mark consists of two numbers, so a slow watcher costs no more than a fast one (D-EVT-4): its pending changes stay
//! in the history of the store, not in a queue. The task only runs while there are watchers. Without them, it adds no
//! cost to writes.
//!
//! Not here: the selection of keys (`concord_query::watch`), and the format of events on each interface.

mod access;
mod hub;
mod shared_filter;
mod shared_values;
mod slot;
#[cfg(test)]
mod tests;
mod watcher;

pub(crate) use access::WatchAccess;
pub use access::Watched;
pub(crate) use hub::Hub;
pub use slot::WatcherStatus;
pub use watcher::Watcher;
pub use watcher::{Plan, behind};
