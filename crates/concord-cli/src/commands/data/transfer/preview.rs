//! `concord import --dry-run`: lists what an import would change at the current revision, and prints its plan.

use std::path::Path;

use concord_core::plural::counted;
use concord_remote::api::KeyBody;
use serde::Serialize;

use super::checks;
use super::plan::{BEYOND_LIMITS, Counts, Planner};
use crate::args::ImportArgs;
use crate::commands::data::lines::Selection;
use crate::error::CliError;
use crate::escape::shown;
use crate::output::Out;
use crate::output::records::bytes_text;
use crate::session::Session;

#[derive(Serialize)]
struct Step<'a> {
    action: &'static str,
    #[serde(flatten)]
    key: KeyBody<'a>,
}

#[derive(Serialize)]
struct Summary {
    created: usize,
    changed: usize,
    deleted: usize,
    /// Keys of the file that have its value already, or that `--if-absent` skips.
    unchanged: usize,
    /// `None` if the import takes several revisions.
    plan: Option<String>,
}

pub(super) async fn show(
    session: &mut Session,
    path: &Path,
    selection: Selection,
    args: &ImportArgs,
) -> Result<(), CliError> {
    let planner = Planner::new(&session.db, &selection.to, args).await?;
    let records = checks::read_all(session, path, selection, args).await?;
    let Session { db, out, .. } = session;
    let planning = planner.plan(db, records, |action, entry| {
        let Some(action) = action.verb() else {
            return Ok(());
        };
        let key = KeyBody::new(&entry.key);
        out.answer(
            &Step { action, key },
            format!("{action} {}", shown(&bytes_text(&entry.key))),
        )
    });
    let plan = planning.await?;
    if let Some(confirmed) = args.confirm {
        plan.check_is(db, confirmed).await?;
    }
    let id = plan.id(db).await?;
    summarize(out, &plan.counts, id)
}

fn summarize(out: &mut Out, counts: &Counts, id: Option<u128>) -> Result<(), CliError> {
    let summary = Summary {
        created: counts.created,
        changed: counts.changed,
        deleted: counts.deleted,
        unchanged: counts.equal + counts.skipped,
        plan: id.map(|id| format!("{id:032x}")),
    };
    if out.is_json() {
        return out.body(&summary);
    }
    let Summary {
        created,
        changed,
        deleted,
        unchanged,
        plan,
    } = summary;
    let stay = match unchanged {
        1 => "stays as it is",
        _ => "stay as they are",
    };
    let deleted = counted(deleted, "key");
    out.line(format!(
        "would create {created}, change {changed} and delete {deleted}; {unchanged} {stay}"
    ))?;
    out.line(match plan {
        Some(plan) => format!("to do exactly this, replace --dry-run by --confirm {plan}"),
        None => format!(
            "this changes {BEYOND_LIMITS}, so it takes several revisions and has no plan for --confirm"
        ),
    })
}
