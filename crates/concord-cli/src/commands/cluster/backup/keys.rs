//! The keys of encrypted backups: finds those of a command and of its cluster, and makes a new one.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use concord_kv::interface::admin::{GetStatus, ListBackups};
use concord_raft::backup::EncryptionKeys;
use concord_raft::os::BackupDisk;
use concord_raft::ports::Disk as _;
use concord_remote::api::header::NO_BACKUP_KEY;
use serde_json::json;
use zeroize::Zeroizing;

use crate::args::{EncryptionArgs, Output};
use crate::error::CliError;
use crate::output::Out;
use crate::session::Session;
use crate::{input, node_settings, os};

/// Reads the keys that the flag names, or else the variables, or else the settings of a node in `config`.
pub(crate) fn of(args: &EncryptionArgs, config: Option<&Path>) -> Result<EncryptionKeys, CliError> {
    Ok(node_settings::backup_keys(args.encryption_key_file.clone(), config)?.encryption_keys()?)
}

/// Returns whether the flag or a variable names keys, usable or not.
pub(super) fn are_given(args: &EncryptionArgs) -> bool {
    let named = node_settings::backup_keys(args.encryption_key_file.clone(), None);
    !named.is_ok_and(|named| named.encryption_key_file.is_none() && named.encryption_key.is_none())
}

/// Returns the id of the key with which a node encrypts its backups, if it has one.
pub(super) async fn of_cluster(session: &Session) -> Result<Option<String>, CliError> {
    // The status comes first, because it needs no working bucket. A token with only `admin` may not read it.
    match session.target.ask(GetStatus).await {
        Err(error) if error.code() == "forbidden" => {
            Ok(session.target.patient().await?.ask(ListBackups).await?.key_id)
        }
        status => Ok(status?.backup_key_id),
    }
}

/// Checks that the cluster does not encrypt its backups, before a command writes a plain file. Refuses in doubt.
/// `stated` is the header of the download, which needs no quorum and no further right.
pub(super) async fn check_none_in_cluster(session: &Session, stated: Option<&str>) -> Result<(), CliError> {
    const CHOICES: &str =
        "add `--encryption-key-file FILE` to encrypt this one, or `--plain` to write it without encryption";
    let key_id = match stated {
        Some(NO_BACKUP_KEY) => Ok(None),
        Some(id) => Ok(Some(id.to_owned())),
        None => of_cluster(session).await,
    };
    match key_id {
        Ok(None) => Ok(()),
        Ok(Some(id)) => Err(CliError::Usage(format!(
            "the cluster encrypts its backups with the key {id}, and this command has no key: {CHOICES}"
        ))),
        // The download would fail in the same way.
        Err(error) if matches!(error.code(), "unreachable" | "unauthorized" | "forbidden") => Err(error),
        Err(error) => Err(CliError::Stopped {
            error: Box::new(error),
            hint: format!("cannot tell whether the cluster encrypts its backups: {CHOICES}"),
        }),
    }
}

/// `concord backup new-key FILE`
pub(super) fn create(path: &Path, output: Output) -> Result<(), CliError> {
    if input::is_standard(path) {
        let message = "name a file for the key: this command never prints a key";
        return Err(CliError::Usage(message.to_owned()));
    }
    let failed = |error: io::Error| match error.kind() == io::ErrorKind::AlreadyExists {
        true => CliError::Request {
            code: "already_exists",
            message: format!(
                "{} exists, and backups may need its keys: name another file",
                path.display()
            ),
        },
        false => CliError::io(format!("cannot write {}", path.display()), error),
    };
    let mut key = Zeroizing::new([0; EncryptionKeys::KEY_BYTES]);
    getrandom::fill(&mut *key).map_err(|error| failed(io::Error::other(error.to_string())))?;
    write(path, &Zeroizing::new(STANDARD.encode(key.as_slice()))).map_err(failed)?;
    let ids = EncryptionKeys::new(std::slice::from_ref(&*key)).ids();
    let id: String = ids.iter().map(ToString::to_string).collect();
    let mut out = Out::new(output);
    if output == Output::Json {
        out.json(&json!({ "file": path.to_string_lossy(), "key_id": id }))?;
    } else {
        out.line(format!("created {} with the key {id}", path.display()))?;
        out.hint("keep a copy apart from the backups: without the key, they cannot be restored")?;
    }
    out.flush()
}

/// Creates a private file with one line, durably.
fn write(path: &Path, line: &str) -> io::Result<()> {
    let mut file = os::create_new(path, 0o600)?;
    let written = writeln!(file, "{line}").and_then(|()| BackupDisk::sync(&file));
    written.inspect_err(|_| drop(fs::remove_file(path)))?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    BackupDisk::default().sync_dir(parent.unwrap_or(Path::new(".")))
}
