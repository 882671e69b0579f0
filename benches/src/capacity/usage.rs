//! What a process and its directory use, as Linux reports it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use concord_launch::Pid;
use rustix::fs::{major, minor};

/// The unit in which Linux counts the space of a file and the writes of a device.
const SECTOR_BYTES: u64 = 512;
/// The place of the written sectors in the statistics of a device.
const WRITTEN_SECTORS_FIELD: usize = 6;

/// The resident memory of a process, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Memory {
    pub(super) resident: u64,
    /// The part that belongs to no file, so the system cannot take it back.
    pub(super) anonymous: u64,
    /// The most since the start.
    pub(super) peak: u64,
}

pub(super) fn memory(pid: Pid) -> Result<Memory, String> {
    let bytes = |name| number(pid, "status", name).map(|kib| kib << 10);
    Ok(Memory {
        resident: bytes("VmRSS:")?,
        anonymous: bytes("RssAnon:")?,
        peak: bytes("VmHWM:")?,
    })
}

/// Returns the bytes that a process has caused to be written to the disk. Linux counts whole units of its cache, which can
/// have many pages, so the count is too high for small writes.
pub(super) fn written_bytes(pid: Pid) -> Result<u64, String> {
    number(pid, "io", "write_bytes:")
}

/// Returns the bytes that all programs have written to the device of a directory, after their pending writes.
pub(super) fn device_bytes(directory: &Path) -> Result<u64, String> {
    rustix::fs::sync();
    let found = rustix::fs::stat(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let path = format!(
        "/sys/dev/block/{}:{}/stat",
        major(found.st_dev),
        minor(found.st_dev)
    );
    let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let sectors = text.split_whitespace().nth(WRITTEN_SECTORS_FIELD);
    let sectors = sectors.and_then(|sectors| sectors.parse::<u64>().ok());
    sectors
        .map(|sectors| sectors * SECTOR_BYTES)
        .ok_or_else(|| format!("{path} has no written sectors"))
}

fn number(pid: Pid, file: &str, name: &str) -> Result<u64, String> {
    let path = format!("/proc/{}/{file}", pid.as_raw_nonzero());
    let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok())
        .ok_or_else(|| format!("{path} has no {name}"))
}

/// Returns the space that the files below a directory take. A file that is removed meanwhile takes none.
pub(super) fn disk_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        Ok(found) => found.blocks() * SECTOR_BYTES,
        Err(_) => 0,
    });
    sizes.sum()
}
