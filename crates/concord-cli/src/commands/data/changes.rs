//! `concord changes` and `concord history`: what has happened to keys, when, and by whom.

use std::time::Instant;

use concord_core::Timestamp;
use concord_core::calendar::text_ms;
use concord_core::limits::RECENT_PAGE_MAX;
use concord_http::json::{ChangesAnswer, DeletedAnswer, HISTORY_PAGE_DEFAULT, HistoryAnswer};
use concord_kv::read::{HistoryEntries, Version};
use concord_kv::undo::{Author, Changes, Removed, RevisionSummary};
use concord_kv::{Concord, Error, ErrorKind, Revision};

use crate::args::{ChangesArgs, HistoryArgs};
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
use crate::output::records::{key_text, value_cell};
use crate::output::{Out, cell, is_watched, note_on_terminal, or_empty};
use crate::session::Session;

/// `concord history`
pub(crate) async fn history(
    Session { db, out, .. }: &mut Session,
    args: &HistoryArgs,
) -> Result<(), CliError> {
    let limit = options::limit(args.limit, HISTORY_PAGE_DEFAULT.try_into().unwrap_or(1))?;
    // Scripts that read the table of earlier releases get its four columns.
    let is_long = args.long || is_watched();
    let (before, is_json) = (options::revision("--before", args.before)?, out.is_json());
    let page = |limit| {
        let history = db
            .history(&args.key)
            .limit(limit)
            .given(before, |it, before| it.after(before));
        history.flag(is_long || is_json, |it| it.with_authors())
    };
    let (found, damage) = match page(limit).await {
        Err(error) if error.kind() == ErrorKind::Corrupt && !is_json => match longest_page(limit, page).await
        {
            Some(found) => (found, Some(error)),
            None => return Err(error.into()),
        },
        found => (found?, None),
    };
    // They only label versions, so the history is also shown if the rights or the rate of a token refuse this read.
    let restores = db.restores().await.map(|found| found.data).unwrap_or_default();
    if out.is_json() {
        return out.body(&HistoryAnswer::new(&found, &restores));
    }
    let origins = found.times.iter().zip(&found.authors);
    let rows = found
        .versions
        .iter()
        .zip(origins)
        .map(|(version, (time, author))| {
            let origin = [time_cell(*time), author_cell(author.as_ref())];
            let is_restore = restores.iter().any(|it| it.revision == version.revision());
            let what = match version {
                Version::Record(record) => [
                    record.version.to_string(),
                    if is_restore { "restore" } else { "put" }.to_owned(),
                    value_cell(&record.value),
                ],
                Version::Removed { .. } if is_restore => {
                    [String::new(), "restore".to_owned(), "(absent)".to_owned()]
                }
                Version::Removed { kind, .. } => [String::new(), kind.name().to_owned(), String::new()],
            };
            let origin = origin.into_iter().filter(|_| is_long);
            std::iter::once(version.revision().to_string())
                .chain(origin)
                .chain(what)
                .collect()
        });
    match is_long {
        true => out.table(&["REVISION", "TIME", "BY", "VERSION", "CHANGE", "VALUE"], rows)?,
        false => out.table(&["REVISION", "VERSION", "CHANGE", "VALUE"], rows)?,
    }
    if let Some(last) = restores.last() {
        let (revision, time, source) = (last.revision, text_ms(last.time), last.source);
        out.flush()?;
        note_on_terminal(&format!(
            "revision {revision} ({time}) restored a backup of revision {source}"
        ));
    }
    out.flush()?;
    match damage {
        Some(error) => Err(error.into()),
        None => explain_end(out, &found),
    }
}

/// Says why a page of a history ends, unless it ends with the creation of the key.
fn explain_end(out: &mut Out, page: &HistoryEntries) -> Result<(), CliError> {
    let is_creation = |version: &Version| matches!(version, Version::Record(record) if record.version == 1);
    match (page.next, page.versions.last()) {
        (None, Some(oldest)) if !is_creation(oldest) => out.hint(&format!(
            "the versions before revision {} are no longer kept",
            oldest.revision()
        )),
        (None, None) if page.compact_revision > Revision::EMPTY => out.hint(&format!(
            "no version was found; the history in memory begins at revision {}",
            page.compact_revision
        )),
        (next, _) => more(out, next),
    }
}

/// Finds the longest page that ends before the damage, by bisection. The limit `failing` reaches the damage.
async fn longest_page<T, F>(mut failing: usize, page: impl Fn(usize) -> F) -> Option<T>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    let (mut working, mut longest) = (0_usize, None);
    while working + 1 < failing {
        let limit = working.midpoint(failing);
        match page(limit).await {
            Ok(found) => (working, longest) = (limit, Some(found)),
            Err(error) if error.kind() == ErrorKind::Corrupt => failing = limit,
            Err(_) => break,
        }
    }
    longest
}

/// `concord changes`
pub(crate) async fn changes(
    Session { db, out, .. }: &mut Session,
    args: &ChangesArgs,
) -> Result<(), CliError> {
    let (prefix, limit) = (
        args.prefix
            .as_deref()
            .or(args.positional.as_deref())
            .unwrap_or_default(),
        args.limit.try_into().unwrap_or(usize::MAX),
    );
    if args.deleted {
        return deleted(db, out, prefix, limit).await;
    }
    let changes = db.changes(prefix).with_authors().given(args.at, Changes::at);
    let page = async |before: Option<Revision>, limit: usize, timeout| {
        changes
            .clone()
            .given(before, Changes::before)
            .timeout(timeout)
            .limit(limit.min(RECENT_PAGE_MAX))
            .await
    };
    let began = Instant::now();
    let mut found = page(
        options::revision("--before", args.before)?,
        limit,
        db.request_timeout(),
    )
    .await?;
    // The archive can have days of revisions that changed other keys. An error there is that of the next command.
    while found.next.is_some() && found.revisions.len() < limit && began.elapsed() < db.request_timeout() / 2
    {
        // What was found does not wait long for a slow archive.
        let timeout = db.request_timeout() / if found.revisions.is_empty() { 1 } else { 5 };
        match page(found.next, limit - found.revisions.len(), timeout).await {
            Ok(older) => {
                found.data.next = older.next;
                found.data.revisions.extend(older.data.revisions);
            }
            Err(error) if found.revisions.is_empty() => return Err(error.into()),
            Err(_) => break,
        }
    }
    if out.is_json() {
        return out.body(&ChangesAnswer::new(&found));
    }
    out.table(
        &["REVISION", "TIME", "BY", "CHANGE", "KEYS"],
        found.revisions.iter().map(row),
    )?;
    if found.next.is_none() && found.oldest > Revision::EMPTY {
        return out.hint(&format!(
            "the changes up to revision {} are not kept",
            found.oldest
        ));
    }
    more(out, found.next)
}

fn row(summary: &RevisionSummary) -> Vec<String> {
    let counts = [
        ("created", summary.counts.created),
        ("changed", summary.counts.changed),
        ("deleted", summary.counts.deleted),
        ("expired", summary.expired),
    ];
    let what = counts
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(verb, count)| format!("{verb} {count}"))
        .chain(summary.is_restore().then(|| "restored a backup".to_owned()));
    let mut keys: Vec<String> = summary.keys.iter().map(key_text).collect();
    if summary.counts.total() + summary.expired > keys.len() as u64 {
        keys.push("…".to_owned());
    }
    vec![
        summary.revision.to_string(),
        time_cell(summary.time),
        author_cell(summary.author.as_ref()),
        what.collect::<Vec<_>>().join(", "),
        keys.join(" "),
    ]
}

async fn deleted(db: &Concord, out: &mut Out, prefix: &str, limit: usize) -> Result<(), CliError> {
    let page = |after, limit: usize| {
        db.removed(prefix)
            .given(after, Removed::after)
            .limit(limit.min(RECENT_PAGE_MAX))
    };
    let mut found = page(None, limit).await?;
    while found.next.is_some() && found.keys.len() < limit {
        let further = page(found.next.clone(), limit - found.keys.len()).await?.data;
        found.data.next = further.next;
        found.data.keys.extend(further.keys);
    }
    if out.is_json() {
        return out.body(&DeletedAnswer::new(&found));
    }
    let rows = found.keys.iter().map(|removed| {
        let (revision, kind) = (removed.revision.to_string(), removed.kind.name().to_owned());
        vec![
            revision,
            time_cell(removed.time),
            kind,
            cell(&key_text(&removed.key)),
        ]
    });
    out.table(&["REVISION", "TIME", "CHANGE", "KEY"], rows)?;
    match found.next {
        Some(_) => out.hint("there are more: see --limit"),
        None => Ok(()),
    }
}

fn more(out: &mut Out, next: Option<Revision>) -> Result<(), CliError> {
    next.map_or(Ok(()), |next| out.hint(&format!("more: --before {next}")))
}

fn time_cell(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "-".to_owned(), text_ms)
}

fn author_cell(author: Option<&Author>) -> String {
    let named =
        |author: &Author| author.name.clone() + &or_empty(author.source.as_ref().map(|it| format!("@{it}")));
    author.map_or_else(|| "-".to_owned(), named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_versions_before_the_damage_are_found() {
        for intact in 0..20 {
            let page = |limit| {
                let found = (limit <= intact).then_some(limit);
                std::future::ready(found.ok_or_else(|| Error::new(ErrorKind::Corrupt, "damaged")))
            };
            assert_eq!(longest_page(20, page).await, (intact > 0).then_some(intact));
        }
    }
}
