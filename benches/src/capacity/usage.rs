//! What a process and its directory use, as Linux reports it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use concord_launch::Pid;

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

/// Returns the bytes that a process has caused to be written to the disk, in whole pages.
pub(super) fn written_bytes(pid: Pid) -> Result<u64, String> {
    number(pid, "io", "write_bytes:")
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
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}
