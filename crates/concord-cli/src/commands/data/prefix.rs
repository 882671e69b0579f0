//! Recognizes a prefix that probably covers other keys than its user means.

use crate::error::CliError;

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

/// Rejects such a prefix for a command that deletes or overwrites its keys, unless `--open-prefix` accepts it.
pub(super) fn check_destructive(prefix: &str, accepts_open: bool) -> Result<(), CliError> {
    if accepts_open {
        return Ok(());
    }
    check_closed(prefix)
        .map_err(|reason| CliError::Usage(format!("{reason}, or include them with --open-prefix")))
}

/// Rejects a prefix that looks like a glob. Call it only if it has selected no key, because keys can contain a `*`.
pub(super) fn check_no_pattern(prefix: &str) -> Result<(), CliError> {
    if !prefix.ends_with('*') {
        return Ok(());
    }
    let remedy = match prefix.trim_end_matches('*') {
        "" => "leave it out for all keys".to_owned(),
        meant => format!("use `{meant}`"),
    };
    Err(CliError::Usage(format!(
        "no key begins with `{prefix}`, and a prefix is no pattern: {remedy}"
    )))
}
