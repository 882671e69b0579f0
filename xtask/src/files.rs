//! Files and directories of the commands, and what keeps two runs apart: locks and private directories.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::{Failure, shell};

pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    make_parent(to)?;
    fs::copy(from, to)
        .map(drop)
        .map_err(|error| format!("cannot copy {} to {}: {error}", from.display(), to.display()))
}

pub(crate) fn write(to: &Path, text: &str) -> Result<(), Failure> {
    make_parent(to)?;
    fs::write(to, text).map_err(|error| format!("cannot write {}: {error}", to.display()))
}

fn make_parent(path: &Path) -> Result<(), Failure> {
    make_directory(path.parent().unwrap_or(path))
}

pub(crate) fn make_directory(path: &Path) -> Result<(), Failure> {
    fs::create_dir_all(path).map_err(|error| format!("cannot create {}: {error}", path.display()))
}

pub(crate) fn executable(path: &Path) -> Result<(), Failure> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("cannot change {}: {error}", path.display()))
}

/// Returns the sorted names in a directory, without the hidden ones.
pub(crate) fn names(directory: &Path) -> Result<Vec<String>, Failure> {
    let failure = |error| format!("cannot read {}: {error}", directory.display());
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(failure)? {
        names.push(entry.map_err(failure)?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    Ok(names)
}

/// Waits until no other process has locked this path. The lock ends when the result is dropped.
pub(crate) fn lock(path: &Path) -> Result<File, Failure> {
    let failure = |error| format!("cannot lock {}: {error}", path.display());
    make_parent(path)?;
    let file = File::create(path).map_err(failure)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            shell::say(&format!(
                "waiting for another run, which holds {}",
                path.display()
            ));
            file.lock().map_err(failure)?;
        }
        Err(TryLockError::Error(error)) => return Err(failure(error)),
    }
    Ok(file)
}

/// A hidden directory that no other run uses. Dropping it removes it.
pub(crate) struct Staging(PathBuf);

impl Staging {
    pub(crate) fn inside(parent: &Path) -> Result<Self, Failure> {
        make_directory(parent)?;
        let mut number = 0_u32;
        loop {
            let path = parent.join(format!(".staging-{}-{number}", std::process::id()));
            match fs::create_dir(&path) {
                Ok(()) => return Ok(Self(path)),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                Err(error) => return Err(format!("cannot create {}: {error}", path.display())),
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(failure) = shell::remove(&self.0) {
            shell::say(&failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_staging_directory_is_private_hidden_and_temporary() {
        let parent = Staging::inside(&std::env::temp_dir()).unwrap();
        let [one, other] = [(); 2].map(|()| Staging::inside(parent.path()).unwrap());
        write(&one.path().join("file"), "one").unwrap();
        write(&other.path().join("file"), "other").unwrap();
        let gone = other.path().to_owned();
        drop(other);
        assert!(!gone.exists());
        assert_eq!(read(&one.path().join("file")).unwrap(), "one");
        assert!(names(parent.path()).unwrap().is_empty());
    }

    #[test]
    fn a_lock_excludes_a_second_holder() {
        let directory = Staging::inside(&std::env::temp_dir()).unwrap();
        let path = directory.path().join("new/lock");
        let _held = lock(&path).unwrap();
        let second = File::open(&path).unwrap().try_lock();
        assert!(matches!(second, Err(TryLockError::WouldBlock)));
    }
}
