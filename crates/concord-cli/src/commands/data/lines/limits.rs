//! How large an input may be. With little memory the limits are lower, so that a large input gets an error and does not
//! abort the process.

use std::sync::LazyLock;

use concord_kv::limits::BODY_BYTES_MAX;
use concord_raft::os::usable_memory_bytes;

use crate::error::CliError;

/// The largest file of a format that is read whole.
pub(super) const WHOLE_BYTES_MAX: usize = 8 << 20;
/// The memory for each byte of a record. It is copied several times before it is sent, and buffers grow by doubling.
const MEMORY_PER_RECORD_BYTE: usize = 16;

static MEMORY_BYTES: LazyLock<usize> = LazyLock::new(|| {
    let bytes = usable_memory_bytes().and_then(|bytes| usize::try_from(bytes).ok());
    bytes.unwrap_or(usize::MAX)
});

/// Returns the size of the largest record, as JSON.
pub(super) fn record_bytes_max() -> usize {
    BODY_BYTES_MAX.min(*MEMORY_BYTES / MEMORY_PER_RECORD_BYTE)
}

/// Rejects a record or row that has grown beyond [`record_bytes_max`].
pub(super) fn check_record(what: &str, line: usize, bytes: usize) -> Result<(), CliError> {
    let bytes_max = record_bytes_max();
    if bytes <= bytes_max {
        return Ok(());
    }
    let mut message = format!("line {line}: the {what} has more than {bytes_max} bytes");
    if bytes_max < BODY_BYTES_MAX {
        message += &format!(", the limit with {} MiB of memory", *MEMORY_BYTES >> 20);
    }
    Err(CliError::request("value_too_large", message))
}

/// Rejects a text whose parser may need too much memory. `cost` estimates that memory for each byte.
pub(super) fn check_memory(text: &[u8], cost: fn(u8) -> usize) -> Result<(), CliError> {
    let parser_bytes = text
        .iter()
        .fold(0_usize, |sum, byte| sum.saturating_add(cost(*byte)));
    // A third of the memory is for the program and its requests.
    let needed_bytes = parser_bytes.saturating_add(parser_bytes / 2);
    if needed_bytes <= *MEMORY_BYTES {
        return Ok(());
    }
    let message = format!(
        "this file may need {} MiB of memory, and the limit is {} MiB: split it, or use records in JSON or CSV",
        needed_bytes.div_ceil(1 << 20),
        *MEMORY_BYTES >> 20
    );
    Err(CliError::request("value_too_large", message))
}
