//! `concord rollback` and `concord revert`: show the writes, ask, and make exactly those writes.

use std::io::{self, IsTerminal as _, Write as _};

use concord_core::calendar::text_ms;
use concord_core::limits::UNDO_LISTED_MAX;
use concord_core::plural::counted;
use concord_http::json::UndoAnswer;
use concord_kv::undo::{Counts, Point, Report, Skip, Undo};
use concord_kv::{ErrorKind, Revision};

use super::prefix::check_destructive;
use crate::args::{RevertArgs, RollbackArgs, UndoArgs};
use crate::commands::options::Given as _;
use crate::error::CliError;
use crate::output::records::key_text;
use crate::output::{Out, is_watched};
use crate::session::Session;

/// The default length of each list on a terminal.
const LISTED_ON_TERMINAL: usize = 20;

/// `concord rollback`
pub(crate) async fn rollback(
    Session { db, out, .. }: &mut Session,
    args: &RollbackArgs,
) -> Result<(), CliError> {
    let prefix = args
        .prefix
        .as_deref()
        .or(args.positional.as_deref())
        .unwrap_or_default();
    if args.key.is_none() && prefix.is_empty() != args.all {
        let message = match args.all {
            true => "--all cannot be combined with a prefix",
            false => "name the keys with --prefix or --key: an empty prefix means all keys, and needs --all",
        };
        return Err(CliError::Usage(message.to_owned()));
    }
    check_destructive(prefix, args.open_prefix)?;
    // A time ago moves on while the user decides, so all requests name its revision.
    let to = Point::Revision(match args.to {
        Some(when) => db.revision_at(when).await?,
        None => Revision::new(args.to_revision.unwrap_or_default()),
    });
    let undo = match &args.key {
        Some(key) => db.rollback_key(key, to),
        None if args.all => db.rollback_all(to),
        None => db.rollback(prefix, to),
    };
    run(out, undo, &args.undo).await
}

/// `concord revert`
pub(crate) async fn revert(Session { db, out, .. }: &mut Session, args: &RevertArgs) -> Result<(), CliError> {
    let undo = db.revert_range(args.revision.clone());
    let undo = if args.partial { undo.partial() } else { undo };
    run(
        out,
        undo.given(args.prefix.as_ref().or(args.positional.as_ref()), Undo::prefix),
        &args.undo,
    )
    .await
}

async fn run(out: &mut Out, undo: Undo<'_>, args: &UndoArgs) -> Result<(), CliError> {
    let default = if is_watched() {
        LISTED_ON_TERMINAL
    } else {
        UNDO_LISTED_MAX
    };
    let undo = undo.limit(args.limit.unwrap_or(default));
    let asks = !args.yes && args.confirm.is_none();
    if args.dry_run {
        let preview = undo.given(args.confirm, Undo::confirm).dry_run().await?;
        return print(out, &preview, Stage::Preview);
    }
    if asks && !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        let message = "there is no terminal for a confirmation: look at --dry-run, then use --yes";
        return Err(CliError::Usage(message.to_owned()));
    }
    let mut confirmed = args.confirm;
    if asks {
        let preview = undo.clone().dry_run().await?;
        if preview.counts.total() == 0 {
            return print(out, &preview, Stage::Done);
        }
        // The node refuses what is too large, so there is nothing to ask then.
        if args.batches || !preview.is_too_large {
            ask(out, &preview)?;
        }
        confirmed = Some(preview.plan);
    }
    let stage = if asks { Stage::Confirmed } else { Stage::Done };
    match undo.clone().given(confirmed, Undo::confirm).await {
        Err(error) if error.kind() == ErrorKind::BatchTooLarge && args.batches => {
            // The node has checked the confirmed plan, which allows a part.
            let undo = if confirmed.is_some() { undo.partial() } else { undo };
            batches(out, undo, stage).await
        }
        Err(error) if error.kind() == ErrorKind::BatchTooLarge => Err(stopped(error, "use --batches")),
        done => print(out, &done.map_err(with_option)?, stage),
    }
}

/// Writes one revision after the other. A batch that was written is not written again by a later run.
async fn batches(out: &mut Out, undo: Undo<'_>, stage: Stage) -> Result<(), CliError> {
    let (mut from, mut written) = (None, 0);
    loop {
        let batch = undo.clone().batch(from).await;
        let hint = || {
            format!(
                "wrote {}; run the command again for the rest",
                counted(written, "key")
            )
        };
        let report = batch.map_err(|error| stopped(error, &hint()))?;
        print(out, &report, stage)?;
        out.flush()?;
        written += report.counts.total();
        from = report.next;
        if from.is_none() {
            return Ok(());
        }
    }
}

/// Names the option as the command line has it, in the refusal of a revert that would undo only a part.
fn with_option(error: concord_kv::Error) -> concord_kv::Error {
    let Some(start) = error.message().strip_suffix("the option `partial`") else {
        return error;
    };
    let message = format!("{start}--partial");
    error.with_message(message)
}

fn stopped(error: concord_kv::Error, hint: &str) -> CliError {
    CliError::Stopped {
        error: Box::new(with_option(error).into()),
        hint: hint.to_owned(),
    }
}

fn ask(out: &mut Out, preview: &Report) -> Result<(), CliError> {
    if !out.is_json() {
        list(out, preview, true)?;
    }
    out.flush()?;
    let failed = |error| CliError::io("cannot ask for a confirmation", error);
    let question = format!("This will {}. Type yes to continue: ", intention(preview));
    io::stderr().write_all(question.as_bytes()).map_err(failed)?;
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(failed)?;
    match line.trim() {
        "yes" | "y" => Ok(()),
        _ => Err(CliError::Usage(
            "this was not confirmed: nothing was changed".to_owned(),
        )),
    }
}

/// What a report is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// A dry run.
    Preview,
    /// Writes that the user has not seen.
    Done,
    /// Writes whose lists the user has seen.
    Confirmed,
}

fn print(out: &mut Out, report: &Report, stage: Stage) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&UndoAnswer::new(report, stage == Stage::Preview));
    }
    if stage != Stage::Confirmed {
        list(out, report, stage == Stage::Preview)?;
    }
    let (
        Counts {
            created,
            changed,
            deleted,
        },
        skipped,
    ) = (report.counts, report.skipped);
    if report.counts.total() == 0 {
        return out.line(format!("nothing to write; skipped {skipped}"));
    }
    if stage != Stage::Preview {
        let revision = report.revision;
        return out.line(format!(
            "revision {revision}: created {created}, changed {changed}, deleted {deleted}, skipped {skipped}"
        ));
    }
    out.line(format!("would {}", intention(report)))?;
    let batches = if report.is_too_large { " --batches" } else { "" };
    out.line(format!(
        "to do exactly this, replace --dry-run by --confirm {}{batches}",
        report.plan
    ))
}

/// Returns what a plan does, beginning with a verb.
fn intention(report: &Report) -> String {
    let Counts {
        created,
        changed,
        deleted,
    } = report.counts;
    let time = report
        .to_time
        .map_or_else(String::new, |time| format!(" ({})", text_ms(time)));
    format!(
        "restore revision {}{time}: create {created}, change {changed}, delete {deleted}, skip {}",
        report.to_revision, report.skipped
    )
}

/// Prints the skipped keys, and with `shows_writes` the written ones before them.
fn list(out: &mut Out, report: &Report, shows_writes: bool) -> Result<(), CliError> {
    let writes = report
        .keys
        .iter()
        .map(|(key, action)| format!("{:<6}  {}", action.name(), shown(key)));
    let skips = report
        .skipped_keys
        .iter()
        .map(|(key, reason)| format!("skip    {}: {reason}", shown(key)));
    if shows_writes {
        lines(out, writes, report.counts.total())?;
    }
    lines(out, skips, report.skipped)?;
    if report
        .skipped_keys
        .iter()
        .any(|(_, reason)| *reason == Skip::ChangedLater)
    {
        out.hint(
            "to undo the later changes of a skipped key too, include their revisions: revert FIRST..LAST",
        )?;
    }
    Ok(())
}

fn lines(
    out: &mut Out,
    mut lines: impl ExactSizeIterator<Item = String>,
    total: u64,
) -> Result<(), CliError> {
    let more = total.saturating_sub(lines.len() as u64);
    lines.try_for_each(|line| out.line(line))?;
    match more {
        0 => Ok(()),
        _ => out.line(format!("        and {more} more: see --limit")),
    }
}

/// Returns a key as a part of one line.
fn shown(key: &concord_kv::Key) -> String {
    crate::escape::shown(&key_text(key))
}
