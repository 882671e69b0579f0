//! The location of a backup that a command reads itself: a file, a pipe or a bucket.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_raft::StorageError;
use concord_raft::backup::{BackupFile, BackupName, BackupRepository, BackupSource, EncryptionKeys};
use concord_raft::ports::ReadAt;

use super::storage;
use crate::error::CliError;
use crate::input::{self, Binary};
use concord_kv::config::BUILD_S3;
use concord_kv::config::S3Config;

/// Opens a file, a pipe, or the object that `s3://BUCKET/PREFIX/NAME` names. The settings of a node determine the
/// access to the bucket. They come from the file `config` and from the environment.
pub(super) fn open(
    place: &Path,
    config: Option<&Path>,
    keys: &EncryptionKeys,
) -> Result<BackupFile, CliError> {
    let Some(url) = place.to_str().filter(|text| S3Config::is_url(text)) else {
        let file =
            input::open_seekable(place).map_err(|error| match error.kind() == io::ErrorKind::NotFound {
                true => CliError::Request {
                    code: "not_found",
                    message: format!("cannot open {}: {error}", place.display()),
                },
                false => CliError::io(format!("cannot read {}", input::name_of(place)), error),
            })?;
        Binary::Backup.check(place, &file)?;
        let name = if input::is_standard(place) {
            input::name_of(place).into()
        } else {
            place.to_owned()
        };
        return of_file(file, name, keys);
    };
    check_s3(url)?;
    let (prefix, name) = url.rsplit_once('/').unwrap_or((url, ""));
    let name = BackupName::parse(name).map_err(|invalid| CliError::Usage(format!("{url}: {invalid}")))?;
    bucket(prefix, config, keys)?.open(&name).map_err(storage)
}

/// Returns the backups under `s3://BUCKET/PREFIX`.
pub(super) fn bucket(
    url: &str,
    config: Option<&Path>,
    keys: &EncryptionKeys,
) -> Result<BackupRepository, CliError> {
    check_s3(url)?;
    match crate::config::bucket(url, config)? {
        Some(s3) => Ok(s3.backups()?.with_keys(keys.clone())),
        None => Err(CliError::Usage(format!("{url} is not a bucket"))),
    }
}

/// Comes first, so that a command does not ask for credentials that it cannot use.
fn check_s3(url: &str) -> Result<(), CliError> {
    if cfg!(not(feature = "s3")) {
        let message = format!("{url}: this program does not support buckets: {BUILD_S3}");
        return Err(CliError::Usage(message));
    }
    Ok(())
}

/// Rejects a bucket where the output must be a file.
pub(super) fn check_file(to: &Path) -> Result<(), CliError> {
    match to.to_str() {
        Some(text) if S3Config::is_url(text) => Err(CliError::Usage(
            "only nodes write backups to a bucket (setting backup.s3.url): run this without --to".to_owned(),
        )),
        _ => Ok(()),
    }
}

/// Reads the header of the backup in an open file. Messages use `name` for it.
pub(super) fn of_file(file: File, name: PathBuf, keys: &EncryptionKeys) -> Result<BackupFile, CliError> {
    let file = Arc::new(file);
    keys.open_source(Arc::new(OpenFile { file, name }))
        .map_err(storage)
}

/// A backup in a file that may have no name.
#[derive(Clone, Debug)]
struct OpenFile {
    file: Arc<File>,
    name: PathBuf,
}

impl BackupSource for OpenFile {
    fn location(&self) -> &Path {
        &self.name
    }

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        Ok(Box::new(self.clone()))
    }
}

impl ReadAt for OpenFile {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let left = usize::try_from(self.size_bytes()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let part = buffer.split_at_mut(left.min(buffer.len())).0;
        crate::os::read_exact_at(&self.file, part, offset)?;
        Ok(part.len())
    }
}
