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

/// The id of the last event that a client has received. The stream continues after it.
pub const LAST_EVENT_ID: &str = "last-event-id";
