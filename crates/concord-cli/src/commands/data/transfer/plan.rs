//! `concord import --dry-run`: reads the whole input, and lists what an import would change at the current revision.

use std::path::Path;

use concord_api::KeyBody;
use concord_core::plural::counted;
use futures::{StreamExt as _, stream};
use serde::Serialize;

use super::{checks, prune};
use crate::args::ImportArgs;
use crate::commands::data::compare::{self, Pair, Pairs};
use crate::commands::data::lines::{Records, Selection};
use crate::commands::data::rights;
use crate::error::CliError;
use crate::escape::shown;
use crate::output::records::bytes_text;
use crate::session::Session;

/// The numbers of keys.
#[derive(Debug, Default, Serialize)]
struct Counts {
    created: u64,
    changed: u64,
    deleted: u64,
    /// Keys of the file that have its value already, or that `--if-absent` skips.
    unchanged: u64,
}

#[derive(Serialize)]
struct Step<'a> {
    action: &'static str,
    #[serde(flatten)]
    key: KeyBody<'a>,
}

pub(super) async fn show(
    session: &mut Session,
    path: &Path,
    selection: Selection,
    args: &ImportArgs,
) -> Result<(), CliError> {
    let mut prefix = selection.to.clone();
    let mut lines = checks::lines(selection, args);
    let (input, _) = Records::open(path, &args.read, args.from_line)?;
    let (records, gap) = compare::of_file(input, &mut lines, checks::check_key)?;
    checks::check_whole(session, gap, args)?;
    checks::may_write(session, &mut lines, args).await?;
    checks::note_left_out(session, &lines)?;
    if args.prune {
        prune::check_has_records(&records)?;
        prefix = rights::prunable(&session.db, &prefix).await?;
    }
    let Session { db, out, .. } = session;
    let scan = records.bounds().map(|(first, last)| match args.prune {
        true => db.scan().prefix(&prefix),
        false => db.scan().between(first, [&last, &[0][..]].concat()),
    });
    let stored = scan.map(|scan| compare::of_scan(scan, Selection::default()));
    let stored = stored.unwrap_or_else(|| stream::empty().boxed_local());
    let (mut pairs, mut counts) = (Pairs::new(stored, records.sorted()), Counts::default());
    while let Some(pair) = pairs.take().await? {
        let (action, count, entry) = match pair {
            Pair::New(new) => ("create", &mut counts.created, new),
            Pair::Both(old, new) if !args.if_absent && !old.is_like(&new) => {
                ("change", &mut counts.changed, new)
            }
            Pair::Both(..) => {
                counts.unchanged += 1;
                continue;
            }
            Pair::Old(old) if args.prune && prune::is_surplus(&old) => ("delete", &mut counts.deleted, old),
            Pair::Old(_) => continue,
        };
        *count += 1;
        let key = KeyBody::new(&entry.key);
        out.answer(
            &Step { action, key },
            format!("{action} {}", shown(&bytes_text(&entry.key))),
        )?;
    }
    let Counts {
        created,
        changed,
        deleted,
        unchanged,
    } = counts;
    let line = format!(
        "would create {created}, change {changed} and delete {}; {unchanged} {}",
        counted(deleted, "key"),
        if unchanged == 1 {
            "stays as it is"
        } else {
            "stay as they are"
        }
    );
    out.answer(&counts, line)
}
