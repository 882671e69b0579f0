//! `concord backup restore`: restores a backup into a running cluster.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::Revision;
use concord_core::plural::counted;
use concord_http::Direct;
use concord_kv::Error;
use concord_kv::backup::{AccessChanges, RestoredBackup};
use concord_kv::interface::admin::{
    GetRestoreProgress, GetStatus, ListBackups, ProgressAnswer, RestoreBackup, RestoreParams,
};
use concord_kv::interface::backup_policy;
use concord_raft::StorageError;
use concord_raft::backup::{BackupBytes, BackupFile};
use concord_remote::http::ClientError;
use futures::stream::{self, StreamExt as _};

use super::{Summary, archive, storage, time, tokens};
use crate::args::RestoreArgs;
use crate::error::CliError;
use crate::escape::shown;
use crate::input::is_standard;
use crate::output::or_empty;
use crate::output::progress::Progress;
use crate::request_target::Target;
use crate::session::Session;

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
        Some(file) => Some(Summary::from(file)),
        None => listed(session, args).await,
    };
    let target = session.target.patient().await?;
    let planned = plan(&target, args, file.clone(), backup)
        .await
        .map_err(with_option)?;
    let warnings = match &planned {
        Some(access) => tokens::warnings(access),
        None => Vec::from_iter(args.restore_policy.then(tokens::unknown)),
    };
    warnings
        .iter()
        .try_for_each(|warning| session.out.hint(warning))?;
    if !args.yes && std::io::stdin().is_terminal() {
        confirm(session, args, backup).await?;
    }
    let answer = send(&target, args, (file, backup), Mode::Restore).await;
    let answer = answer.map_err(with_option)?;
    if session.out.is_json() {
        session.out.body(&answer)?;
    } else {
        session.out.line(format!(
            "restored the backup of revision {} at revision {}",
            answer.backup.revision, answer.revision
        ))?;
        let state = Summary::from(&answer.backup).state();
        session.out.hint(&format!("the restored state is {state}"))?;
    }
    // Tokens may have changed since the plan.
    let access = answer.access;
    if access.keeps_policy && !args.keep_policy {
        let kept =
            "the cluster has kept its tokens, roles and tenants; --restore-policy brings those of the backup";
        session.out.hint(kept)?;
    }
    let mut later = tokens::warnings(&access);
    later.retain(|warning| !warnings.contains(warning));
    later.iter().try_for_each(|warning| session.out.hint(warning))
}

/// Asks the node what the restore would do to access. Returns `None` if the node is too old for that, or the policy of
/// the backup too large.
async fn plan(
    target: &Target,
    args: &RestoreArgs,
    file: Option<BackupFile>,
    backup: Option<Summary>,
) -> Result<Option<AccessChanges>, CliError> {
    // The node needs only the policy, so a large backup is not sent twice.
    let shorten = |file: BackupFile| {
        let policy = backup_policy(&file)?;
        archive::in_memory(file.header(), &policy, file.path().to_owned())
    };
    let short = tokio::task::spawn_blocking(move || file.map(shorten).transpose());
    let Ok(short) = short.await.map_err(unread)? else {
        return Ok(None);
    };
    match send(target, args, (short, backup), Mode::Plan).await {
        Ok(answer) => Ok(Some(answer.access)),
        Err(error) if error.code() == "invalid_request" && reason_of(&error).is_none() => Ok(None),
        Err(error) => Err(error),
    }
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

/// Returns the description of a backup on the asked node. `None` if the node does not provide one. It may still
/// be able to restore the backup.
async fn listed(session: &Session, args: &RestoreArgs) -> Option<Summary> {
    let answer = session.target.patient().await.ok()?.ask(ListBackups).await.ok()?;
    let name = args.file.to_string_lossy();
    let listed = answer.backups.iter().find(|backup| backup.name == name)?;
    listed.backup.as_ref().ok().map(Summary::from)
}

/// Asks for confirmation on a terminal before current data is replaced. Programs are not asked.
async fn confirm(session: &Session, args: &RestoreArgs, backup: Option<Summary>) -> Result<(), CliError> {
    let mut terminal = std::io::stderr();
    if !terminal.is_terminal() {
        let message =
            "this replaces all data of the cluster, and there is no terminal for a confirmation: use --yes";
        return Err(CliError::Usage(message.to_owned()));
    }
    let (status, endpoint) = session.target.ask_with_endpoint(GetStatus).await?;
    let now = (status.revision, status.storage.keys);
    let question = question(&endpoint, now, &args.file.to_string_lossy(), backup);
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

fn question(
    endpoint: &str,
    (revision, keys): (Revision, u64),
    name: &str,
    backup: Option<Summary>,
) -> String {
    let mut described = shown(name);
    if let Some(backup) = backup {
        let keys = counted(or_empty(backup.keys), "key");
        let made_at = time(backup.created_at);
        described.push_str(&format!(
            ": revision {}, {keys}, created at {made_at}",
            backup.revision
        ));
    }
    format!(
        "This replaces all data of the cluster at {endpoint}: revision {revision}, {} and the history.\n\
         The new data is the backup {described}.\n\
         To be able to undo this, create a backup first: concord backup create --to FILE\n\
         Type yes to continue: ",
        counted(keys, "key"),
    )
}

/// Sends a request for a restore. Without a file, the backup is on the node.
async fn send(
    target: &Target,
    args: &RestoreArgs,
    (file, backup): (Option<BackupFile>, Option<Summary>),
    mode: Mode,
) -> Result<RestoredBackup, CliError> {
    let params = RestoreParams {
        keep_policy: args.keep_policy,
        restore_policy: args.restore_policy,
        other_cluster: args.other_cluster,
        dry_run: mode == Mode::Plan,
    };
    let Some(file) = file else {
        let request = RestoreBackup {
            name: args.file.to_string_lossy().into_owned(),
            is_upload: false,
            options: params.options().map_err(Direct::refusal)?,
            dry_run: params.dry_run,
        };
        return Ok(watched(target, target.ask(request), None, backup).await?);
    };
    let file_bytes = file.file_bytes();
    let reading = tokio::task::spawn_blocking(move || file.bytes().map_err(storage));
    let bytes = reading.await.map_err(unread)??;
    let sent = Arc::new(AtomicU64::new(0));
    let pieces = || {
        sent.store(0, Ordering::Relaxed);
        let start = (bytes.clone(), 0_u64, Arc::clone(&sent));
        let pieces = stream::try_unfold(start, |(bytes, offset, sent)| async move {
            let piece = piece(bytes.clone(), offset).await?;
            let end = offset.saturating_add(piece.len() as u64);
            sent.store(end, Ordering::Relaxed);
            Ok::<_, Error>((!piece.is_empty()).then_some((piece, (bytes, end, sent))))
        });
        pieces.boxed()
    };
    let upload = target.upload(pieces, params, target.timeout());
    Ok(watched(target, upload, Some((&sent, file_bytes)), backup).await?)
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
    target: &Target,
    answer: impl Future<Output = Result<RestoredBackup, ClientError>>,
    sending: Option<(&AtomicU64, u64)>,
    backup: Option<Summary>,
) -> Result<RestoredBackup, ClientError> {
    let mut answer = std::pin::pin!(answer);
    let total = sending.map(|(_, total)| total);
    let size = backup.map(|backup| backup.file_bytes);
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
                tokio::select! {
                    biased;
                    outcome = &mut answer => break outcome,
                    // A node that cannot report its progress may still perform the restore.
                    progress = target.ask(GetRestoreProgress) => {
                        restored.show(done(progress.ok(), backup).unwrap_or_default());
                    }
                }
            }
        }
    };
    sent.end();
    restored.end();
    outcome
}

/// Estimates the restored part of the backup by its number of keys.
fn done(progress: Option<ProgressAnswer>, backup: Option<Summary>) -> Option<u64> {
    let backup = backup?;
    let keys = progress?.restore?.keys;
    keys.saturating_mul(backup.file_bytes).checked_div(backup.keys?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_says_what_goes_and_what_comes() {
        let backup = Summary {
            revision: Revision::new(2),
            keys: Some(1),
            created_at: concord_core::Timestamp::new(0),
            file_bytes: 5,
        };
        let question = question("http://a:4000", (Revision::new(9), 7), "b\n.backup", Some(backup));
        assert!(
            question.contains("http://a:4000: revision 9, 7 keys"),
            "{question}"
        );
        let made = "b\\n.backup: revision 2, 1 key, created at 1970-01-01T00:00:00Z";
        assert!(question.contains(made), "{question}");
    }
}
