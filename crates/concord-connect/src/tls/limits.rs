//! All limits of TLS.

use std::time::Duration;

/// The number of log lines of one kind in each window. Further lines are counted, and the next line reports their
/// number.
pub(crate) const LOG_LINES_MAX: u32 = 1;

/// The length of the first window. While lines are withheld, each window is twice as long as the previous one.
pub const LOG_WINDOW: Duration = Duration::from_secs(10);

/// The longest window.
pub const LOG_WINDOW_MAX: Duration = Duration::from_secs(3_600);

/// The largest file of revocation lists.
pub(crate) const REVOCATIONS_BYTES_MAX: u64 = 16 << 20;

/// The number of days before the expiry of a certificate from which Concord warns, within the last third of its life.
pub(crate) const CERTIFICATE_WARNING_DAYS: i64 = 30;

/// How long a rejected client or peer may take to read the reason.
pub const PARTING_TIMEOUT: Duration = Duration::from_secs(1);

/// How many bytes are read from it in this time: see [`PARTING_TIMEOUT`].
pub(crate) const PARTING_BYTES_MAX: usize = 64 << 10;

/// How often an open connection compares the time with the end of its client's certificate, because the clock may jump.
pub(crate) const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The number of reasons for rejected clients that have a window of their own in the log.
pub(crate) const LOG_REASONS_MAX: usize = 32;
