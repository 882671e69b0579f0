//! How large an input may be. With little memory the limits are lower, so that a large input gets an error and does not
//! abort the process.

use std::path::Path;
use std::sync::LazyLock;

use concord_core::limits::DOCUMENT_DEPTH_MAX;
use concord_kv::limits::BODY_BYTES_MAX;
use concord_raft::os::usable_memory_bytes;

use super::cost::Cost;
use crate::error::CliError;
use crate::os::{data_addresses_bytes, limits_addresses};

/// The largest file of a format that is read whole.
pub(super) const WHOLE_BYTES_MAX: usize = 8 << 20;
/// The memory of the program without its input.
const PROGRAM_BYTES: usize = 16 << 20;
/// A page of large values has up to 32 MiB. With the blocks that its buffer has outgrown, it takes four times as much,
/// and a comparison can have a page on each side.
const PAGES_MEMORY_BYTES_MIN: usize = 384 << 20;

static MEMORY_BYTES: LazyLock<usize> = LazyLock::new(|| {
    let least = usable_memory_bytes()
        .into_iter()
        .chain(data_addresses_bytes())
        .min();
    let bytes = least.and_then(|bytes| usize::try_from(bytes).ok());
    bytes.unwrap_or(usize::MAX)
});

/// The size of the largest record, as JSON. It is copied five times before it is sent. A limit on addresses also counts
/// the unused half of a buffer that has doubled.
static RECORD_BYTES_MAX: LazyLock<usize> =
    LazyLock::new(|| BODY_BYTES_MAX.min(*MEMORY_BYTES / if limits_addresses() { 12 } else { 6 }));

/// Returns the most bytes that the keys of a nested file may have together.
pub(super) fn key_bytes_max() -> usize {
    (BODY_BYTES_MAX / 2).min(*MEMORY_BYTES / 4)
}

/// Returns the most bytes that aliases and merge keys may add to a YAML file. As records, they need several times as many.
pub(super) fn alias_bytes_max() -> usize {
    WHOLE_BYTES_MAX.min(*MEMORY_BYTES / 32)
}

/// Rejects a nesting with more levels than a document may have. The outermost level is 1.
pub(super) fn check_depth(line: usize, depth: usize) -> Result<(), String> {
    if depth <= DOCUMENT_DEPTH_MAX {
        return Ok(());
    }
    Err(format!(
        "line {line}: the settings are nested more than {DOCUMENT_DEPTH_MAX} levels deep"
    ))
}

/// Rejects a record or row that has grown beyond [`RECORD_BYTES_MAX`].
pub(super) fn check_record(what: &str, line: usize, bytes: usize) -> Result<(), CliError> {
    let bytes_max = *RECORD_BYTES_MAX;
    if bytes <= bytes_max {
        return Ok(());
    }
    let mut message = format!("line {line}: the {what} has more than {bytes_max} bytes");
    if bytes_max < BODY_BYTES_MAX {
        message += &format!(", the limit with {} MiB of memory", *MEMORY_BYTES >> 20);
    }
    Err(CliError::request("value_too_large", message))
}

/// Returns whether a limit on addresses may leave no room for a full page of a scan, beside the input.
pub(crate) fn lacks_room_for_pages() -> bool {
    limits_addresses() && *MEMORY_BYTES < PAGES_MEMORY_BYTES_MIN
}

/// Rejects whole files whose records together are too large. `last` is the file that was added last.
pub(super) fn check_files(last: &Path, bytes: usize) -> Result<(), CliError> {
    // Unlike a record, the files stay in memory, and their stored values arrive in a buffer that doubles.
    let bytes_max = if limits_addresses() {
        BODY_BYTES_MAX.min(*MEMORY_BYTES / 16)
    } else {
        *RECORD_BYTES_MAX
    };
    if bytes <= bytes_max {
        return Ok(());
    }
    let mut message = format!(
        "with {}, the files take more than {bytes_max} bytes as JSON",
        last.display()
    );
    if bytes_max < BODY_BYTES_MAX {
        message += &format!(", the limit with {} MiB of memory", *MEMORY_BYTES >> 20);
    }
    Err(CliError::request(
        "value_too_large",
        message + ": import fewer or smaller files",
    ))
}

/// Returns the memory that the data of a command may take.
pub(crate) fn available_bytes() -> usize {
    // The smallest processes need less than the usual program, and must still read a short file.
    let program_bytes = PROGRAM_BYTES.min(*MEMORY_BYTES / 2);
    let unused_bytes = if limits_addresses() { *MEMORY_BYTES / 8 } else { 0 };
    *MEMORY_BYTES - program_bytes - unused_bytes
}

/// Rejects a text whose parser needs too much memory.
pub(super) fn check_memory(text: &[u8], cost: Cost) -> Result<(), CliError> {
    let bytes_max = available_bytes();
    if cost(text, bytes_max) <= bytes_max {
        return Ok(());
    }
    let message = format!(
        "this file needs too much memory, and the limit is {} MiB: split it, or use records in JSON or CSV",
        *MEMORY_BYTES >> 20
    );
    Err(CliError::request("value_too_large", message))
}
