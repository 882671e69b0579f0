//! Files that get their name only when they are complete.
//!
//! Two commands may write the same path at once. So a temporary name has a random part, and no command can rename the
//! unfinished file of another one.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

const RANDOM_LETTERS: usize = 8;
const SUFFIX: &str = ".concord.tmp";

/// Creates a temporary file beside `path`, with this access mode. It is removed if it is dropped without `persist`.
///
/// First removes the temporary files that killed commands have left for `path`. A running command holds a lock on its file.
pub(crate) fn beside(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let (directory, mut prefix) = (
        directory_of(path),
        OsString::from(path.file_name().unwrap_or_default()),
    );
    prefix.push(".");
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if is_temporary(&entry.file_name(), &prefix) && !is_locked(&entry.path()) {
            // A file that stays does no harm.
            let _ = fs::remove_file(entry.path());
        }
    }
    let file = tempfile::Builder::new()
        .prefix(&prefix)
        .rand_bytes(RANDOM_LETTERS)
        .suffix(SUFFIX)
        .make_in(directory, |path| crate::os::create_new(path, mode))?;
    // Without the lock, another command may remove the file. Its renaming then fails.
    let _ = file.as_file().try_lock();
    Ok(file)
}

fn is_locked(path: &Path) -> bool {
    let is_held = |file: File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    path.is_file() && File::open(path).is_ok_and(is_held)
}

/// Returns the directory that contains `path`.
pub(crate) fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn is_temporary(name: &OsStr, prefix: &OsStr) -> bool {
    let rest = name.as_encoded_bytes().strip_prefix(prefix.as_encoded_bytes());
    rest.and_then(|rest| rest.strip_suffix(SUFFIX.as_bytes()))
        .is_some_and(|random| random.len() == RANDOM_LETTERS)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn concurrent_commands_each_publish_their_own_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("now");
        let [mut first, mut second] = [(); 2].map(|()| beside(&path, 0o600).unwrap());
        first.write_all(b"first").unwrap();
        first.persist(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");
        second.write_all(b"new").unwrap();
        second.persist(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn only_the_leftovers_of_the_same_path_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let leave = |name| {
            beside(&directory.path().join(name), 0o600)
                .unwrap()
                .keep()
                .unwrap()
                .1
        };
        let users = directory.path().join("now.20260101.tmp");
        fs::write(&users, "").unwrap();
        let left = [leave("now"), leave("now.old"), users];
        drop(beside(&directory.path().join("now"), 0o600).unwrap());
        assert_eq!(left.map(|path| path.exists()), [false, true, true]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
