//! Recognizes a prefix that probably covers more keys than its user means.

/// Fails with the reason if a prefix does not end with a separator.
pub(crate) fn check_closed(prefix: &str) -> Result<(), String> {
    if prefix.ends_with(char::is_alphanumeric) {
        return Err(format!(
            "the prefix `{prefix}` ends in a letter or digit, so it also covers keys such as `{prefix}-old/a`: end it \
             with its separator, as in `{prefix}/`"
        ));
    }
    Ok(())
}
