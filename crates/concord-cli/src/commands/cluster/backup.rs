//! `concord backup`: backups of a running cluster, and backup files.

mod archive;
mod continuation;
mod download;
pub(crate) mod keys;
mod place;
mod restore;
mod tokens;
mod verify;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use concord_core::Store;
use concord_core::ids::NodeId;
use concord_core::plural::counted;
use concord_raft::StorageError;
use concord_raft::backup::{BackupFile, BackupHeader, EncryptionKeys};
use concord_raft::offline::{self, OfflineError};
use concord_raft::os::{OsClock, OsDisk, OsEntropy};
use concord_raft::ports::{Clock as _, Disk};
use serde_json::{Value, json};

use crate::args::{BackupCommand, CleanupArgs, CreateBackupArgs, LocalArgs, Output, RestoreArgs};
use crate::error::CliError;
use crate::input::name_of;
use crate::os::NewOwner;
use crate::output::progress::Progress;
use crate::output::{Out, moment, plain};
use crate::session::Session;
use concord_kv::OpenError;
use concord_kv::interface::storage_in_words;
use concord_kv::limits::REQUEST_TIMEOUT_MAX;
use concord_remote::http::{Client, ClientError, Request};

const BACKUPS: &str = "/api/v1/backups";

/// Runs the commands that send requests to a cluster.
pub(crate) async fn run(session: &mut Session, command: &BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(args) => create(session, args).await,
        BackupCommand::List(_) => list(session).await,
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

/// Returns a client that waits for requests whose duration depends on the size of the store or of its backups. First checks
/// with the usual timeout that a node answers at all.
pub(super) async fn patient(client: &Client) -> Result<Client, ClientError> {
    match client.send(&Request::get("/api/v1/health")).await {
        Err(error @ ClientError::Unreachable { .. }) => Err(error),
        // The request itself reports any other problem.
        Ok(_) | Err(_) => Ok(client.with_timeout(client.timeout().max(REQUEST_TIMEOUT_MAX))),
    }
}

async fn create(session: &mut Session, args: &CreateBackupArgs) -> Result<(), CliError> {
    let consistency = args.consistency.map(|consistency| consistency.name());
    let Some(to) = &args.to else {
        check_encryption(session, args).await?;
        let request = Request::post(BACKUPS).json(&json!({ "consistency": consistency }));
        let made: Value = patient(&session.client).await?.send(&request).await?.data()?;
        if session.out.is_json() {
            return session.out.json(&made);
        }
        let name = plain(made.get("name"));
        let (revision, bytes) = (plain(made.get("revision")), plain(made.get("file_bytes")));
        let encryption = encryption_in(&made).map(|words| format!(", {words}"));
        session.out.line(format!(
            "{name}: revision {revision}, {bytes} bytes{}",
            encryption.unwrap_or_default()
        ))?;
        // Scripts take the name of the new backup from standard output.
        let mut removed = made
            .get("removed")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        return removed.try_for_each(|name| session.out.hint(&format!("{}  removed", plain(Some(name)))));
    };
    place::check_file(to)?;
    download::to(session, args, to).await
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

/// Each node has its own backups, unless several nodes share a bucket. All given endpoints are therefore
/// asked.
async fn list(session: &mut Session) -> Result<(), CliError> {
    let request = Request::get(BACKUPS);
    let several = session.client.endpoints().len() > 1;
    if !several {
        let answer: Value = patient(&session.client).await?.send(&request).await?.data()?;
        return show_list(session, &answer, several);
    }
    let (mut backups, mut silent, mut failure) = (BTreeMap::new(), Vec::new(), None);
    let mut archives = Vec::new();
    for client in session.client.each() {
        let endpoint = client.endpoints().first().cloned().unwrap_or_default();
        let answer = async { patient(&client).await?.send(&request).await?.data::<Value>() };
        let mut listed = match answer.await {
            Ok(answer) => answer,
            Err(error) => {
                silent.push(json!({ "endpoint": endpoint, "error": error.to_string() }));
                failure.get_or_insert(error);
                continue;
            }
        };
        if let Some(archive) = listed.get_mut("archive").and_then(Value::as_object_mut) {
            archive.insert("endpoint".to_owned(), json!(endpoint));
            archives.push(Value::Object(std::mem::take(archive)));
        }
        let listed = listed.get_mut("backups").and_then(Value::as_array_mut);
        for mut backup in listed.into_iter().flat_map(std::mem::take) {
            let name = plain(backup.get("name"));
            if let Some(fields) = backup.as_object_mut() {
                fields.insert("endpoint".to_owned(), json!(endpoint));
            }
            // The name of a backup contains its time and its node. If two nodes list the same name, they
            // share the backup.
            backups.entry(name).or_insert(backup);
        }
    }
    if let Some(failure) = failure.filter(|_| silent.len() == session.client.endpoints().len()) {
        return Err(failure.into());
    }
    let backups: Vec<Value> = backups.into_values().collect();
    let answer = json!({ "backups": backups, "archives": archives, "failed": silent });
    show_list(session, &answer, several)
}

fn show_list(session: &mut Session, answer: &Value, several: bool) -> Result<(), CliError> {
    if session.out.is_json() {
        return session.out.json(answer);
    }
    let items = |name| answer.get(name).and_then(Value::as_array).into_iter().flatten();
    let rows = items("backups").map(|listed| {
        let part = |name: &str| plain(listed.pointer(&format!("/backup/{name}")));
        let damage = listed.get("damage").filter(|damage| !damage.is_null());
        let mut row = vec![
            plain(listed.get("name")),
            part("revision"),
            part("counts/keys"),
            part("file_bytes"),
            part("product"),
            match listed.pointer("/backup/key_id") {
                Some(Value::Null) => "plain".to_owned(),
                key_id => plain(key_id),
            },
            damage.map_or_else(|| "readable".to_owned(), |damage| plain(Some(damage))),
        ];
        row.extend(several.then(|| plain(listed.get("endpoint"))));
        row
    });
    let mut head = vec![
        "NAME",
        "REVISION",
        "KEYS",
        "BYTES",
        "CREATED BY",
        "ENCRYPTION",
        "STATE",
    ];
    head.extend(several.then_some("NODE AT"));
    session.out.table(&head, rows)?;
    for failed in items("failed") {
        let (endpoint, error) = (plain(failed.get("endpoint")), plain(failed.get("error")));
        session
            .out
            .line(format!("cannot list the backups of {endpoint}: {error}"))?;
    }
    let mut archives = items("archives").chain(answer.get("archive"));
    archives.try_for_each(|archive| show_archive(&mut session.out, archive))
}

fn show_archive(out: &mut Out, archive: &Value) -> Result<(), CliError> {
    let state = |name: &str| {
        let part = |part: &str| archive.get(name)?.get(part)?.as_u64();
        Some(format!("revision {} ({})", part("revision")?, moment(part("at"))))
    };
    let span = state("oldest").zip(state("newest"));
    let span = span.map_or("nothing yet".to_owned(), |(oldest, newest)| {
        format!("{oldest} to {newest}")
    });
    let at = archive
        .get("endpoint")
        .map(|endpoint| format!(" at {}", plain(Some(endpoint))));
    let location = plain(archive.get("location"));
    out.line(format!("archive {location}{}: {span}", at.unwrap_or_default()))?;
    let findings = |name| archive.get(name).and_then(Value::as_array).into_iter().flatten();
    if let Some(proven) = state("proven") {
        out.line(format!("  a replay proved {proven}"))?;
    }
    let error = ["damage", "error"]
        .into_iter()
        .filter_map(|name| archive.get(name))
        .filter(|error| !error.is_null());
    let mut findings = findings("gaps").chain(findings("missing")).chain(error);
    findings.try_for_each(|finding| out.line(format!("  {}", plain(Some(finding)))))
}

async fn clean_up(session: &mut Session, args: &CleanupArgs) -> Result<(), CliError> {
    let body = json!({
        "keep_count": args.keep_count,
        "keep_days": args.keep_days,
        "dry_run": args.dry_run,
    });
    let request = Request::post(format!("{BACKUPS}/cleanup")).json(&body);
    let answer: Value = patient(&session.client).await?.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let went = if args.dry_run {
        "would be removed"
    } else {
        "removed"
    };
    for (field, state) in [
        ("removed", went),
        ("kept", "kept"),
        ("damaged", "damaged, kept"),
        ("other_clusters", "of another cluster, kept"),
    ] {
        for name in answer.get(field).and_then(Value::as_array).into_iter().flatten() {
            session.out.line(format!("{}  {state}", plain(Some(name))))?;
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
        ("restored state", state_of(&described(&file))),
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

/// Says which state a described backup has.
fn state_of(backup: &Value) -> String {
    let (revision, keys) = (
        plain(backup.get("revision")),
        plain(backup.pointer("/counts/keys")),
    );
    let at = moment(backup.get("created_at").and_then(Value::as_u64));
    format!("revision {revision} of {at}, with {}", counted(keys, "key"))
}

fn key_id(file: &BackupFile) -> Option<String> {
    file.key_id().map(|id| id.to_string())
}

/// Says whether a backup is encrypted.
fn encryption(key_id: Option<&str>) -> String {
    key_id.map_or_else(|| "plain".to_owned(), |id| format!("encrypted with the key {id}"))
}

/// Does the same for the description of a node. A missing field does not mean that the backup is plain.
fn encryption_in(backup: &Value) -> Option<String> {
    Some(encryption(backup.get("key_id")?.as_str()))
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
pub(crate) fn time(at: concord_core::ids::Timestamp) -> String {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_long_request_waits_only_for_a_node_that_answers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let client = |timeout| Client::new([&address], timeout).unwrap();
        // The operating system accepts the connection, but no program answers.
        let silent = patient(&client(Duration::from_millis(100))).await;
        assert!(
            matches!(silent, Err(ClientError::Unreachable { .. })),
            "{silent:?}"
        );
        let answer = async {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                // The first connection is gone.
                let _ = stream.read(&mut [0; 1_024]).await;
                let _ = stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
                    .await;
            }
        };
        let client = client(Duration::from_secs(20));
        tokio::select! {
            biased;
            patient = patient(&client) => assert_eq!(patient.unwrap().timeout(), REQUEST_TIMEOUT_MAX),
            () = answer => {}
        }
    }
}
