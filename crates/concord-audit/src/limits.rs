//! The limits and defaults of the audit log.

use std::time::Duration;

/// The maximum number of keys that the line of a request shows.
pub(crate) const AUDIT_KEYS_SHOWN: usize = 16;

/// The maximum number of bytes that a line shows of a key, or of the start or the end of a range. It fits the first
/// key after the longest ordinary key.
pub(crate) const AUDIT_BOUND_BYTES_MAX: usize = concord_core::limits::KEY_BYTES_MAX + 1;

/// The maximum size of a line: the maximum number of the longest keys with every byte escaped, and room for
/// the other fields.
pub(crate) const AUDIT_LINE_BYTES_MAX: u64 = 512 << 10;

/// The default number of lines that can wait to be written. Further lines are lost and counted.
pub(crate) const AUDIT_QUEUE_LINES: usize = 65_536;

/// The maximum size of the waiting lines in memory.
pub(crate) const AUDIT_QUEUE_BYTES_MAX: usize = 64 << 20;

/// How long lines are collected before they are written together, if no request waits for them. The time is
/// short enough that the lines stay in the processor's cache.
pub(crate) const AUDIT_LINGER: Duration = Duration::from_millis(5);

/// The maximum size of one write.
pub(crate) const AUDIT_WRITE_BYTES: usize = 1 << 20;

/// The default time between two syncs, if no request waits for them.
pub(crate) const AUDIT_SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two updates of the file that states the end of the log.
pub(crate) const AUDIT_HEAD_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a failed write.
pub(crate) const AUDIT_RETRY: Duration = Duration::from_secs(1);

/// The longest time between two checks that the current file is still in the directory.
pub(crate) const AUDIT_CURRENT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The time between two checks that the finished files are still in the directory.
pub(crate) const AUDIT_FINISHED_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The time between two searches for files to remove.
pub(crate) const AUDIT_RETENTION_INTERVAL: Duration = Duration::from_secs(3_600);

/// The number of denied reads and unauthenticated requests that get their own line at once. Further ones are
/// only counted.
pub(crate) const AUDIT_REFUSALS_AT_ONCE: u64 = 1_000;

/// The number of further such requests that get their own line each second.
pub(crate) const AUDIT_REFUSALS_PER_SEC: u64 = 1;

/// The maximum length of a request id (`X-Request-Id`) in a line.
pub(crate) const REQUEST_ID_BYTES_MAX: usize = 128;

/// How long a query waits for the newest lines.
pub const AUDIT_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// The default size of a file.
pub(crate) const AUDIT_ROTATE_BYTES: u64 = 64 << 20;

/// The allowed sizes of a file.
pub const AUDIT_ROTATE_RANGE: std::ops::RangeInclusive<u64> = (64 << 10)..=(4 << 30);

/// How much earlier a line may be than another one that is before it in its file. An earlier line begins a new file.
///
/// Searches rely on this limit for files that are already written, so it must not grow.
pub(crate) const AUDIT_DISORDER_MICROS: u64 = 10_000_000;

/// The default number of days for which files are kept.
pub(crate) const AUDIT_RETENTION_DAYS: u64 = 90;

/// The default maximum size of all files together.
pub(crate) const AUDIT_RETENTION_BYTES: u64 = 10 << 30;

/// The number of files among which a log on a small disk divides its space, so that a removal takes only a small part.
pub(crate) const AUDIT_FILES_MIN: u64 = 8;

/// The maximum number of patterns in `audit.log_reads`. They fit into the header of a file.
pub const AUDIT_READ_PATTERNS_MAX: usize = 64;

/// The default number of lines on one page.
pub const AUDIT_PAGE_DEFAULT: usize = 100;

/// The maximum number of lines on one page.
pub const AUDIT_PAGE_MAX: usize = 1_000;

/// The maximum number of lines that one page scans.
pub(crate) const AUDIT_SCAN_LINES_MAX: usize = 1_000_000;

/// The size of the chunks in an export.
pub(crate) const AUDIT_EXPORT_CHUNK_BYTES: usize = 64 << 10;

/// The largest number of a line or a file. No log reaches it, and arithmetic on accepted numbers cannot overflow.
pub(crate) const AUDIT_NUMBER_MAX: u64 = 1 << 62;

/// The maximum number of problems that the verification of a log lists.
pub(crate) const AUDIT_FINDINGS_MAX: usize = 100;
