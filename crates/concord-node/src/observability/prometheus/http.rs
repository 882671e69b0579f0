//! What a scrape reads from an HTTP listener. `concord-http` counts it.

use concord_raft::stats::HistogramCounts;

/// The counters of one HTTP listener.
pub trait HttpMetrics: Send + Sync {
    /// Returns the number of requests in progress.
    fn in_flight(&self) -> u64;

    /// Returns the number of open connections.
    fn connections(&self) -> u64;

    /// Returns how many connections can be open.
    fn connections_max(&self) -> u64;

    /// Returns the bytes that were read from all connections.
    fn received_bytes(&self) -> u64;

    /// Returns the bytes that were written to all connections.
    fn sent_bytes(&self) -> u64;

    /// Calls `visit` with route, method, result and number of requests, for each combination that occurred.
    fn each_end(&self, visit: &mut dyn FnMut(&str, &str, &str, u64));

    /// Calls `visit` with route, method and durations, for each combination that occurred.
    fn each_time(&self, visit: &mut dyn FnMut(&str, &str, HistogramCounts));
}
