//! A backup that a guest wants to restore. It is too large for a call, so it reaches the owner as a file in the directory.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::admin::restore::GetRestoreProgress;
use crate::concord::{Backend, Concord};
use crate::error::{Error, ErrorKind};
use crate::os;

/// The name of the file has this prefix, a random number and this suffix.
const NAME: (&str, &str) = ("restore-", ".tmp");

/// The file of such a backup. Dropping it removes the file.
#[derive(Debug)]
pub struct GuestUpload {
    directory: PathBuf,
    name: String,
    file: Arc<File>,
}

impl Concord {
    /// Begins the upload of a guest.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not restore; `unsupported` if this is no guest; `storage_failed`.
    #[doc(hidden)]
    pub async fn begin_upload(&self) -> Result<GuestUpload, Error> {
        let directory = match (self.guest(), &self.0) {
            (Some(_), Backend::Remote(remote)) => remote.calls.endpoints().first().map(PathBuf::from),
            (None, _) | (_, Backend::Local(_)) => None,
        };
        let directory = directory.ok_or_else(Error::needs_node)?;
        // This needs the same permission.
        self.administer(GetRestoreProgress).await?;
        let random = u128::from_be_bytes(*concord_node::service::random()?);
        let name = format!("{}{random:032x}{}", NAME.0, NAME.1);
        let file = os::create_for_writers(&directory, &name).map_err(|error| failed(&error))?;
        Ok(GuestUpload {
            directory,
            name,
            file: Arc::new(file),
        })
    }
}

impl GuestUpload {
    /// Appends bytes to the file.
    ///
    /// # Errors
    ///
    /// `storage_failed`.
    pub async fn take(&mut self, bytes: Bytes) -> Result<(), Error> {
        let file = Arc::clone(&self.file);
        let written = concord_node::compression::blocking(move || (&*file).write_all(&bytes)).await?;
        written.map_err(|error| failed(&error))
    }

    /// Returns the name by which a report finds the file.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for GuestUpload {
    fn drop(&mut self) {
        // The next owner removes a file that stays.
        drop(fs::remove_file(self.directory.join(&self.name)));
    }
}

fn failed(error: &io::Error) -> Error {
    let message = format!("cannot store the backup in the data directory: {error}; the store keeps its data");
    Error::new(ErrorKind::StorageFailed, message)
}

fn is_upload(name: &str) -> bool {
    let number = name
        .strip_prefix(NAME.0)
        .and_then(|rest| rest.strip_suffix(NAME.1));
    number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns the path of an upload. A caller can name no other file.
pub(in crate::concord) fn path_of_upload(directory: &Path, name: &str) -> Result<PathBuf, Error> {
    let path = is_upload(name).then(|| directory.join(name));
    path.ok_or_else(|| Error::invalid_request("this is not the name of an uploaded backup"))
}

/// Removes the files that killed guests have left.
pub(super) fn remove_all(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_upload) {
            drop(fs::remove_file(entry.path()));
        }
    }
}
