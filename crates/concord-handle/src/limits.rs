//! The limits of the handle and of a node. The limits of the data itself are in [`concord_core::limits`].

use std::time::Duration;

pub use concord_core::options::{
    CHANGE_TIMEOUT, READY_POLL_INTERVAL, REQUEST_TIMEOUT, REQUEST_TIMEOUT_MAX, SCAN_PAGE_DEFAULT,
    WATCH_PROGRESS_MIN,
};
#[cfg(feature = "embedded")]
pub use concord_node::limits::*;

/// The shortest timeout of a request that renews a lease.
pub(crate) const LEASE_PATIENCE_MIN: Duration = Duration::from_millis(100);

/// The safety margin for clock differences: a holder treats its lease as expired one tenth of the TTL early.
pub const LEASE_MARGIN: u32 = 10;

/// The longest name of a lock, an election or another recipe.
pub(crate) const RECIPE_NAME_BYTES_MAX: usize = 512;

/// The default TTL of a recipe: how long other clients wait after a holder has failed.
pub(crate) const RECIPE_TTL_DEFAULT: Duration = Duration::from_secs(10);

/// The longest reason of a drain, and the longest cause of an instance's failure.
pub(crate) const INSTANCE_NOTE_BYTES_MAX: usize = 1_024;

/// How long a drain waits by default. An instance over HTTP with the default TTL renews several times in this period.
pub(crate) const DRAIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The pause before a recipe retries a request.
pub(crate) const RECIPE_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The pause between two reads of a key that a recipe cannot watch, for example because the node has too many watches.
pub(crate) const RECIPE_LOOK_PAUSE: Duration = Duration::from_secs(1);

/// The shortest time between two warnings of a handle about background work that tries again.
pub(crate) const OUTAGE_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// How long a request that has failed in an outage counts as the cause of an error of a leader's work.
pub(crate) const OUTAGE_CAUSE_AGE_MAX: Duration = Duration::from_secs(10);

/// A cluster that does not answer within this time after a leader's work has failed counts as unavailable.
pub(crate) const OUTAGE_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a waiting request checks that its node still has its cluster.
pub(crate) const CUT_OFF_WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// How long an `eventual` observer looks for a node that has a cluster, before it starts from the state of any node.
pub(crate) const OBSERVER_SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// So many changes in a row give an observer one state each.
pub(crate) const OBSERVER_BURST: u32 = 8;

/// The time between two states of an observer in a longer burst.
pub(crate) const OBSERVER_INTERVAL: Duration = Duration::from_millis(100);

/// The most bytes of earlier lists that a node keeps for the observers of a service.
#[cfg(feature = "embedded")]
pub(crate) const FEED_KEPT_BYTES: usize = 256 << 10;

/// How long a shutdown waits for the work of leaders to end, and then for each revocation.
pub(crate) const SHUTDOWN_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of leases that a shutdown revokes concurrently.
pub(crate) const SHUTDOWN_RELEASES_MAX: usize = 128;

/// The number of holders and waiting clients of a remote handle that have watches of their own.
pub(crate) const REMOTE_OWN_WATCHES_MAX: usize = 32;

/// How often each further one reads its key, besides the watch that it shares.
pub(crate) const SHARED_WATCH_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The number of possible states of a rate limiter's bucket for which one attempt is prepared.
pub(crate) const RATE_STEPS_MAX: u64 = 100;

/// The largest assumed lag of the replicated clock that a rate limiter uses, in milliseconds. This is several times its
/// real lag while any key or lease can expire.
pub(crate) const RATE_CLOCK_LAG_MAX: u64 = 300;

/// How long a remote handle uses a position of the log for the ids of its writes. After half of this time, one write
/// fetches a new position.
pub(crate) const WRITE_POSITION_AGE_MAX: Duration = Duration::from_secs(4);

/// The maximum number of items in all lists of one call from a remote handle.
#[cfg(feature = "embedded")]
pub(crate) const CALL_ITEMS_MAX: usize = 16_384;

/// The memory for the small calls that one guest of a shared directory has in flight. Further calls wait.
pub const GUEST_BYTES: usize = 1 << 20;

/// The most guests of one owner. Its memory for requests and its limit of open files can allow fewer.
#[cfg(feature = "embedded")]
pub(crate) const GUESTS_MAX: usize = 1_024;

/// How often a node that serves calls checks whether it is cut off from its cluster.
#[cfg(feature = "embedded")]
pub(crate) const CUT_OFF_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often a node confirms an idle watch of a remote handle.
pub(crate) const REMOTE_WATCH_HEARTBEAT: Duration = Duration::from_secs(2);

/// How long a remote watch may be silent before the handle continues it on another node.
pub(crate) const REMOTE_WATCH_SILENCE_MAX: Duration = Duration::from_secs(7);

/// The pause before a remote watch tries all nodes again.
pub(crate) const REMOTE_WATCH_PAUSE: Duration = Duration::from_millis(200);

/// The maximum number of compares and writes in the commit of a closure. Each row that it reads or writes counts once,
/// and each row that it lists or inserts counts twice. A lookup or a count also counts once.
pub const TRANSACTION_PARTS_MAX: usize = concord_core::limits::FLAT_TXN_PARTS_MAX;

/// The maximum number of rows that the closure of a transaction reads, even if it writes nothing.
pub(crate) const TRANSACTION_READS_MAX: usize = 100_000;

/// After a conflict with another handle, a transaction pauses for up to this multiple of the duration of its attempt.
pub(crate) const TRANSACTION_PAUSE_ATTEMPTS: u32 = 8;

/// The longest such pause.
pub(crate) const TRANSACTION_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The longest pause of a transaction or of `Table::update` after a conflict, unless its attempts are slow.
pub(crate) const UPDATE_PAUSE_MAX: Duration = Duration::from_millis(64);

/// How often `ensure_index` reads the progress of an index.
pub(crate) const INDEX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The longest id of a job.
pub(crate) const JOB_ID_BYTES_MAX: usize = 255;

/// The most attempts of a job. A larger number would need more bytes, which a full store refuses.
pub(crate) const JOB_ATTEMPTS_MAX: u32 = 100;

/// A job is dead when this many of its attempts have ended with the loss of their worker.
pub(crate) const JOB_CRASHES_MAX: u32 = 3;

/// The stored part of the error of a job.
pub(crate) const JOB_ERROR_BYTES_MAX: usize = 512;

/// The most jobs that one worker runs at a time.
pub(crate) const JOB_CONCURRENCY_MAX: usize = 10_000;

/// How long the closure of a cancelled job may continue before its worker drops it.
pub(crate) const JOB_CANCEL_GRACE: Duration = Duration::from_secs(5);

/// The most jobs on a page, dead or not.
pub(crate) const DEAD_JOBS_PAGE_MAX: usize = 100;

/// The most queues in a list.
pub const QUEUES_LISTED_MAX: usize = 1_000;

/// The most schedules of a queue.
pub(crate) const SCHEDULES_MAX: u64 = 1_000;

/// The longest name of a schedule, and the longest cron expression.
pub(crate) const SCHEDULE_TEXT_BYTES_MAX: usize = 200;

/// The default limit of a mirror's size: its keys and values, and [`MIRROR_RECORD_BYTES`] for each record.
pub(crate) const MIRROR_BYTES_DEFAULT: usize = 64 << 20;

/// What a record counts against the limit of a mirror, besides its key and value.
pub const MIRROR_RECORD_BYTES: usize = 256;

/// How often a mirror without changes learns the revision of its node.
pub(crate) const MIRROR_PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// How often a mirror compares its revision with that of the leader, and the timeout of that read.
pub(crate) const MIRROR_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The most that a mirror adds to that interval while the rate of its tenant refuses its checks.
pub(crate) const MIRROR_CHECK_JITTER_MAX: Duration = Duration::from_secs(16);

/// A mirror is stale if the last revision of the leader that it has reached is older than this.
pub(crate) const MIRROR_PROOF_AGE_MAX: Duration = Duration::from_secs(5);

/// A mirror above its size limit pauses this many times as long as its last attempt took.
pub(crate) const MIRROR_TOO_LARGE_PAUSES: u32 = 10;

/// The pause before a mirror reads its prefix again.
pub(crate) const MIRROR_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long `Concord::from_env` waits for an embedded node to become ready.
#[cfg(feature = "embedded")]
pub(crate) const SETUP_READY_TIMEOUT: Duration = Duration::from_secs(60);

/// How much longer the start of a node waits while an instance loads the archive.
#[cfg(feature = "embedded")]
pub(crate) const SETUP_LOAD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10 * 60);
