//! All limits of this crate. Those that it shares with the other interfaces are in [`concord_kv::limits`].

use std::time::Duration;

use concord_core::limits::LONG_KEY_BYTES_MAX;
use concord_kv::config::{ConfigError, EtcdConfig};

/// The maximum of `etcd.request_bytes_max`: half of what one log entry can contain.
const REQUEST_BYTES_MAX: usize = 32 << 20;

/// The bytes by which a message can exceed the limit of a request, as in etcd.
const ENCODING_BYTES: usize = 512 << 10;

/// The largest message of a client without a token. A login, a health check and the start of a watch are smaller.
pub(crate) const WITHOUT_TOKEN_BYTES_MAX: usize = 16 << 10;

/// The number of values in a message of the JSON gateway. A value takes a
/// hundred times more memory when it is parsed than as text.
pub(crate) const JSON_VALUES_MAX: usize = 32_768;

/// The memory that the JSON gateway needs to convert a request, as a multiple of its text: that text, its values, and the
/// message in two forms.
pub(crate) const JSON_REQUEST_COPIES: usize = 5;

/// The longest name or other text that an error or the audit log quotes.
pub(crate) const QUOTED_BYTES_MAX: usize = 1 << 10;

/// The memory that the JSON gateway needs for an answer, as a multiple of its message: the message and growing text.
pub(crate) const JSON_ANSWER_COPIES: u8 = 4;

/// The largest answer: the limit of etcd and of its clients.
pub(crate) const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// The number of keys that a transaction without writes may visit. For one with writes, the limit is
/// [`concord_core::limits::TXN_KEYS_MAX`].
pub(crate) const READ_TXN_KEYS_MAX: usize = 1_000_000;

/// The levels of a transaction, with the outermost one. The decoder allows 100 levels of messages, and each takes two.
pub(crate) const TXN_LEVELS_MAX: usize = 50;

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

/// How long a client can stand still, as in etcd. The client for Go does not resume its watches after a missed ping. If
/// the host of a client is gone, TCP ends the connection much earlier, because nothing acknowledges the ping.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);

/// The limits that are settings: see the fields of [`EtcdConfig`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestLimits {
    pub(crate) key_bytes: usize,
    pub(crate) request_bytes: usize,
    /// The longest list of a transaction reduces this limit for the transactions in it.
    pub(crate) operations: usize,
}

impl RequestLimits {
    pub(crate) const fn of(config: &EtcdConfig) -> Self {
        Self {
            key_bytes: config.key_bytes_max,
            request_bytes: config.request_bytes_max,
            operations: config.txn_operations_max,
        }
    }

    pub(crate) fn check(self) -> Result<(), ConfigError> {
        for (setting, value, max) in [
            ("etcd.key_bytes_max", self.key_bytes, LONG_KEY_BYTES_MAX),
            ("etcd.request_bytes_max", self.request_bytes, REQUEST_BYTES_MAX),
        ] {
            if !(1..=max).contains(&value) {
                return Err(ConfigError::invalid(setting, format!("must be 1 to {max} bytes")));
            }
        }
        if self.operations == 0 {
            return Err(ConfigError::invalid(
                "etcd.txn_operations_max",
                "must be at least 1",
            ));
        }
        Ok(())
    }

    /// Returns the size of the largest message of gRPC.
    pub(crate) const fn message_bytes(self) -> usize {
        self.request_bytes.saturating_add(ENCODING_BYTES)
    }
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self::of(&EtcdConfig::new(""))
    }
}
