//! What differs between operating systems.

use std::fs::Metadata;

/// Returns the permissions of a file for its owner, its group and others.
#[cfg(unix)]
pub(crate) fn mode_of(file: &Metadata) -> Option<u32> {
    Some(std::os::unix::fs::MetadataExt::mode(file) & 0o777)
}

/// Windows has access lists instead, which are not checked.
#[cfg(not(unix))]
pub(crate) fn mode_of(_: &Metadata) -> Option<u32> {
    None
}
