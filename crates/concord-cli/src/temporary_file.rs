//! Files that get their name only when they are complete.
//!
//! Two commands may write the same path at once. So a temporary name has a random part, and no command can rename the
//! unfinished file of another one.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::{fs, io};

use tempfile::NamedTempFile;

const RANDOM_LETTERS: usize = 8;
const SUFFIX: &str = ".concord.tmp";

/// Creates a temporary file beside `path`, with this access mode. It is removed if it is dropped without `persist`.
///
/// First removes the temporary files that killed commands have left for `path`. A command that still writes one fails
/// when it renames the file.
pub(crate) fn beside(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let (directory, mut prefix) = (
        directory_of(path),
        OsString::from(path.file_name().unwrap_or_default()),
    );
    prefix.push(".");
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if is_temporary(&entry.file_name(), &prefix) {
            // A file that stays does no harm.
            let _ = fs::remove_file(entry.path());
        }
    }
    tempfile::Builder::new()
        .prefix(&prefix)
        .rand_bytes(RANDOM_LETTERS)
        .suffix(SUFFIX)
        .make_in(directory, |path| crate::os::create_new(path, mode))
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
    fn a_command_never_publishes_the_unfinished_file_of_another() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("now");
        fs::write(&path, "old").unwrap();
        let first = beside(&path, 0o600).unwrap();
        let mut second = beside(&path, 0o600).unwrap();
        first.persist(&path).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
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
