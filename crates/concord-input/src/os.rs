//! What differs between operating systems.

use std::fs::Metadata;

/// The variable that names the home directory.
pub(crate) const HOME: &str = if cfg!(windows) { "USERPROFILE" } else { "HOME" };

/// The device and the inode of a file. They distinguish it from all other files that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId(Option<(u64, u64)>);

impl FileId {
    /// Returns the id of a file. On Windows, all files have the same id: the standard library has no stable access to it.
    pub fn of(file: &Metadata) -> Self {
        #[cfg(unix)]
        let numbers = {
            use std::os::unix::fs::MetadataExt as _;
            Some((file.dev(), file.ino()))
        };
        #[cfg(not(unix))]
        let numbers = {
            let _ = file;
            None
        };
        Self(numbers)
    }
}
