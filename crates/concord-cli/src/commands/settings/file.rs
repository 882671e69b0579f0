//! Replaces a file atomically. It is never written in place, so a reader sees either the old content or the new.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use concord_raft::os::BackupDisk;
use concord_raft::ports::Disk as _;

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

/// Gives a file this content, and keeps its mode and owner. Returns whether the content has changed.
pub(super) fn update(path: &Path, content: &[u8]) -> io::Result<bool> {
    let old = open(path)?;
    if let Some(old) = &old {
        let mut present = Vec::new();
        old.take(content.len() as u64 + 1).read_to_end(&mut present)?;
        if present == content {
            return Ok(false);
        }
    }
    replace(path, content, old)?;
    Ok(true)
}

/// Puts a new file at the path, or at the target of its link. It has the mode and the owner of `model`, or else is private.
pub(super) fn replace(path: &Path, content: &[u8], model: Option<File>) -> io::Result<()> {
    let target = target_of(path)?;
    let mut new = temporary_file::beside(&target, 0o600)?;
    new.as_file_mut().write_all(content)?;
    // The model is closed here, because Windows does not replace an open file.
    if let Some(model) = model {
        os::copy_access(&model, new.as_file()).map_err(|error| {
            let advice = "its owner and mode cannot be kept: run as its owner and in its group";
            explained(advice, &error)
        })?;
    }
    BackupDisk::sync(new.as_file())?;
    new.persist(&target).map_err(|failure| {
        if failure.error.kind() != io::ErrorKind::ResourceBusy {
            return failure.error;
        }
        explained("it is a mount point: mount its folder instead", &failure.error)
    })?;
    // Readers have the new file already. If this fails, a power failure can only bring the old one back.
    let _ = BackupDisk::default().sync_dir(directory_of(&target));
    Ok(())
}

fn explained(advice: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{advice} ({error})"))
}

/// Follows symbolic links, also to a file that does not exist yet.
fn target_of(path: &Path) -> io::Result<PathBuf> {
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
            assert_eq!(update(&path, content.as_bytes()).unwrap(), is_changed);
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(update(directory.path(), b"a").is_err());
    }
}
