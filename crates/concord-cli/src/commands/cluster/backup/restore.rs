//! `concord backup restore`: restores a backup into a running cluster.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::plural::counted;
use concord_kv::interface::backup_policy;
use concord_raft::StorageError;
use concord_raft::backup::{BackupBytes, BackupFile};
use futures::stream;
use serde_json::{Value, json};

use super::tokens::{self, Access};
use super::{BACKUPS, archive, described, patient, state_of, storage};
use crate::args::RestoreArgs;
use crate::error::CliError;
use crate::escape::shown;
use crate::input::is_standard;
use crate::output::progress::Progress;
use crate::output::{moment, plain};
use crate::session::Session;
use concord_remote::http::{Answer, Client, ClientError, Request, encode};

const PIECE_BYTES: usize = 256 << 10;
/// The interval between two requests for the progress.
const PAUSE: Duration = Duration::from_millis(200);

/// Whether a request restores, or only asks what a restore would do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plan,
    Restore,
}

pub(super) async fn restore(session: &mut Session, args: &RestoreArgs) -> Result<(), CliError> {
    if !args.on_node && is_standard(&args.file) && std::io::stdin().is_terminal() {
        let message =
            "`-` stands for standard input, which is a terminal: redirect a backup into the command";
        return Err(CliError::Usage(message.to_owned()));
    }
    let file = match args.on_node {
        true => None,
        false => Some(checked(args).await.map_err(|error| with_place(error, args))?),
    };
    let backup = match &file {
        Some(file) => described(file),
        None => listed(session, args).await,
    };
    let client = patient(&session.client).await?;
    let planned = plan(&client, args, file.clone(), &backup)
        .await
        .map_err(with_option)?;
    let warnings = match &planned {
        Some(access) => access.warnings(),
        None => Vec::from_iter(args.restore_policy.then(tokens::unknown)),
    };
    warnings
        .iter()
        .try_for_each(|warning| session.out.hint(warning))?;
    if !args.yes && std::io::stdin().is_terminal() {
        confirm(session, args, &backup).await?;
    }
    let answer = send(&client, args, (file, &backup), Mode::Restore).await;
    let answer = answer.map_err(with_option)?;
    if session.out.is_json() {
        session.out.json(&answer)?;
    } else {
        session.out.line(format!(
            "restored the backup of revision {} at revision {}",
            plain(answer.pointer("/backup/revision")),
            plain(answer.get("revision"))
        ))?;
        let state = state_of(answer.get("backup").unwrap_or(&backup));
        session.out.hint(&format!("the restored state is {state}"))?;
    }
    // Tokens may have changed since the plan.
    let access = access_in(&answer).unwrap_or_default();
    if access.keeps_policy && !args.keep_policy {
        let kept =
            "the cluster has kept its tokens, roles and tenants; --restore-policy brings those of the backup";
        session.out.hint(kept)?;
    }
    let mut later = access.warnings();
    later.retain(|warning| !warnings.contains(warning));
    later.iter().try_for_each(|warning| session.out.hint(warning))
}

/// Asks the node what the restore would do to access. Returns `None` if the node is too old for that, or the policy of
/// the backup too large.
async fn plan(
    client: &Client,
    args: &RestoreArgs,
    file: Option<BackupFile>,
    backup: &Value,
) -> Result<Option<Access>, CliError> {
    // The node needs only the policy, so a large backup is not sent twice.
    let shorten = |file: BackupFile| {
        let policy = backup_policy(&file)?;
        archive::in_memory(file.header(), &policy, file.path().to_owned())
    };
    let short = tokio::task::spawn_blocking(move || file.map(shorten).transpose());
    let Ok(short) = short.await.map_err(unread)? else {
        return Ok(None);
    };
    match send(client, args, (short, backup), Mode::Plan).await {
        Ok(answer) => Ok(access_in(&answer)),
        Err(error) if error.code() == "invalid_request" && reason_of(&error).is_none() => Ok(None),
        Err(error) => Err(error),
    }
}

fn access_in(answer: &Value) -> Option<Access> {
    serde_json::from_value(answer.get("access")?.clone()).ok()
}

/// Returns why the node refuses this backup.
fn reason_of(error: &CliError) -> Option<&str> {
    let CliError::Client(ClientError::Refused { details, .. }) = error else {
        return None;
    };
    details.get("reason")?.as_str()
}

/// Adds the option for a backup of the node to the error, if there is no such file here. `backup create` and
/// `backup list` print names without a directory.
fn with_place(error: CliError, args: &RestoreArgs) -> CliError {
    let is_name = args.file.parent() == Some(Path::new("")) && !args.file.is_dir();
    if !is_name || error.code() != "not_found" {
        return error;
    }
    CliError::Stopped {
        error: Box::new(error),
        hint: "to restore a backup in the directory or bucket of the node, add --on-node".to_owned(),
    }
}

/// Adds the option that avoids a refusal to its error.
fn with_option(mut error: CliError) -> CliError {
    let option = match reason_of(&error) {
        Some("other_cluster") => " (--other-cluster)",
        Some("other_tenants" | "protected_backup") => " (--restore-policy, --keep-policy)",
        Some("no_tokens" | "leased_keys") => " (--keep-policy)",
        _ => "",
    };
    if let CliError::Client(ClientError::Refused { message, .. }) = &mut error {
        message.push_str(option);
    }
    error
}

fn name_on_node(args: &RestoreArgs) -> String {
    encode(&args.file.to_string_lossy())
}

/// Returns the description of a backup on the asked node. Null if the node does not provide one. It may still
/// be able to restore the backup.
async fn listed(session: &Session, args: &RestoreArgs) -> Value {
    let answer = async {
        let answer = patient(&session.client)
            .await?
            .send(&Request::get(BACKUPS))
            .await?;
        answer.data::<Value>()
    };
    let mut answer = answer.await.unwrap_or_default();
    let name = args.file.to_string_lossy();
    let backups = answer.get_mut("backups").and_then(Value::as_array_mut);
    let backup = backups
        .into_iter()
        .flatten()
        .find(|backup| plain(backup.get("name")) == name);
    backup
        .and_then(|backup| backup.get_mut("backup"))
        .map(Value::take)
        .unwrap_or_default()
}

/// Asks for confirmation on a terminal before current data is replaced. Programs are not asked.
async fn confirm(session: &Session, args: &RestoreArgs, backup: &Value) -> Result<(), CliError> {
    let mut terminal = std::io::stderr();
    if !terminal.is_terminal() {
        let message =
            "this replaces all data of the cluster, and there is no terminal for a confirmation: use --yes";
        return Err(CliError::Usage(message.to_owned()));
    }
    let answer = session.client.send(&Request::get("/api/v1/status")).await?;
    let question = question(
        &answer.endpoint,
        &answer.data()?,
        &args.file.to_string_lossy(),
        backup,
    );
    let failed = |error| CliError::io("cannot ask for a confirmation", error);
    write!(terminal, "{question}").map_err(failed)?;
    terminal.flush().map_err(failed)?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).map_err(failed)?;
    match line.trim() {
        "yes" => Ok(()),
        _ => Err(CliError::Usage(
            "the restore was not confirmed: nothing was changed".to_owned(),
        )),
    }
}

fn question(endpoint: &str, status: &Value, name: &str, backup: &Value) -> String {
    let now = |pointer| plain(status.pointer(pointer));
    let then = |pointer| plain(backup.pointer(pointer));
    let mut described = shown(name);
    if !backup.is_null() {
        let made_at = moment(backup.get("created_at").and_then(Value::as_u64));
        let (revision, keys) = (then("/revision"), counted(then("/counts/keys"), "key"));
        described.push_str(&format!(": revision {revision}, {keys}, created at {made_at}"));
    }
    format!(
        "This replaces all data of the cluster at {endpoint}: revision {}, {} and the history.\n\
         The new data is the backup {described}.\n\
         To be able to undo this, create a backup first: concord backup create --to FILE\n\
         Type yes to continue: ",
        now("/revision"),
        counted(now("/storage/keys"), "key"),
    )
}

/// Sends a request for a restore. Without a file, the backup is on the node.
async fn send(
    client: &Client,
    args: &RestoreArgs,
    (file, backup): (Option<BackupFile>, &Value),
    mode: Mode,
) -> Result<Value, CliError> {
    let mut options = vec![
        ("keep_policy", args.keep_policy),
        ("restore_policy", args.restore_policy),
        ("other_cluster", args.other_cluster),
    ];
    options.push(("dry_run", mode == Mode::Plan));
    options.retain(|(_, is_set)| *is_set);
    let Some(file) = file else {
        let body = options.iter().map(|(name, _)| ((*name).to_owned(), json!(true)));
        let request = Request::post(format!("{BACKUPS}/{}/restore", name_on_node(args)));
        let request = request.json(&Value::Object(body.collect()));
        return Ok(watched(client, client.send(&request), None, backup)
            .await?
            .data()?);
    };
    let file_bytes = file.file_bytes();
    let reading = tokio::task::spawn_blocking(move || file.bytes().map_err(storage));
    let bytes = reading.await.map_err(unread)??;
    let request = Request::post(format!("{BACKUPS}/restore"));
    let request = options
        .iter()
        .fold(request, |request, (name, _)| request.query(name, Some("true")));
    let sent = Arc::new(AtomicU64::new(0));
    let body = || {
        sent.store(0, Ordering::Relaxed);
        let start = (bytes.clone(), 0_u64, Arc::clone(&sent));
        reqwest::Body::wrap_stream(stream::try_unfold(start, |(bytes, offset, sent)| async move {
            let piece = piece(bytes.clone(), offset).await?;
            let end = offset.saturating_add(piece.len() as u64);
            sent.store(end, Ordering::Relaxed);
            Ok::<_, StorageError>((!piece.is_empty()).then_some((piece, (bytes, end, sent))))
        }))
    };
    let upload = client.upload(&request, body, client.timeout());
    Ok(watched(client, upload, Some((&sent, file_bytes)), backup)
        .await?
        .data()?)
}

/// Verifies the backup before it is sent.
async fn checked(args: &RestoreArgs) -> Result<BackupFile, CliError> {
    let args = args.clone();
    let checking = tokio::task::spawn_blocking(move || check(&args));
    checking.await.map_err(unread)?
}

fn unread(error: tokio::task::JoinError) -> CliError {
    CliError::io("cannot read the backup", error.into())
}

fn check(args: &RestoreArgs) -> Result<BackupFile, CliError> {
    let (file, _) = archive::backup_for(args)?;
    let mut progress = Progress::new("checking", Some(file.file_bytes()));
    let verified = file.verify(|done| progress.show(done));
    progress.end();
    verified.map_err(storage)?;
    Ok(file)
}

async fn piece(bytes: BackupBytes, offset: u64) -> Result<Bytes, StorageError> {
    let read = tokio::task::spawn_blocking(move || bytes.read_at(offset, PIECE_BYTES)).await;
    read.unwrap_or(Err(StorageError::Closed))
}

/// Waits for the answer. Shows the progress meanwhile if the output is a terminal.
async fn watched(
    client: &Client,
    answer: impl Future<Output = Result<Answer, ClientError>>,
    sending: Option<(&AtomicU64, u64)>,
    backup: &Value,
) -> Result<Answer, ClientError> {
    let mut answer = std::pin::pin!(answer);
    let total = sending.map(|(_, total)| total);
    let size = backup.get("file_bytes").and_then(Value::as_u64);
    let (mut sent, mut restored) = (Progress::new("sending", total), Progress::new("restoring", size));
    let outcome = loop {
        tokio::select! {
            biased; // the answer ends the wait
            outcome = &mut answer => break outcome,
            // The node reports its progress only when asked, so it is polled.
            () = tokio::time::sleep(PAUSE), if restored.is_watched() => {}
        }
        match sending {
            Some((done, total)) if done.load(Ordering::Relaxed) < total => {
                sent.show(done.load(Ordering::Relaxed))
            }
            _ => {
                let request = Request::get(format!("{BACKUPS}/restore"));
                tokio::select! {
                    biased;
                    outcome = &mut answer => break outcome,
                    // A node that cannot report its progress may still perform the restore.
                    status = client.send(&request) => restored.show(done(status, backup)),
                }
            }
        }
    };
    sent.end();
    restored.end();
    outcome
}

/// Estimates the restored part of the backup by its number of keys.
fn done(status: Result<Answer, ClientError>, backup: &Value) -> u64 {
    let status: Value = status.and_then(|answer| answer.data()).unwrap_or_default();
    let number = |value: Option<&Value>| value.and_then(Value::as_u64).unwrap_or_default();
    let keys = number(status.pointer("/restore/keys"));
    let (all, bytes) = (
        number(backup.pointer("/counts/keys")),
        number(backup.get("file_bytes")),
    );
    keys.saturating_mul(bytes).checked_div(all).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_says_what_goes_and_what_comes() {
        let status = json!({ "revision": 9, "storage": { "keys": 7 } });
        let backup = json!({ "revision": 2, "counts": { "keys": 1 }, "created_at": 0 });
        let question = question("http://a:4000", &status, "b\n.backup", &backup);
        assert!(
            question.contains("http://a:4000: revision 9, 7 keys"),
            "{question}"
        );
        let made = "b\\n.backup: revision 2, 1 key, created at 1970-01-01T00:00:00Z";
        assert!(question.contains(made), "{question}");
    }
}
