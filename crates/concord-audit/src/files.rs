//! The files of an audit log. Their names contain unique numbers, so two files can never have the same name
//! (D-AUD-4).
//!
//! ```text
//!   audit-0000000001.jsonl   the oldest remaining file
//!   audit-0000000002.jsonl   the current file
//!   head.json                the recorded end of the log
//!   LOCK                     locked by the node that writes the log
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::backward::Backward;
use super::chain::Hash;
use super::line::Summary;
use crate::limits::{AUDIT_LINE_BYTES_MAX, AUDIT_NUMBER_MAX};

const HEAD: &str = "head.json";
const HEAD_NEW: &str = "head.json.new";
pub(super) const LOCK: &str = "LOCK";

/// One read of this size has a usual header. A search reads the header of every file.
const HEADER_READ_BYTES: usize = 1 << 10;

/// The recorded end of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) file: u64,
    pub(crate) seq: u64,
    pub(crate) hash: Hash,
}

#[derive(Serialize, Deserialize)]
struct StoredHead {
    format: u64,
    log: String,
    file: u64,
    seq: u64,
    hash: String,
}

pub(super) fn path_of(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("audit-{number:010}.jsonl"))
}

/// Returns the existing files, the oldest first.
pub(super) fn list(dir: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_circumfix("audit-", ".jsonl"))
            .filter(|digits| digits.len() >= 10 && digits.bytes().all(|byte| byte.is_ascii_digit()))
            .and_then(|digits| digits.parse().ok())
            .filter(|number| *number <= AUDIT_NUMBER_MAX);
        if let Some(number) = number {
            found.insert(number, entry.path());
        }
    }
    Ok(found)
}

/// Returns `None` if the file was removed by the retention limits.
pub(super) fn open(path: &Path) -> io::Result<Option<fs::File>> {
    match fs::File::open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Creates the directory for this user only, and locks it for this process.
pub(super) fn take(dir: &Path) -> io::Result<fs::File> {
    crate::os::create_private_dirs(dir)?;
    let lock = crate::os::private_file()
        .create(true)
        .truncate(false)
        .open(dir.join(LOCK))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => {
            let message = "another process uses this directory for its audit log";
            Err(io::Error::new(io::ErrorKind::ResourceBusy, message))
        }
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Replaces the head file. It never names a line that is not on disk, so an older head file is still correct after a
/// power failure.
pub(super) fn write_head(dir: &Path, log: &str, head: &Head) -> io::Result<()> {
    let stored = StoredHead {
        format: super::line::FORMAT,
        log: log.to_owned(),
        file: head.file,
        seq: head.seq,
        hash: head.hash.to_string(),
    };
    let new = dir.join(HEAD_NEW);
    let mut file = crate::os::private_file().create(true).truncate(true).open(&new)?;
    io::Write::write_all(&mut file, &serde_json::to_vec(&stored)?)?;
    // Otherwise a power failure can keep the new name and lose the content.
    file.sync_data()?;
    drop(file);
    let is_first = !dir.join(HEAD).exists();
    fs::rename(new, dir.join(HEAD))?;
    if is_first {
        crate::os::open_dir(dir)?.sync_all()?;
    }
    Ok(())
}

/// Returns the name of the log and its recorded end. `None` if there is no readable head file.
pub(super) fn read_head(dir: &Path) -> io::Result<Option<(String, Head)>> {
    let text = match fs::read(dir.join(HEAD)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let Ok(stored) = serde_json::from_slice::<StoredHead>(&text) else {
        return Ok(None);
    };
    if stored.file.max(stored.seq) > AUDIT_NUMBER_MAX {
        return Ok(None);
    }
    Ok(Hash::parse(stored.hash.as_bytes()).map(|hash| {
        let head = Head {
            file: stored.file,
            seq: stored.seq,
            hash,
        };
        (stored.log, head)
    }))
}

/// The fields of a file's first line that are needed to continue or search the log.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct HeaderLine {
    #[serde(default)]
    pub(super) seq: u64,
    pub(super) kind: String,
    pub(super) time: String,
    pub(super) format: u64,
    pub(super) log: String,
    pub(super) file: u64,
    /// Whether the writer ends the file when the clock steps back.
    #[serde(default)]
    pub(super) ordered: bool,
    /// The allowed reads that the file records: `true`, or a list of patterns.
    pub(super) log_reads: Option<serde_json::Value>,
    pub(super) seal: String,
    #[serde(default)]
    pub(super) key_id: String,
    pub(super) previous: String,
}

/// Returns the header of a file. `None` if its first line is not a header.
pub(super) fn read_header(path: &Path) -> io::Result<Option<HeaderLine>> {
    header_of(&fs::File::open(path)?)
}

/// Reads the header of a file that was just opened.
pub(super) fn header_of(file: &fs::File) -> io::Result<Option<HeaderLine>> {
    let mut line = Vec::new();
    BufReader::with_capacity(HEADER_READ_BYTES, file.take(AUDIT_LINE_BYTES_MAX))
        .read_until(b'\n', &mut line)?;
    let header = serde_json::from_slice::<HeaderLine>(&line).ok();
    Ok(header.filter(|header| header.kind == super::line::Kind::Header.name()))
}

/// Returns the header of a file, and its last whole line unless that is damaged. `None` if the file is gone or has no
/// header.
pub(super) fn read_both_ends(path: &Path) -> io::Result<Option<(HeaderLine, Option<Summary>)>> {
    let Some(file) = open(path)? else {
        return Ok(None);
    };
    let Some(header) = header_of(&file)? else {
        return Ok(None);
    };
    let len = file.metadata()?.len();
    let last = Backward::new(file, len).next()?;
    Ok(Some((header, last.and_then(|(_, line)| Summary::parse(&line)))))
}

/// The end of a file.
#[derive(Debug, Default)]
pub(super) struct Ending {
    /// The last line without its line feed.
    pub(super) line: Vec<u8>,
    /// The line before the last one, if there is one.
    pub(super) before: Option<Vec<u8>>,
    /// The number of bytes after the last line, which belong to an unfinished line.
    pub(super) torn_bytes: u64,
    /// The offset where the unfinished line begins. 0: the file has no whole line.
    pub(super) end: u64,
}

/// Reads the end of a file.
pub(super) fn read_ending(path: &Path) -> io::Result<Ending> {
    let file = fs::File::open(path)?;
    let len = file.metadata()?.len();
    let mut lines = Backward::new(file, len);
    let Some((begin, line)) = lines.next()? else {
        return Ok(Ending {
            torn_bytes: len,
            ..Ending::default()
        });
    };
    let end = begin + line.len() as u64 + 1;
    Ok(Ending {
        line,
        before: lines.next()?.map(|(_, line)| line),
        torn_bytes: len.saturating_sub(end),
        end,
    })
}
