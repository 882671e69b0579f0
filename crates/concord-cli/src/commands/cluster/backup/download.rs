//! `concord backup create --to`: receives a backup, verifies it, and only then puts it into its place.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use concord_raft::backup::{BackupFile, EncryptionKeys};
use concord_raft::os::BackupDisk;
use concord_raft::ports::Disk as _;
use concord_remote::api::header::BACKUP_KEY;
use concord_remote::http::Request;
use futures::stream::{self, LocalBoxStream, StreamExt as _, TryStreamExt as _};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{described, encryption, key_id, keys, place, storage};
use crate::args::{Consistency, CreateBackupArgs};
use crate::error::CliError;
use crate::input::Binary;
use crate::output::progress::Progress;
use crate::request_target::{BACKUPS, Target};
use crate::session::Session;
use crate::{input, os, temporary_file};

/// The longest chain of symbolic links that is followed, as in Linux.
const LINKS_MAX: usize = 40;

/// Where a backup goes.
enum Destination {
    /// A regular file, which is replaced at once. It is not a symbolic link.
    File(PathBuf),
    /// A pipe, a device or an open file of this process.
    Stream(File),
    /// Standard output, which then carries nothing else.
    Output(File),
}

impl Destination {
    /// Opens a stream at once, so that its reader gets an end also if the command fails.
    fn of(to: &Path) -> io::Result<Self> {
        let output = os::file_of(io::stdout())?;
        // The system may refuse to follow the link of another user, which must then not be followed by hand.
        let found = match fs::metadata(to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound && !input::is_standard(to) => {
                return Err(error);
            }
            found => found.ok(),
        };
        if input::is_standard(to) || os::is_path_of(to, &output) {
            if output.is_terminal() {
                return Err(io::Error::other(
                    "it is a terminal: redirect it to a file or a program",
                ));
            }
            return Ok(Self::Output(output));
        }
        // With `create`, the system can refuse the pipe of another user in a shared directory.
        let stream = || {
            File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .open(to)
                .map(Self::Stream)
        };
        if found.is_some_and(|found| !found.is_file()) {
            return stream();
        }
        let mut path = to.to_owned();
        for _ in 0..LINKS_MAX {
            if os::names_a_stream(&path) {
                return stream();
            }
            match fs::read_link(&path) {
                Ok(target) => path.set_file_name(target),
                Err(_) => return check_replaceable(&path).map(|()| Self::File(path)),
            }
        }
        Err(io::Error::other("too many symbolic links"))
    }
}

/// Checks that a path has no file, an empty one or a backup. Any other may be a key, or a file of a store.
fn check_replaceable(path: &Path) -> io::Result<()> {
    let head = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        // A script may have created it for writing only.
        Err(_) if fs::metadata(path).is_ok_and(|file| file.len() == 0) => return Ok(()),
        opened => input::head(&opened?)?,
    };
    if head.is_empty() || Binary::of(&head) == Some(Binary::Backup) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::AlreadyExists,
        "it exists, and is no backup: name another file, or delete this one first",
    ))
}

/// Writes a new backup to a file or a stream, and reports it. With a key, it encrypts the backup.
pub(super) async fn to(session: &mut Session, args: &CreateBackupArgs, to: &Path) -> Result<(), CliError> {
    let keys = &match args.plain {
        true => EncryptionKeys::none(),
        false => keys::of(&args.keys, None)?,
    };
    let name = if input::is_standard(to) {
        Path::new("standard output")
    } else {
        to
    };
    let failed = |error| CliError::io(format!("cannot write {}", name.display()), error);
    let destination = Destination::of(to).map_err(failed)?;
    let backup = match &destination {
        Destination::File(path) => {
            let file = temporary_file::beside(path, 0o600).map_err(failed)?;
            let backup = store(session, args, (file.as_file(), keys), to, failed).await?;
            land(file, path).map_err(failed)?;
            backup
        }
        Destination::Stream(stream) | Destination::Output(stream) => {
            let file = input::temporary().map_err(failed)?;
            let backup = store(session, args, (&file, keys), to, |error| {
                failed(input::in_temporary(error))
            })
            .await?;
            pour(&file, stream).map_err(failed)?;
            backup
        }
    };
    let (revision, bytes) = (backup.header().revision, backup.file_bytes());
    let (key_id, mut described) = (key_id(&backup), described(&backup));
    if let Some(described) = described.as_object_mut() {
        described.insert("key_id".to_owned(), json!(key_id));
    }
    let report = match session.out.is_json() {
        true => described.to_string(),
        false => format!(
            "{}: revision {revision}, {bytes} bytes, {}",
            name.display(),
            encryption(key_id.as_deref())
        ),
    };
    match destination {
        Destination::Output(_) => session.out.hint(&report),
        Destination::File(_) | Destination::Stream(_) => session.out.line(report),
    }
}

/// Downloads the answer into a file, encrypts it if there is a key, and verifies the file.
async fn store(
    session: &Session,
    args: &CreateBackupArgs,
    (file, keys): (&File, &EncryptionKeys),
    name: &Path,
    failed: impl Fn(io::Error) -> CliError,
) -> Result<BackupFile, CliError> {
    let pieces = pieces(session, args.consistency, keys.is_empty() && !args.plain).await?;
    if keys.is_empty() {
        receive(pieces, file, &failed).await?;
    } else {
        // The plain bytes must not reach the directory of the destination.
        let mut plain = input::temporary().map_err(&failed)?;
        receive(pieces, &plain, |error| failed(input::in_temporary(error))).await?;
        let encrypted = plain.rewind().and_then(|()| keys.encrypt_download(&plain, file));
        encrypted.map_err(&failed)?;
    }
    let backup = place::of_file(file.try_clone().map_err(&failed)?, name.to_owned(), keys)?;
    backup.verify(|_| {}).map_err(storage)?;
    Ok(backup)
}

/// Downloads the answer into a file.
async fn receive(
    mut pieces: LocalBoxStream<'static, Result<Bytes, CliError>>,
    mut file: &File,
    failed: impl Fn(io::Error) -> CliError,
) -> Result<(), CliError> {
    let mut progress = Progress::new("receiving", None);
    let mut received = 0_u64;
    while let Some(chunk) = pieces.try_next().await? {
        file.write_all(&chunk).map_err(&failed)?;
        received = received.saturating_add(chunk.len() as u64);
        progress.show(received);
    }
    progress.end();
    Ok(())
}

/// Begins a backup, and returns its bytes. With `refuses_key`, it fails if the node encrypts its own backups.
async fn pieces(
    session: &Session,
    consistency: Option<Consistency>,
    refuses_key: bool,
) -> Result<LocalBoxStream<'static, Result<Bytes, CliError>>, CliError> {
    // A stream of HTTP can only break off. That of a guest also has the cause.
    let Target::Servers(client) = &session.target else {
        if refuses_key {
            keys::check_none_in_cluster(session, None).await?;
        }
        let consistency = consistency.unwrap_or(Consistency::Leader).into();
        let made = session.db.backups().consistency(consistency).stream().await?;
        return Ok(made.into_pieces().err_into().boxed_local());
    };
    let request =
        Request::get(format!("{BACKUPS}/now")).query("consistency", consistency.map(Consistency::name));
    let download = client.download(&request).await?;
    if refuses_key {
        keys::check_none_in_cluster(session, download.header(BACKUP_KEY)).await?;
    }
    let pieces = stream::try_unfold(download, async |mut download| {
        Ok(download.chunk().await?.map(|chunk| (chunk, download)))
    });
    Ok(pieces.boxed_local())
}

/// Gives the file its final name, durably.
fn land(file: NamedTempFile, to: &Path) -> io::Result<()> {
    BackupDisk::sync(file.as_file())?;
    // The download may have taken long.
    check_replaceable(to)?;
    file.persist(to)?;
    BackupDisk::default().sync_dir(temporary_file::directory_of(to))
}

/// Copies the file into a stream. A reader that ends early is an error, because it has no complete backup.
fn pour(mut file: &File, mut stream: &File) -> io::Result<()> {
    file.rewind()?;
    io::copy(&mut file, &mut stream)?;
    if os::is_regular(stream)? {
        BackupDisk::sync(stream)?;
    }
    Ok(())
}
