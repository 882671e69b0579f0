//! `concord watch`: prints changes of keys until it is stopped.

use std::pin::pin;

use concord_core::view::ChangeKind;
use concord_http::json::{event_body, kinds_of};
use concord_kv::interface::ReadPlan;
use concord_kv::read::ReadConsistency;
use concord_kv::watch::{Watch, WatchEvent, Watcher};
use concord_kv::{Concord, Error, ErrorKind, Revision};
use futures::TryStreamExt as _;

use crate::args::{SelectionArgs, WatchArgs};
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
use crate::output::records::{key_text, value_cell};
use crate::output::{self, Out, cell};
use crate::session::Session;

/// `concord watch`
pub(crate) async fn watch(Session { db, out, .. }: &mut Session, args: &WatchArgs) -> Result<(), CliError> {
    let mut left = args
        .limit
        .map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX));
    if left == 0 {
        return Ok(());
    }
    options::note_star(args.positional.as_deref().or(args.selection.prefix.as_deref()));
    if args.only_where.is_some() {
        output::note_on_terminal(
            "a record that stops matching --where is not reported, and neither is its deletion",
        );
    }
    let plan = args.level.plan(db);
    let mut first = requested(db, args)?.plan(plan);
    let mut of_changes = plan;
    // `eventual` applies only to the present records, so that the watch leaves a node that is cut off.
    if args.initial && plan.consistency == ReadConsistency::Eventual {
        db.prefer_node_with_cluster().await;
        of_changes = ReadPlan::new(ReadConsistency::Leader, plan.timeout);
    }
    if args.initial {
        let revision = print_present(&first, out, &mut left).await?;
        first = first.plan(of_changes).from_revision(revision.next());
    }
    // A watch for all keys fails as soon as one of them is hidden, so the command can say that.
    let (mut watcher, mut is_whole) = match first.clone().whole().await {
        Err(error) if error.kind() == ErrorKind::Forbidden => (partial(first).await?, false),
        opened => (opened?, true),
    };
    options::note_staleness(db, plan).await;
    while left > 0 {
        let batch = match output::next(&mut watcher).await {
            Err(error) if is_whole && error.code() == "forbidden" => {
                let rest = requested(db, args)?
                    .consistency(of_changes.consistency)
                    .after(watcher.position());
                (watcher, is_whole) = (partial(rest).await?, false);
                continue;
            }
            batch => batch?,
        };
        for event in batch.events.iter().take(left) {
            left -= 1;
            print(out, event)?;
        }
        // Each revision is written to the output as soon as it arrives.
        out.flush()?;
    }
    Ok(())
}

/// Prints up to `left` of the records that a watch selects. Returns the revision that they show.
async fn print_present(watch: &Watch<'_>, out: &mut Out, left: &mut usize) -> Result<Revision, CliError> {
    let mut pages = pin!(watch.present()?);
    let mut revision = Revision::EMPTY;
    while let Some(page) = pages.try_next().await? {
        revision = page.revision;
        for record in page.records.into_iter().take(*left) {
            *left -= 1;
            let event = WatchEvent {
                kind: ChangeKind::Put,
                key: record.key.clone(),
                revision: record.mod_revision,
                record: Some(record),
                previous: None,
            };
            print(out, &event)?;
        }
    }
    out.flush()?;
    Ok(revision)
}

fn requested<'a>(db: &'a Concord, args: &WatchArgs) -> Result<Watch<'a>, Error> {
    let watch = selected(
        db,
        &args.selection,
        args.only_where.as_deref(),
        args.from_revision,
    )?;
    Ok(watch
        .given(args.positional.as_ref(), Watch::prefix)
        .flag(args.previous, Watch::with_previous))
}

/// Opens a watch that omits hidden keys, and says so. Fails if all of its keys are hidden.
async fn partial(watch: Watch<'_>) -> Result<Watcher, Error> {
    let watcher = watch.await?;
    output::note(
        "the token may not read every key of the watched range: changes of hidden keys are not shown",
    );
    Ok(watcher)
}

/// Returns the changes that a watch or a subscription is about.
pub(super) fn selected<'a>(
    db: &'a Concord,
    args: &SelectionArgs,
    only_where: Option<&str>,
    from_revision: Option<u64>,
) -> Result<Watch<'a>, Error> {
    let start = args.start.as_deref();
    Ok(db
        .watch()
        .given(args.key.as_ref(), Watch::key)
        .given(args.prefix.as_ref(), Watch::prefix)
        .given(start, Watch::from)
        .given(args.end.as_ref(), |watch, end| {
            watch.between(start.unwrap_or_default(), end)
        })
        .given(args.glob.as_ref(), Watch::glob)
        .given(args.pattern.as_deref(), Watch::pattern)
        .given(
            args.events.as_deref().map(kinds_of).transpose()?.as_deref(),
            Watch::kinds,
        )
        .given(only_where, Watch::only_if)
        .params(&args.params, Watch::bind)
        .given(
            options::revision("--from-revision", from_revision)?,
            Watch::from_revision,
        ))
}

pub(super) fn print(out: &mut Out, event: &WatchEvent) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&event_body(event));
    }
    let key = cell(&key_text(&event.key));
    let mut line = format!("{:>8}  {:<6}  {key}", event.revision.get(), event.kind.name());
    for (label, record) in [("  ", &event.record), ("  was ", &event.previous)] {
        line.extend(
            record
                .iter()
                .map(|record| format!("{label}{}", value_cell(&record.value))),
        );
    }
    out.line(line)
}
