//! What an import and its dry run check of their input, and what they say about the records that they leave out.

use std::io::{Seek as _, SeekFrom};
use std::path::Path;

use concord_core::plural::counted;
use concord_http::json::PutRecord;
use concord_kv::{Error, Key};

use super::leftovers;
use crate::args::ImportArgs;
use crate::commands::data::compare::{Entry, Sorter};
use crate::commands::data::key::check_size;
use crate::commands::data::lines::{Lines, Records, Selection};
use crate::commands::data::prefix::check_destructive;
use crate::error::CliError;
use crate::input::{self, is_standard};
use crate::os;
use crate::output::progress::Progress;
use crate::session::Session;

/// Returns an empty batch that takes the records which the arguments select.
pub(super) fn lines(selection: Selection, args: &ImportArgs) -> Lines {
    let mut lines = Lines::of(selection);
    lines.leased = args.skip_leased.then_some(0);
    lines
}

/// Rejects a prefix under which `--prune` would probably delete more than is meant.
pub(super) fn check_target(prefix: &str, args: &ImportArgs) -> Result<(), CliError> {
    if !args.prune {
        return Ok(());
    }
    if prefix.is_empty() && !args.all {
        let message = "--prune would delete every key that the file does not have: give --prefix, or confirm with --all";
        return Err(CliError::Usage(message.to_owned()));
    }
    check_destructive(prefix, args.open_prefix)
}

fn check_key(record: &PutRecord) -> Result<(), Error> {
    Key::copy_of(&record.key).map(|_| ()).map_err(Error::from)
}

/// Checks all records of a file before the first write. A pipe can be read only once.
pub(super) async fn look_ahead(
    session: &mut Session,
    path: &Path,
    selection: Selection,
    args: &ImportArgs,
) -> Result<(), CliError> {
    let failed = |error| CliError::io(input::name_of(path), error);
    // Opening a named pipe would already disturb its writer.
    if !is_standard(path) && !path.is_file() {
        return Ok(());
    }
    let mut file = input::open(path).map_err(failed)?;
    if !os::is_regular(&file).map_err(failed)? {
        return Ok(());
    }
    // All handles of standard input have one position.
    let start = file.stream_position().map_err(failed)?;
    let (records, _) = Records::open(path, &args.read, args.from_line)?;
    let mut records = records.without_notes();
    let mut batch = check_keys(&mut records, selection, args)?;
    file.seek(SeekFrom::Start(start)).map_err(failed)?;
    may_write(session, &mut batch, args).await.map(|_| ())
}

/// Checks all records of settings or files, also from a pipe. The result has counted the records that are left out.
pub(super) fn check_all(
    session: &mut Session,
    records: &mut Records,
    selection: Selection,
    args: &ImportArgs,
) -> Result<Lines, CliError> {
    let checked = check_keys(records, selection, args)?;
    check_whole(session, records.gap(), args)?;
    Ok(checked)
}

/// Reads an input to its end, and keeps no record.
fn check_keys(records: &mut Records, selection: Selection, args: &ImportArgs) -> Result<Lines, CliError> {
    let mut batch = lines(selection, args);
    while batch.read(records)? {
        for record in batch.parsed() {
            check_key(&record?).map_err(|error| batch.about(0, error))?;
        }
        batch.remove(batch.count());
    }
    Ok(batch)
}

/// Reads and checks the whole input, for an import that compares it with the store before it writes.
pub(super) async fn read_all(
    session: &mut Session,
    path: &Path,
    selection: Selection,
    args: &ImportArgs,
) -> Result<Sorter, CliError> {
    let (mut records, total) = Records::open(path, &args.read, args.from_line)?;
    leftovers::check(&session.db, &mut records, &selection, args).await?;
    let mut progress = Progress::new("reading", total);
    let mut batch = lines(selection, args);
    let mut sorter = match args.if_absent {
        true => Sorter::keeping_first(),
        false => Sorter::default(),
    };
    while batch.read(&mut records)? {
        for (item, record) in batch.parsed().enumerate() {
            let record = record?;
            check_key(&record).map_err(|error| batch.about(item, error))?;
            sorter.add(Entry {
                expires_at_ms: batch.expires_at_ms(item),
                ..Entry::from(record)
            })?;
        }
        batch.remove(batch.count());
        may_write(session, &mut batch, args).await?;
        progress.show(records.bytes_read());
    }
    progress.end();
    check_whole(session, records.gap(), args)?;
    may_write(session, &mut batch, args).await?;
    note_left_out(session, &batch)?;
    // An export that is refused, or killed at its start, leaves an input without records.
    if args.prune && sorter.bounds().is_none() {
        let message = "the input has no record to write, so --prune would delete all keys under the prefix: use \
                       `concord delete --prefix` for that";
        return Err(CliError::request("invalid_request", message));
    }
    Ok(sorter)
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
