//! Small files that are replaced as a whole, such as the identity and the promises made while a cluster forms.
//!
//! A file is written under a temporary name, synced and renamed over the old one. Then the directory is synced. So
//! the file holds the old or the new content, never a mixture, and any error in it is real damage (I18).
//!
//! ```text
//! magic 8 │ version u32 │ body length u32 │ crc32c u32 of everything else │ body
//! ```

use std::io;
use std::path::{Path, PathBuf};

use crate::codec::Decoder;
use crate::ports::{Disk, OpenMode};
use crate::storage_error::StorageError;

/// The suffix of temporary files, which an interrupted write can leave behind.
pub(crate) const TEMPORARY: &str = ".tmp";
const HEADER_BYTES: usize = 20;

/// Distinguishes one kind of small file from another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    pub(crate) magic: [u8; 8],
    /// The version to write, and the newest version that can be read.
    pub(crate) version: u32,
    /// The largest body.
    pub(crate) bytes_max: usize,
}

/// Writes `body` to `path` durably, and replaces the previous content.
pub(crate) fn write(disk: &dyn Disk, path: &Path, kind: Kind, body: &[u8]) -> Result<(), StorageError> {
    let limit_bytes = kind.bytes_max;
    let too_large = || StorageError::TooLarge {
        what: "small file",
        size_bytes: body.len(),
        limit_bytes,
    };
    if body.len() > limit_bytes {
        return Err(too_large());
    }
    let len = u32::try_from(body.len()).map_err(|_| too_large())?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
    bytes.extend_from_slice(&kind.magic);
    bytes.extend_from_slice(&kind.version.to_le_bytes());
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(&checksum(&bytes, body).to_le_bytes());
    bytes.extend_from_slice(body);

    let temporary = temporary_name(path);
    let failed = |action, error| StorageError::io(action, &temporary, 0, error);
    if disk.exists(&temporary).map_err(|e| failed("look for", e))? {
        disk.remove(&temporary).map_err(|e| failed("remove", e))?;
    }
    let file = disk
        .open(&temporary, OpenMode::Create)
        .map_err(|e| failed("create", e))?;
    file.write_all_at(&bytes, 0).map_err(|e| failed("write", e))?;
    file.sync_data().map_err(|e| failed("sync", e))?;
    drop(file);
    disk.rename(&temporary, path)
        .map_err(|e| StorageError::io("rename to", path, 0, e))?;
    sync_parent(disk, path)
}

/// Reads the body of the file at `path`. `None`: there is no such file.
pub(crate) fn read(disk: &dyn Disk, path: &Path, kind: Kind) -> Result<Option<Vec<u8>>, StorageError> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::io("open", path, 0, error)),
    };
    let failed = |error| StorageError::io("read", path, 0, error);
    let stored = usize::try_from(file.len().map_err(failed)?).unwrap_or(usize::MAX);
    let mut bytes = vec![0; stored.min(HEADER_BYTES + kind.bytes_max + 1)];
    let len = file.read_at(&mut bytes, 0).map_err(failed)?;
    bytes.truncate(len);
    parse(path, kind, &bytes).map(Some)
}

fn parse(path: &Path, kind: Kind, bytes: &[u8]) -> Result<Vec<u8>, StorageError> {
    let damaged = |what: &str| StorageError::corrupt(path, 0, what);
    let mut decoder = Decoder::new(bytes);
    let magic: [u8; 8] = decoder.array().map_err(damaged)?;
    let version = decoder.u32().map_err(damaged)?;
    let len = decoder.u32().map_err(damaged)?;
    let stored = decoder.u32().map_err(damaged)?;
    let body = decoder.rest();
    let covered = bytes.get(..HEADER_BYTES - 4).unwrap_or_default();
    // The checksum comes first: a damaged version number must not be reported as "a newer release".
    if magic != kind.magic || stored != checksum(covered, body) {
        return Err(damaged("its checksum does not match"));
    }
    if version > kind.version {
        return Err(StorageError::Version {
            file: path.to_path_buf(),
            found: version,
            supported: kind.version,
        });
    }
    if usize::try_from(len) != Ok(body.len()) {
        return Err(damaged("its length does not match the stored length"));
    }
    Ok(body.to_vec())
}

fn checksum(header: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(header), body)
}

/// Returns the name under which a file is written before it is renamed.
pub(crate) fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY);
    PathBuf::from(name)
}

/// Makes renames and removals in the directory of `path` durable.
pub(crate) fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(disk, parent.unwrap_or(Path::new(".")))
}

/// Makes renames and removals in `directory` durable, also those of a process that ended before it synced them.
pub(crate) fn sync_directory(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    disk.sync_dir(directory)
        .map_err(|e| StorageError::io("sync directory", directory, 0, e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_of_a_single_name_is_the_working_directory() {
        sync_parent(&crate::os::OsDisk, Path::new("backups")).unwrap();
    }
}
