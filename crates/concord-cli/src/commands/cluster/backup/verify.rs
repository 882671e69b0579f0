//! `concord backup verify` for a continuous archive.

use concord_core::Store;
use concord_core::plural::counted;
use concord_kv::interface::storage_in_words;
use concord_raft::archive::{Archive, Catalog, Mark, Point, Series};
use concord_raft::backup::BackupFile;
use serde_json::json;

use super::{encryption, key_id, storage};
use crate::args::Output;
use crate::error::CliError;
use crate::output::Out;

/// Reads all files of an archive, and prints what it can restore. Fails if a file is damaged or missing.
pub(super) fn archive(archive: &Archive, replays: bool, output: Output) -> Result<(), CliError> {
    let verified = archive.verify().map_err(storage)?;
    let histories = archive.histories(&verified.catalog).map_err(storage)?;
    if histories.is_empty() {
        verified.catalog.start_for(Point::End)?;
    }
    let mut damaged: Vec<String> = verified.damaged.iter().map(storage_in_words).collect();
    let (mut spans, mut gaps, mut missing, mut proven) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut affected = Vec::new();
    for (history, catalog) in &histories {
        let ranges = catalog
            .lineage()
            .iter()
            .flat_map(|series| affected_in(series, &damaged));
        affected.extend(ranges.map(|(first, last)| (*history, first, last)));
        let series = catalog.lineage().iter();
        spans.extend(series.filter_map(|series| Some((*history, series.bases.first()?.mark, series.end))));
        gaps.extend(catalog.gaps());
        missing.extend(catalog.missing());
        if replays {
            let (states, errors) = archive.replay_all::<Store>(catalog);
            proven.push((*history, states.last().copied()));
            for error in errors {
                if error.kind() != concord_kv::ErrorKind::Corrupt {
                    return Err(error.into());
                }
                let mut known = damaged.iter().chain(&missing);
                if !known.any(|known| known.starts_with(error.message())) {
                    damaged.push(error.message().to_owned());
                }
            }
        }
    }
    let (mut out, location, files) = (Out::new(output), archive.location(), verified.catalog.files());
    let base = newest_base(archive, &verified.catalog);
    if output == Output::Json {
        let range = |(history, first, last)| json!({ "history": history, "first": first, "last": last });
        let span = |(history, first, end): (u64, Mark, Mark)| json!({ "history": history, "oldest": state(first), "newest": state(end) });
        let proof =
            |(history, mark): (u64, Option<Mark>)| json!({ "history": history, "proven": mark.map(state) });
        out.json(&json!({
            "location": location.to_string_lossy(),
            "cluster_id": format!("{:032x}", archive.cluster_id()),
            "files": files,
            "newest_base": base.map(|base| json!({ "key_id": key_id(&base) })),
            "series": spans.into_iter().map(span).collect::<Vec<_>>(),
            "replays": proven.into_iter().map(proof).collect::<Vec<_>>(),
            "affected": affected.into_iter().map(range).collect::<Vec<_>>(),
            "gaps": gaps,
            "missing": missing,
            "damaged": damaged,
        }))?;
    } else {
        out.line(title(archive, files, base.as_ref()))?;
        for (history, first, end) in spans {
            out.line(span_line(history, first, end, &affected))?;
        }
        proven
            .into_iter()
            .try_for_each(|proven| out.line(replayed(proven)))?;
        for (kind, findings) in [("gap", &gaps), ("missing", &missing), ("damaged", &damaged)] {
            findings
                .iter()
                .try_for_each(|finding| out.line(format!("{kind}: {finding}")))?;
        }
    }
    out.flush()?;
    let (code, first) = ("corrupt", damaged.into_iter().chain(missing).next());
    first.map_or(Ok(()), |message| Err(CliError::Request { code, message }))
}

fn newest_base(archive: &Archive, catalog: &Catalog) -> Option<BackupFile> {
    let bases = catalog.series().iter().flat_map(|series| &series.bases);
    archive.open_base(bases.max_by_key(|base| base.mark.at)?).ok()
}

fn title(archive: &Archive, files: usize, newest_base: Option<&BackupFile>) -> String {
    let base =
        newest_base.map(|base| format!("; its newest base is {}", encryption(key_id(base).as_deref())));
    let (location, files) = (archive.location(), counted(files, "file"));
    format!(
        "{} is an archive of {files}{}",
        location.display(),
        base.unwrap_or_default()
    )
}

/// Returns the first and last revision of each range that depends on a damaged or missing file. A range ends before the
/// next base. `damaged` has the messages that name the files.
fn affected_in(series: &Series, damaged: &[String]) -> Vec<(u64, u64)> {
    let is_damaged = |name: String| damaged.iter().any(|message| message.contains(&name));
    let ends = series
        .bases
        .iter()
        .skip(1)
        .map(|next| next.mark.revision.get().saturating_sub(1));
    let mut ranges = Vec::new();
    for (base, last) in series.bases.iter().zip(ends.chain([series.end.revision.get()])) {
        let mut reached = base.mark;
        for part in series.parts_after(reached.index) {
            if part.after > reached.index || is_damaged(part.to_string()) {
                break;
            }
            reached = part.end;
        }
        let first = match is_damaged(base.to_string()) {
            true => base.mark.revision.get(),
            false => reached.revision.next().get(),
        };
        ranges.extend((first <= last).then_some((first, last)));
    }
    ranges
}

fn span_line(history: u64, oldest: Mark, newest: Mark, affected: &[(u64, u64, u64)]) -> String {
    let mut line = format!("history {history}: {oldest} to {newest}");
    for (of, first, last) in affected {
        if *of == history && (oldest.revision.get()..=newest.revision.get()).contains(first) {
            line.push_str(&format!("; damage affects revisions {first}..{last}"));
        }
    }
    line
}

fn state(mark: Mark) -> serde_json::Value {
    json!({ "revision": mark.revision.get(), "at": mark.at.get() })
}

fn replayed((history, proven): (u64, Option<Mark>)) -> String {
    match proven {
        Some(mark) => format!("proven: a replay of history {history} equals the live store at {mark}"),
        None => format!("not proven: a replay of history {history} reached no checksum of the live store"),
    }
}
