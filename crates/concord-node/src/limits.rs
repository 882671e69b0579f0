//! All limits of the server. The limits of the data itself are in [`concord_core::limits`].

use std::time::Duration;

pub use concord_audit::limits::*;
pub use concord_core::options::{
    CHANGE_TIMEOUT, READY_POLL_INTERVAL, REQUEST_TIMEOUT, REQUEST_TIMEOUT_MAX, SCAN_PAGE_DEFAULT,
    WATCH_PROGRESS_MIN,
};

/// The default limit for the size of a value.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// The default limit for the size of an HTTP request body.
pub const BODY_BYTES_MAX: usize = 64 << 20;

/// The default interval for checks of certificate files.
pub(crate) const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The shortest interval for checks of certificate files.
pub(crate) const TLS_RELOAD_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The shortest heartbeat interval.
pub(crate) const HEARTBEAT_MIN: Duration = Duration::from_millis(10);

/// The longest election timeout.
pub(crate) const ELECTION_MAX: Duration = Duration::from_secs(60);

/// Answers up to this size never wait for memory. Larger ones are sent in chunks of this size.
pub const ANSWER_SMALL_BYTES: usize = 64 << 10;

/// The smallest budget for memory in flight.
pub const IN_FLIGHT_BYTES_MIN: usize = 32 << 20;

/// Request bodies up to this size do not count against the budget. They are smaller than the state of their request.
pub const BODY_FREE_BYTES: usize = 4 << 10;

/// Request bodies up to this size never wait for memory, and count only while they are incomplete.
pub const BODY_SMALL_BYTES: usize = 64 << 10;

/// The number of copies that are reserved for the work on a larger body: command, log entry and messages to other nodes.
pub(crate) const BODY_COPIES: usize = 3;

/// The time in which a client must send [`BODY_SMALL_BYTES`] of its body while other requests need the memory.
pub const BODY_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The memory that is counted for an open request that has no token, or whose body has not begun.
pub const STREAM_BYTES: usize = 32 << 10;

/// The number of open requests of an authenticated connection that may wait for their bodies without being counted.
pub(crate) const STREAMS_FREE: usize = 64;

/// The memory reserved for a page whose size is not yet known.
pub const PAGE_ROOM_BYTES: usize = 8 << 20;

/// The size of values that one answer may have, however little memory the process has.
pub(crate) const ANSWER_BYTES_ALWAYS: usize = 64 << 20;

/// The copies of a write on a node, without those for other members: body, command, request, entry, buffer of the log,
/// two in apply, and one for a write that another node has forwarded.
pub(crate) const WRITE_COPIES: u64 = 8;

/// A write that needs no more memory than this reserves none.
pub(crate) const WRITE_FREE_MEMORY_BYTES: u64 = 128 << 10;

/// A write of this size is not too large for any node. It covers the default limit of the etcd API.
pub(crate) const WRITE_BYTES_ALWAYS: u64 = 2 << 20;

/// The number of undos that are written in batches at the same time.
pub(crate) const UNDOS_UNDERWAY_MAX: usize = 32;

/// How long a node keeps the past for the next batch of an undo.
pub(crate) const UNDO_PAUSE_MAX: Duration = Duration::from_secs(60);

/// How often the memory of that past is counted.
pub(crate) const OLD_VIEW_LOOK: Duration = Duration::from_millis(100);

/// The number of concurrent backup downloads and exports, over all connections.
pub(crate) const EXPORTS_MAX: usize = 32;

/// The shortest interval between scheduled backups.
pub(crate) const BACKUP_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The longest name of an S3 bucket, in bytes.
pub(crate) const S3_BUCKET_BYTES_MAX: usize = 255;

/// The longest prefix for the keys of backups in a bucket, in bytes.
pub(crate) const S3_PREFIX_BYTES_MAX: usize = 512;

/// The largest size of the parts of an upload to a bucket. Below 3 GiB of memory, they are smaller. One part is sent while
/// the next one is created.
#[cfg(feature = "s3")]
pub(crate) const S3_PART_BYTES: usize = 16 << 20;

/// The largest number of parts of an object, as S3 defines it.
#[cfg(feature = "s3")]
pub(crate) const S3_PARTS_MAX: usize = 10_000;

/// The first read of an object, in bytes. While reads continue in order, each one is twice as large as the last.
#[cfg(feature = "s3")]
pub(crate) const S3_READ_BYTES_MIN: u64 = 16 << 10;

/// The largest read of an object, in bytes.
#[cfg(feature = "s3")]
pub(crate) const S3_READ_BYTES_MAX: u64 = 4 << 20;

/// How many backups in a bucket are opened at once to read their headers.
#[cfg(feature = "s3")]
pub(crate) const S3_OPENED_AT_ONCE: usize = 16;

/// The timeout of a connection to a bucket.
#[cfg(feature = "s3")]
pub(crate) const S3_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of one request to a bucket, which may contain a part of a backup.
#[cfg(feature = "s3")]
pub(crate) const S3_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The timeout of an operation on a bucket with all of its attempts, without the time for the transferred bytes.
#[cfg(feature = "s3")]
pub(crate) const S3_ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The additional time for each KiB, enough for a connection of 1 Mbit/s.
#[cfg(feature = "s3")]
pub(crate) const S3_KIB_TIMEOUT: Duration = Duration::from_millis(8);

/// The number of retries of a request to a bucket after a temporary error.
#[cfg(feature = "s3")]
pub(crate) const S3_RETRIES_MAX: usize = 4;

/// The same for an upload or a download that has begun. Usually [`S3_RETRY_TIME_MAX`] ends them earlier.
#[cfg(feature = "s3")]
pub(crate) const S3_RETRIES_BEGUN_MAX: usize = 100;

/// The time after which a request to a bucket is not retried. Shorter than [`S3_ANSWER_TIMEOUT`], whose error does not
/// name the cause.
#[cfg(feature = "s3")]
pub(crate) const S3_RETRY_TIME_MAX: Duration = Duration::from_secs(25);

/// The number of uploads of interrupted backups that are removed at once.
#[cfg(feature = "s3")]
pub(crate) const S3_LEFTOVERS_MAX: usize = 100;

/// The age from which an incomplete upload is considered to be abandoned, in milliseconds: a day.
#[cfg(feature = "s3")]
pub(crate) const S3_LEFTOVER_AGE_MS: u64 = 86_400_000;

/// The largest response that lists these uploads, in bytes.
#[cfg(feature = "s3")]
pub(crate) const S3_LEFTOVERS_BYTES_MAX: usize = 4 << 20;

/// The default limit for open watches on one node.
pub(crate) const WATCHES_MAX: usize = 100_000;

/// The largest number of events that a watcher holds in memory. Later events stay in the history.
pub const WATCH_PAGE_EVENTS: usize = 1_000;

/// The size of keys and values after which a watcher's page ends.
pub const WATCH_PAGE_BYTES: usize = 1 << 20;

/// The size of keys and values after which a page ends while watchers or answers lack memory.
pub(crate) const WATCH_SMALL_PAGE_BYTES: usize = 8 << 10;

/// The memory of an event beside its key and values.
pub(crate) const WATCH_EVENT_BYTES: usize = 256;

/// The most threads that scan, query or plan an undo at the same time.
pub(crate) const SEARCH_THREADS_MAX: usize = 64;

/// The least memory that a setting may state.
pub(crate) const MEMORY_BYTES_MIN: u64 = 128 << 20;

/// The number of cached pages for watchers with the same filter. Each has at most [`WATCH_PAGE_BYTES`].
pub(crate) const WATCH_PAGES_KEPT: usize = 8;

/// The number of changes that a watcher inspects before it yields to other tasks.
pub(crate) const WATCH_PAGE_VISITS: usize = 4_096;

/// The number of changes and matching watchers that are routed before the lock for new watches is released.
pub(crate) const WATCH_ROUTED_AT_ONCE: usize = 16_384;

/// The default interval of progress notifications on a stream over HTTP.
pub const WATCH_PROGRESS_DEFAULT: Duration = Duration::from_secs(10);

/// The default size from which values are compressed.
pub(crate) const COMPRESSION_THRESHOLD_BYTES: usize = 1024;

/// The total size up to which values are compressed or decompressed in place. Larger ones are processed on a separate
/// thread, because they would delay other tasks.
pub const PACK_INLINE_BYTES: usize = 64 << 10;

/// The largest decompressed size of the values in one read of many keys.
pub const UNPACKED_BYTES_MAX: usize = 64 << 20;

/// The shortest secret that Concord accepts, in bytes.
pub(crate) const SECRET_BYTES_MIN: usize = 16;

/// The largest number of seeds in one list.
pub const SEEDS_MAX: usize = concord_raft::limits::SEEDS_MAX;

/// The largest number of spans that wait to be exported. Further spans are dropped and counted.
pub(crate) const TRACE_QUEUE_SPANS: usize = 8_192;

/// The largest number of spans in one export.
pub(crate) const TRACE_EXPORT_SPANS: usize = 512;

/// The largest part of a header that is copied to a span, in bytes.
pub const TRACE_TEXT_BYTES_MAX: usize = 256;

/// The largest number of events that wait for the program's functions. Further events are lost and counted.
pub const TELEMETRY_QUEUE_EVENTS: usize = 8_192;

/// How long a stopping node waits for the program's functions to process the last events.
pub const TELEMETRY_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval of the status event.
pub(crate) const TELEMETRY_STATUS_INTERVAL: Duration = Duration::from_secs(10);

/// The largest number of callers that a node caches for one revision of the policy. A full cache is cleared.
pub(crate) const PRINCIPALS_KEPT_MAX: usize = 16_384;

/// How long token uses are collected before they are written.
pub(crate) const TOKEN_USES_GATHERED: Duration = Duration::from_secs(2);

/// The pause after a failed write of token uses, and the timeout of one attempt.
pub(crate) const TOKEN_USES_RETRY: Duration = Duration::from_secs(30);

/// The number of token uses that one command records.
pub(crate) const TOKEN_USES_AT_ONCE: usize = 500;

/// The number of requests that can wait for the hash of a password. One address gets at most half of them.
pub(crate) const PASSWORDS_WAITING_MAX: usize = 2_048;

/// The pause between two attempts to create the first token while the cluster is not ready.
pub(crate) const BOOTSTRAP_PAUSE: Duration = Duration::from_millis(200);

/// The number of tenants with read counters from which idle counters are removed. A counter is idle if its tenant has
/// not read for a second.
pub(crate) const READ_BUCKETS_SWEPT: usize = 1_024;

/// The number of tenants with metrics of their own. The others share one series.
pub(crate) const TENANTS_MEASURED: usize = 50;

/// Limits how long metrics may scan the tenants, as a fraction of the time of one core: one part in this many.
pub const TENANTS_LOOK_PART: u32 = 100;

/// The default limit for open HTTP connections. Further connections wait in the listen queue.
pub const HTTP_CONNECTIONS_MAX: usize = 10_000;

/// The default time in which a client must send its request head.
pub(crate) const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The default time that an HTTP/1 connection may stay open without a request. Load balancers and clients usually keep
/// idle connections for 60 or 90 s. This time is longer, so they do not send a request on a connection that is being
/// closed.
pub(crate) const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The time in which a client must send a whole request body.
pub const HTTP_BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// How much of a request body is read after the request was rejected early, in bytes. The connection can then serve the
/// next request.
pub const HTTP_UNREAD_BYTES_MAX: usize = 16 << 20;

/// How long this reading may take.
pub const HTTP_UNREAD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a closing connection is still read if the client has not sent its whole request. After a reset, the client
/// might never see the answer.
pub const HTTP_LINGER_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest body that is read for a request that takes none, in bytes. It is read to name the field that would be
/// ignored.
pub const HTTP_NO_BODY_BYTES_MAX: usize = 64 << 10;

/// The largest request head. It has room for the longest key with three bytes for each of its bytes, and for headers.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 << 10;

/// The largest number of concurrent requests on one HTTP/2 connection.
pub const HTTP2_STREAMS_MAX: u32 = 16_384;

/// The number of these that watches and other requests that stay open cannot take.
pub const HTTP2_STREAMS_KEPT: u32 = 256;

/// The idle time after which an HTTP/2 client receives a ping.
pub const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(30);

/// How long a client may read nothing while data is ready for it, before its connection is closed.
pub const HTTP_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The same limit while other clients wait for memory for large answers.
pub const HTTP_READ_TIMEOUT_SCARCE: Duration = Duration::from_secs(1);

/// The length of the listen queue.
pub const HTTP_BACKLOG: u32 = 1_024;

/// The largest number of connections to a listener for metrics only.
pub const METRICS_CONNECTIONS_MAX: usize = 64;

/// The pause after a connection could not be accepted.
pub const HTTP_ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The longest time for which a stopping node may continue to serve requests.
pub const HTTP_DRAIN_MAX: Duration = Duration::from_secs(300);

/// How long connections stay open after the port was closed. The next answer on each active connection announces that
/// it ends.
pub const HTTP_LINGER: Duration = Duration::from_millis(500);

/// How long a graceful shutdown waits for requests in flight.
pub const HTTP_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The default time for which the token of a login over the etcd API is valid.
pub const ETCD_TOKEN_TTL: Duration = Duration::from_secs(300);

/// How often a watch over the etcd API without events reports its progress, if its client wants that.
///
/// After a lost connection, a client continues behind the last revision that it knows. If that was compacted, the client
/// must read everything again. The 10 minutes of etcd are too long for Kubernetes, which compacts every 5 minutes.
pub const ETCD_WATCH_PROGRESS: Duration = Duration::from_secs(5);

/// The largest number of concurrent requests on one connection to the etcd API. Some clients use one for each watch.
pub const ETCD_STREAMS_MAX: u32 = 16_384;

/// The number of requests that a client of the etcd API may cancel before the node has seen them.
pub const ETCD_CANCELLED_MAX: usize = 1_024;

/// The longest time before a takeover.
pub(crate) const TAKEOVER_AFTER_MAX: Duration = Duration::from_secs(24 * 60 * 60);
