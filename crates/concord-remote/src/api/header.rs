//! The names of headers, in lower case.

/// The revision that a response shows. Every response of a node has it, and responses of other servers do not.
pub const REVISION: &str = "x-concord-revision";

/// The id of the node's cluster, as 32 hexadecimal digits. Responses to calls have it from release 0.4.0 on.
pub const CLUSTER: &str = "x-concord-cluster";

/// The idempotency key of a write. A retry with the same key returns the first response instead of applying the write
/// again.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// With `true`, a client with its own lease keeps its place in the queue of a lock or an election when its `wait` is over.
pub const STAY_QUEUED: &str = "x-concord-stay-queued";

/// In the download of a new backup, which is always plain: the id of the key with which the node encrypts its own backups,
/// or [`NO_BACKUP_KEY`].
pub const BACKUP_KEY: &str = "x-concord-backup-key";
/// The value of [`BACKUP_KEY`] from a node without a key.
pub const NO_BACKUP_KEY: &str = "none";

/// The id of the last event that a client has received. The stream continues after it.
pub const LAST_EVENT_ID: &str = "last-event-id";
