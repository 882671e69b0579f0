//! All limits of this crate. Those that it shares with the other interfaces are in [`concord_kv::limits`].

/// The largest request that changes data, as in etcd.
pub(crate) const REQUEST_BYTES_MAX: usize = 3 << 19;

/// The largest message of a client without a token. A login, a health check and the start of a watch are smaller.
pub(crate) const WITHOUT_TOKEN_BYTES_MAX: usize = 16 << 10;

/// The number of values in a message of the JSON gateway. The largest transaction has half as many. A value takes a
/// hundred times more memory when it is parsed than as text.
pub(crate) const JSON_VALUES_MAX: usize = 32_768;

/// The memory that the JSON gateway needs for an answer, as a multiple of its message: the message and growing text.
pub(crate) const JSON_ANSWER_COPIES: u8 = 4;

/// The largest answer: the limit of etcd and of its clients.
pub(crate) const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// The number of operations or compares in one list of a transaction. The longest list of a transaction reduces the
/// limit for the transactions in it.
pub(crate) const TXN_OPERATIONS_MAX: usize = 128;

/// The number of compares and operations in a transaction with all nested ones.
pub(crate) const TXN_PARTS_MAX: usize = 1_024;

/// The number of keys that a transaction without writes may visit. For one with writes, the limit is
/// [`concord_core::limits::TXN_KEYS_MAX`].
pub(crate) const READ_TXN_KEYS_MAX: usize = 1_000_000;

/// The number of keys that a read may visit before it continues on another thread.
pub(crate) const INLINE_KEYS_MAX: usize = 1_000;

/// The number of keys that a thread visits in one step of a long read.
pub(crate) const STEP_KEYS_MAX: usize = 100_000;

/// The bytes of records that a thread reads in one step of a long read. The last record may exceed it.
pub(crate) const STEP_BYTES_MAX: usize = 4 << 20;

/// The memory for a record of an answer in addition to its key and value.
pub(crate) const RECORD_BYTES: usize = 64;

/// The largest frame of HTTP/2 that the listener accepts, with its head.
pub(crate) const FRAME_BYTES_MAX: usize = (16 << 10) + 9;
