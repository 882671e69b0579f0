//! What differs between operating systems.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;

/// Ends a connection whose data is not acknowledged for so long.
#[cfg(target_os = "linux")]
pub(crate) fn limit_unacknowledged<R>(connector: &mut HttpConnector<R>, limit: Duration) {
    connector.set_tcp_user_timeout(Some(limit));
}

/// Other systems keep their own limit. A call still ends with its timeout.
#[cfg(not(target_os = "linux"))]
pub(crate) fn limit_unacknowledged<R>(_: &mut HttpConnector<R>, _: Duration) {}
