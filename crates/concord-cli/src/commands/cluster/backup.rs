//! `concord backup`: backups of a running cluster, and backup files.

mod archive;
mod continuation;
mod download;
pub(crate) mod keys;
mod list;
mod place;
mod restore;
mod tokens;
mod verify;

use std::path::Path;
use std::sync::Arc;

use concord_core::Store;
use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_core::plural::counted;
use concord_raft::StorageError;
use concord_raft::backup::{BackupFile, BackupHeader, EncryptionKeys};
use concord_raft::offline::{self, OfflineError};
use concord_raft::os::{OsClock, OsDisk, OsEntropy};
use concord_raft::ports::{Clock as _, Disk};
use serde_json::{Value, json};

use crate::args::{
    BackupCommand, CleanupArgs, Consistency, CreateBackupArgs, LocalArgs, Output, RestoreArgs,
};
use crate::error::CliError;
use crate::input::name_of;
use crate::os::NewOwner;
use crate::output::progress::Progress;
use crate::output::{Out, or_empty};
use crate::session::Session;
use concord_kv::OpenError;
use concord_kv::backup::BackupInfo;
use concord_kv::interface::admin::{CleanUpBackups, CreateBackup};
use concord_kv::interface::storage_in_words;

/// Runs the commands that send requests to a cluster.
pub(crate) async fn run(session: &mut Session, command: &BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(args) => create(session, args).await,
        BackupCommand::List(_) => list::list(session).await,
        BackupCommand::Cleanup(args) => clean_up(session, args).await,
        BackupCommand::Restore(args) => restore::restore(session, args).await,
        BackupCommand::Verify { .. } | BackupCommand::Continue { .. } | BackupCommand::NewKey { .. } => {
            Ok(())
        }
    }
}

/// Runs the commands that work on local files.
pub(crate) fn run_here(command: &BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Verify {
            file,
            replay,
            config,
            keys,
            local,
        } => {
            let keys = keys::of(keys, config.as_deref())?;
            verify(file, *replay, config.as_deref(), &keys, *local)
        }
        BackupCommand::NewKey { file, local } => keys::create(file, local.output),
        BackupCommand::Continue {
            place,
            yes,
            older_copy,
            config,
            keys,
            local,
        } => {
            let keys = keys::of(keys, config.as_deref())?;
            continuation::run(place, (*yes, *older_copy), (config.as_deref(), keys), *local)
        }
        BackupCommand::Restore(args) => match &args.data_dir {
            Some(data_dir) => restore_to(args, data_dir),
            None => Ok(()),
        },
        BackupCommand::Create(_) | BackupCommand::List(_) | BackupCommand::Cleanup(_) => Ok(()),
    }
}

async fn create(session: &mut Session, args: &CreateBackupArgs) -> Result<(), CliError> {
    if let Some(to) = &args.to {
        place::check_file(to)?;
        return download::to(session, args, to).await;
    }
    check_encryption(session, args).await?;
    let consistency = args.consistency.unwrap_or(Consistency::Leader).into();
    let made = session
        .target
        .patient()
        .await?
        .ask(CreateBackup { consistency })
        .await?;
    if session.out.is_json() {
        return session.out.body(&made);
    }
    session.out.line(format!(
        "{}: revision {}, {} bytes, {}",
        made.name,
        made.revision,
        made.file_bytes,
        encryption(made.key_id.as_deref())
    ))?;
    // Scripts take the name of the new backup from standard output.
    let mut removed = made.removed.iter();
    removed.try_for_each(|name| session.out.hint(&format!("{name}  removed")))
}

/// Refuses a plain backup if the variables of this command have a key. Only the settings of a node encrypt its own files.
async fn check_encryption(session: &Session, args: &CreateBackupArgs) -> Result<(), CliError> {
    if !keys::are_given(&args.keys) || !matches!(keys::of_cluster(session).await, Ok(None)) {
        return Ok(());
    }
    let settings = match session.directory {
        Some(_) => "concord.toml in the directory, or in the settings of its application",
        None => "concord.toml of the node",
    };
    Err(CliError::request(
        "invalid_config",
        format!(
            "this backup would be plain, because the key in CONCORD_BACKUP_ENCRYPTION_KEY_FILE or \
             CONCORD_BACKUP_ENCRYPTION_KEY encrypts only with `--to`: set `backup.encryption_key_file` in {settings}"
        ),
    ))
}

async fn clean_up(session: &mut Session, args: &CleanupArgs) -> Result<(), CliError> {
    let request = CleanUpBackups {
        keep_count: args
            .keep_count
            .map(|count| usize::try_from(count).unwrap_or(usize::MAX)),
        keep_days: args.keep_days,
        dry_run: args.dry_run,
    };
    let answer = session.target.patient().await?.ask(request).await?;
    if session.out.is_json() {
        return session.out.body(&answer);
    }
    let went = if args.dry_run {
        "would be removed"
    } else {
        "removed"
    };
    for (names, state) in [
        (answer.removed, went),
        (answer.kept, "kept"),
        (answer.damaged, "damaged, kept"),
        (answer.other_clusters, "of another cluster, kept"),
    ] {
        for name in names {
            session.out.line(format!("{name}  {state}"))?;
        }
    }
    Ok(())
}

fn verify(
    path: &Path,
    replays: bool,
    config: Option<&Path>,
    keys: &EncryptionKeys,
    local: LocalArgs,
) -> Result<(), CliError> {
    if let Some(found) = archive::find(path, config, keys)? {
        return verify::archive(&found, replays, local.output);
    }
    let file = place::open(path, config, keys)?;
    let mut progress = Progress::new("checking", Some(file.file_bytes()));
    let verified = file.verify(|done| progress.show(done));
    progress.end();
    let verified = verified.map_err(storage)?;
    if replays {
        file.machine::<Store>(|_| {}).map_err(storage)?;
    }
    let machine = file.machine_version::<Store>().map_err(storage)?;
    let (version, release) = (machine.version.get(), machine.release.to_string());
    let sha256 = const_hex::encode(verified.sha256);
    let mut out = Out::new(local.output);
    if local.output == Output::Json {
        let mut described = described(&file);
        if let Some(described) = described.as_object_mut() {
            described.insert("key_id".to_owned(), json!(key_id(&file)));
            described.insert("sha256".to_owned(), json!(sha256));
            described.insert("chunks".to_owned(), json!(verified.chunks));
            described.insert("raw_bytes".to_owned(), json!(verified.raw_bytes));
            let machine = json!({ "version": version, "release": release });
            described.insert("machine".to_owned(), machine);
        }
        out.json(&described)?;
        return out.flush();
    }
    let header = file.header();
    out.line(format!("{} is a complete backup", name_of(path)))?;
    out.facts([
        ("cluster", format!("{:032x}", header.cluster_id)),
        (
            "created by",
            format!("node {}, concord {}", header.node_id, header.product),
        ),
        ("created at", time(header.created_at)),
        (
            "machine version",
            format!("{version}, needs concord {release} or newer"),
        ),
        ("revision", header.revision.to_string()),
        ("log index", format!("{} (term {})", header.applied, header.term)),
        ("encryption", encryption(key_id(&file).as_deref())),
        ("sha256", sha256),
    ])?;
    for (name, count) in &header.counts {
        out.line(format!("{:<18} {count}", name.replace('_', " ")))?;
    }
    out.flush()
}

/// Writes the files of a new data directory. Root leaves them to the owner of that directory or of its parent.
fn create_directory(
    args: &RestoreArgs,
    file: &BackupFile,
    target: offline::RestoreTarget<'_>,
) -> Result<offline::Restored, CliError> {
    let data_dir = target.root;
    let unreadable = |error| CliError::io(format!("cannot find the owner of {}", data_dir.display()), error);
    let owner = NewOwner::of(data_dir).map_err(unreadable)?;
    let mut progress = Progress::new("checking", Some(file.file_bytes()));
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let restored = offline::restore_to::<Store>(file, target, OsClock.now(), &disk, &OsEntropy, |done| {
        progress.show(done)
    });
    progress.end();
    let restored = restored.map_err(refused)?;
    concord_kv::interface::directory::note_restore(data_dir);
    if let Some(owner) = owner {
        let user = owner.user();
        let what = format!(
            "cannot give {} to its owner: run `chown -R {user}` on it",
            data_dir.display()
        );
        owner.hand_over().map_err(|error| CliError::io(what, error))?;
        Out::new(args.client.output).hint(&format!(
            "the files belong to the owner of the directory (uid {user})"
        ))?;
    }
    Ok(restored)
}

fn restore_to(args: &RestoreArgs, data_dir: &Path) -> Result<(), CliError> {
    let node_id = match args.node_id {
        Some(id) => Some(NodeId::new(id)),
        None => crate::node_settings::node_id(args.config.as_deref())?,
    };
    let (file, warnings) = archive::backup_for(args)?;
    let mut out = Out::new(args.client.output);
    warnings.iter().try_for_each(|warning| out.hint(warning))?;
    let mut target = offline::RestoreTarget::new(data_dir);
    target.node_id = node_id;
    target.skipped_revisions = args.skip_revisions.unwrap_or(0);
    target.keeps_revision = args.skip_revisions == Some(0);
    let restored = create_directory(args, &file, target)?;
    let cluster_id = format!("{:032x}", restored.identity.cluster_id.unwrap_or_default());
    let node_id = restored.identity.node_id;
    if args.client.output == Output::Json {
        out.json(&json!({
            "data_dir": data_dir.to_string_lossy(),
            "cluster_id": cluster_id,
            "node_id": node_id.get(),
            "revision": restored.revision.get(),
            "backup": described(&file),
        }))?;
        return out.flush();
    }
    let directory = data_dir.display();
    out.line(format!(
        "created data directory {directory} for node {node_id}, a new cluster of one node"
    ))?;
    out.facts([
        ("cluster", cluster_id),
        ("revision", restored.revision.to_string()),
        ("restored state", Summary::from(&file).state()),
    ])?;
    let config = args
        .config
        .as_deref()
        .map(|config| format!(" --config {}", word(config)));
    let (config, directory) = (config.unwrap_or_default(), word(data_dir));
    out.line(format!(
        "start it with: concord start{config} --data-dir {directory}"
    ))?;
    if args.config.is_none() {
        out.hint("add your usual settings: a backup has none, not even auth.mode")?;
        out.hint("for Python or `concord serve`, start nothing: put your concord.toml into the directory")?;
    }
    out.flush()
}

/// Returns a path as one word of a shell.
fn word(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.contains(|char: char| char.is_whitespace() || "'\"$&;()<>|*?#`".contains(char)) {
        true => format!("'{}'", text.replace('\'', r"'\''")),
        false => text.into_owned(),
    }
}

/// What the messages of a restore say about a backup, from a file or from a node.
#[derive(Clone, Copy, Debug)]
struct Summary {
    revision: Revision,
    keys: Option<u64>,
    created_at: Timestamp,
    file_bytes: u64,
}

impl From<&BackupFile> for Summary {
    fn from(file: &BackupFile) -> Self {
        let header = file.header();
        let keys = header.counts.iter().find(|(name, _)| name == "keys");
        Self {
            revision: header.revision,
            keys: keys.map(|(_, count)| *count),
            created_at: header.created_at,
            file_bytes: file.file_bytes(),
        }
    }
}

impl From<&BackupInfo> for Summary {
    fn from(backup: &BackupInfo) -> Self {
        Self {
            revision: backup.revision,
            keys: backup.counts.get("keys").copied(),
            created_at: backup.created_at,
            file_bytes: backup.file_bytes,
        }
    }
}

impl Summary {
    /// Says which state the backup has.
    fn state(self) -> String {
        let keys = counted(or_empty(self.keys), "key");
        format!(
            "revision {} of {}, with {keys}",
            self.revision,
            time(self.created_at)
        )
    }
}

fn key_id(file: &BackupFile) -> Option<String> {
    file.key_id().map(|id| id.to_string())
}

/// Says whether a backup is encrypted.
fn encryption(key_id: Option<&str>) -> String {
    key_id.map_or_else(|| "plain".to_owned(), |id| format!("encrypted with the key {id}"))
}

fn described(file: &BackupFile) -> Value {
    let header = file.header();
    let counts: serde_json::Map<String, Value> = header
        .counts
        .iter()
        .map(|(name, count)| (name.clone(), json!(count)))
        .collect();
    json!({
        "file": file.path().to_string_lossy(),
        "file_bytes": file.file_bytes(),
        "format_version": BackupHeader::FORMAT_VERSION,
        "cluster_id": format!("{:032x}", header.cluster_id),
        "node_id": header.node_id.get(),
        "revision": header.revision.get(),
        "log_index": header.applied.get(),
        "term": header.term.get(),
        "created_at": header.created_at.get(),
        "product": header.product,
        "counts": counts,
    })
}

/// Formats a time of the cluster.
pub(crate) fn time(at: Timestamp) -> String {
    let millis = i64::try_from(at.get()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |time| time.to_string())
}

/// Converts an error about a file that cannot be read or is damaged.
pub(crate) fn storage(error: StorageError) -> CliError {
    let message = storage_in_words(&error);
    if let StorageError::Version { .. } | StorageError::NewerMachine { .. } = error {
        let code = "unsupported";
        return CliError::Request { code, message };
    }
    if let StorageError::MissingKey { .. } = error {
        return concord_kv::Error::from(error).into();
    }
    if let StorageError::Io { source, .. } = &error
        && source.kind() == std::io::ErrorKind::NotFound
    {
        let code = "not_found";
        return CliError::Request { code, message };
    }
    OpenError::from(error).into()
}

/// Converts an error of an offline command. The directory was not changed.
pub(crate) fn refused(error: OfflineError) -> CliError {
    let code = match error {
        OfflineError::Storage(error) => return storage(error),
        OfflineError::NotEmpty { .. } => "already_exists",
        OfflineError::NothingIntact { .. } => "corrupt",
        OfflineError::BrokenRule { .. } => "internal",
        // Includes variants that later versions may add.
        OfflineError::NoMember { .. } | _ => "not_found",
    };
    CliError::Request {
        code,
        message: error.to_string(),
    }
}
