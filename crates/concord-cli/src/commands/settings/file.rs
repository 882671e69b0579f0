//! Replaces a file atomically. It is never written in place, so a reader sees either the old content or the new.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use concord_raft::os::BackupDisk;
use concord_raft::ports::Disk as _;
use tempfile::TempPath;

use crate::os;
use crate::temporary_file::{self, directory_of};

/// The longest chain of symbolic links, as on Linux.
const LINKS_MAX: usize = 40;

/// Opens a file for reading. Returns `None` if it does not exist.
pub(super) fn open(path: &Path) -> io::Result<Option<File>> {
    // Opening a pipe would wait for a writer.
    match fs::metadata(path) {
        Ok(found) if found.is_file() => File::open(path).map(Some),
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns a new file with this content, and with the mode and the owner of the old one. `None`: the old one has this content.
pub(super) fn candidate(path: &Path, content: &[u8]) -> io::Result<Option<Candidate>> {
    let old = open(path)?;
    if let Some(old) = &old {
        let mut present = Vec::new();
        old.take(content.len() as u64 + 1).read_to_end(&mut present)?;
        if present == content {
            return Ok(None);
        }
    }
    Candidate::new(path, content, old).map(Some)
}

/// A complete file beside the one that it is to replace. Dropping it removes it.
pub(super) struct Candidate {
    /// While it is open, its lock tells other commands that it is no leftover.
    file: Option<File>,
    path: TempPath,
    target: PathBuf,
}

impl Candidate {
    /// Writes a file for this path, or for the target of its link. It has the mode and the owner of `model`, or else is private.
    pub(super) fn new(path: &Path, content: &[u8], model: Option<File>) -> io::Result<Self> {
        let target = target_of(path)?;
        // A program that loads a whole folder must not take it. Some skip hidden names, and others unknown endings.
        let mut hidden = OsString::from(".");
        hidden.push(target.file_name().unwrap_or_default());
        let (mut file, path) = temporary_file::beside(&target.with_file_name(hidden), 0o600)?.into_parts();
        file.write_all(content)?;
        // The model is closed here, because Windows does not replace an open file.
        if let Some(model) = model {
            os::copy_access(&model, &file).map_err(|error| {
                let advice = "its owner and mode cannot be kept: run as its owner and in its group";
                explained(advice, &error)
            })?;
        }
        BackupDisk::sync(&file)?;
        let file = Some(file);
        Ok(Self { file, path, target })
    }

    /// Returns the path for another program. On Windows, the lock of the open file would keep that from reading it.
    pub(super) fn share(&mut self) -> &Path {
        self.file = None;
        &self.path
    }

    /// Replaces the old file.
    pub(super) fn install(self) -> io::Result<()> {
        self.path.persist(&self.target).map_err(|failure| {
            if failure.error.kind() != io::ErrorKind::ResourceBusy {
                return failure.error;
            }
            explained("it is a mount point: mount its folder instead", &failure.error)
        })?;
        // Readers have the new file already. If this fails, a power failure can only bring the old one back.
        let _ = BackupDisk::default().sync_dir(directory_of(&self.target));
        Ok(())
    }
}

fn explained(advice: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{advice} ({error})"))
}

/// Follows symbolic links, also to a file that does not exist yet.
pub(super) fn target_of(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..=LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else {
            return Ok(path);
        };
        path = directory_of(&path).join(target);
    }
    Err(io::Error::other("it has too many levels of symbolic links"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_only_if_its_content_changes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        for (content, is_changed) in [("ab", true), ("ab", false), ("a", true), ("ab", true)] {
            let new = candidate(&path, content.as_bytes()).unwrap();
            assert_eq!(new.map(|new| new.install().unwrap()).is_some(), is_changed);
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(candidate(directory.path(), b"a").is_err());
    }
}
