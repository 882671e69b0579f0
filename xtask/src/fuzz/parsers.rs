//! The parsers that get generated input.

use crate::Failure;

/// Each parser with its tests. The name of such a test begins with `any_`.
pub(super) const PARSERS: [(&str, &[&str]); 13] = [
    ("http", &["any_request_is_answered"]),
    ("calls", &["any_batch_of_calls_is_answered_or_refused"]),
    ("configuration", &["any_configuration_file_is_loaded_or_refused"]),
    ("queries", &["any_query_is_answered_or_refused"]),
    ("expressions", &["any_text_is_an_expression_or_refused"]),
    ("patterns", &["any_text_is_a_pattern_or_refused"]),
    ("gossip", &["any_packet_with_a_valid_proof_is_read_or_refused"]),
    (
        "cursors",
        &[
            "any_cursor_or_stored_filter_is_read_or_refused",
            "any_cursor_continues_a_query_or_is_refused",
        ],
    ),
    (
        "commands",
        &[
            "any_request_is_applied_or_rejected",
            "any_bytes_are_a_reply_a_batch_or_refused",
        ],
    ),
    (
        "snapshot",
        &[
            "any_snapshot_is_restored_or_refused",
            "any_snapshot_file_is_read_or_refused",
        ],
    ),
    (
        "backup",
        &[
            "any_backup_file_is_restored_or_refused",
            "any_backup_with_valid_checksums_is_restored_or_refused",
        ],
    ),
    (
        "log",
        &[
            "any_record_with_a_valid_checksum_is_read_or_refused",
            "any_log_file_is_recovered_or_refused",
        ],
    ),
    (
        "peers",
        &[
            "any_frame_is_read_or_refused",
            "any_hello_is_answered_or_refused",
            "any_message_is_read_or_refused",
        ],
    ),
];

/// Rejects an unknown parser before the build, which takes minutes.
pub(super) fn check_name(name: &str) -> Result<(), Failure> {
    let names = PARSERS.map(|(name, _)| name);
    if names.contains(&name) {
        return Ok(());
    }
    Err(format!(
        "there is no parser `{name}`: use one of {}",
        names.join(", ")
    ))
}
