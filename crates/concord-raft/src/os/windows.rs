//! Files, limits and the clock on Windows.
//!
//! New files and directories inherit the access list of their parent. The standard library opens files so that they can
//! be renamed and removed while they are open. A directory with an open file cannot be renamed.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Without this flag, `CreateFile` opens no directory.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

pub(super) fn create_private_dirs(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(super) fn private_file() -> OpenOptions {
    OpenOptions::new()
}

/// Opens a directory for `FlushFileBuffers`, which needs the right to write.
pub(super) fn open_dir(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS)
        .open(path)
}

/// Also moves the position of the file, which no caller uses.
pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buffer, offset)
}

pub(super) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut written = 0;
    while let Some(rest) = bytes.get(written..).filter(|rest| !rest.is_empty()) {
        match file.seek_write(rest, offset.saturating_add(written as u64))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => written += count,
        }
    }
    Ok(())
}

pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    fs4::available_space(path).ok()
}

pub(super) fn open_files_max() -> Option<u64> {
    None
}

/// `Instant` reads the performance counter, which counts sleep.
pub(super) fn uptime() -> Option<Duration> {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    Some(FIRST.elapsed())
}
