//! What differs between operating systems. On Windows, new files inherit the access list of their directory.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::path::Path;

/// Whether a file that was opened for appending can be truncated. Windows denies that.
pub(crate) const CAN_CUT_APPENDED: bool = cfg!(unix);

/// Creates a directory and its parents for this user only.
pub(crate) fn create_private_dirs(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Returns options for writing files that only this user can access.
pub(crate) fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Opens a directory in order to sync it.
pub(crate) fn open_dir(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(windows)]
    {
        const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
        std::os::windows::fs::OpenOptionsExt::custom_flags(options.write(true), FILE_FLAG_BACKUP_SEMANTICS);
    }
    options.read(true).open(path)
}
