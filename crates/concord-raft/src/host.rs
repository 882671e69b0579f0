//! The choice between threads and tasks for blocking work. Its public path is `log::Host`.

/// Where the log's blocking work runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// On its own threads and the blocking pool. For production.
    Thread,
    /// In tasks of the runtime that opens the log. For single-threaded runtimes in which all steps must happen in one
    /// fixed order.
    Task,
}
