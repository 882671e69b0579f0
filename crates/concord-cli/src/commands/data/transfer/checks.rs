//! What an import and its dry run check of their input, and what they say about the records that they leave out.

use std::path::Path;

use concord_core::plural::counted;

use crate::args::ImportArgs;
use crate::commands::data::key::check_size;
use crate::commands::data::lines::{Lines, Records, Selection};
use crate::error::CliError;
use crate::input::is_standard;
use crate::session::Session;

/// Returns an empty batch that takes the records which the arguments select.
pub(super) fn lines(selection: Selection, args: &ImportArgs) -> Lines {
    let mut lines = Lines::of(selection);
    lines.leased = args.skip_leased.then_some(0);
    lines
}

/// Rejects an incomplete file for `--prune` before the first write. A pipe can be read only once.
pub(super) fn look_ahead(session: &mut Session, path: &Path, args: &ImportArgs) -> Result<(), CliError> {
    if !args.prune || is_standard(path) || !path.is_file() {
        return Ok(());
    }
    let (mut records, _) = Records::open(path, &args.read, 1)?;
    while records.take()?.is_some() {}
    check_whole(session, records.gap(), args)
}

/// Rejects an input with a gap for `--prune`, and otherwise warns of it.
pub(super) fn check_whole(
    session: &mut Session,
    gap: Option<String>,
    args: &ImportArgs,
) -> Result<(), CliError> {
    match gap {
        None => Ok(()),
        Some(gap) if args.prune => {
            let message = format!("the input is incomplete, so --prune would delete too much: {gap}");
            Err(CliError::request("invalid_request", message))
        }
        Some(gap) => session.out.hint(&format!("the input is incomplete: {gap}")),
    }
}

/// Rejects records that would empty values unasked. Returns `false` while that depends on further records.
pub(super) async fn may_write(
    session: &Session,
    lines: &mut Lines,
    args: &ImportArgs,
) -> Result<bool, CliError> {
    if args.empty_values || args.if_absent {
        return Ok(true);
    }
    lines.blank.check(&session.db).await?;
    check_size("the part of the input without values", lines.bytes())?;
    Ok(!lines.blank.is_undecided())
}

pub(super) fn note_left_out(session: &mut Session, lines: &Lines) -> Result<(), CliError> {
    lines.note_expired();
    if let Some(count @ 1..) = lines.leased {
        session
            .out
            .hint(&format!("left out {} with a lease", counted(count, "record")))?;
    }
    match lines.left_out() {
        0 => Ok(()),
        count => session.out.hint(&format!(
            "left out {} outside of --prefix; --to-prefix writes keys under another one",
            counted(count, "record")
        )),
    }
}
