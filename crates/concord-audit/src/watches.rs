//! Finds the watches that were open when the period of a search began. They may have read its keys in the period.
//!
//! Each file begins with the watches that are open (`open_watch`), so only the file that has that time is read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::body::OK;
use super::filter::Filter;
use super::line::Summary;
use super::operation::{WATCH_CLOSED, WATCH_STATE};
use super::read_scope::ReadScope;
use super::time::Moment;
use super::{coverage, files};
use crate::limits::{AUDIT_DISORDER_MICROS, AUDIT_LINE_BYTES_MAX};

/// The lines before a period whose watches were still open at its start.
#[derive(Debug)]
pub(super) struct EarlierWatches {
    pub(super) path: PathBuf,
    /// The offset of the first of these lines.
    pub(super) offset: u64,
    /// The numbers of the lines.
    pub(super) lines: BTreeSet<u64>,
}

/// Returns `None` if there is no such watch, or the filter does not ask who has read a key.
pub(super) fn before(dir: &Path, filter: &Filter) -> io::Result<Option<EarlierWatches>> {
    let Some(from) = filter.from else { return Ok(None) };
    if !filter.is_about_keys() || !filter.may_select_allowed_reads() {
        return Ok(None);
    }
    for path in files::list(dir)?.into_values().rev() {
        let Some(file) = files::open(&path)? else { continue };
        let Some(header) = files::header_of(&file)? else {
            continue;
        };
        if Moment::parse(&header.time).is_none_or(|began| began.first >= from) {
            continue;
        }
        if matches!(coverage::scope_of(&path, &header)?, ReadScope::Nothing) {
            return Ok(None);
        }
        let Some(file) = files::open(&path)? else { break };
        let open = open_at(file, from)?;
        let first = open.iter().map(|(_, offset)| *offset).min();
        return Ok(first.map(|offset| EarlierWatches {
            path,
            offset,
            lines: open.iter().map(|(seq, _)| *seq).collect(),
        }));
    }
    Ok(None)
}

/// Returns the number and the offset of each line whose watch has not ended before `time`.
fn open_at(file: File, time: u64) -> io::Result<Vec<(u64, u64)>> {
    let mut reader = BufReader::with_capacity(1 << 18, file);
    // Watches of one principal on the same keys stand for each other.
    let mut open = BTreeMap::<String, Vec<(u64, u64)>>::new();
    let mut line = Vec::new();
    let mut end = 0;
    loop {
        line.clear();
        let offset = end;
        let mut limited = reader.by_ref().take(AUDIT_LINE_BYTES_MAX);
        end += limited.read_until(b'\n', &mut line)? as u64;
        if end == offset {
            break;
        }
        let Some(summary) = Summary::parse(line.trim_ascii_end()) else {
            continue;
        };
        if summary.time > time.saturating_add(AUDIT_DISORDER_MICROS) {
            break;
        }
        if summary.time >= time {
            continue;
        }
        let text = String::from_utf8_lossy(&line);
        if !summary.is_event && text.contains(",\"kind\":\"closed\",") {
            open.clear();
        }
        let Some((watch, is_end)) = watch_in(&text) else {
            continue;
        };
        if !is_end {
            open.entry(watch).or_default().push((summary.seq, offset));
        } else if let Some(mut lines) = open.remove(&watch)
            && lines.len() > 1
        {
            lines.pop();
            open.insert(watch, lines);
        }
    }
    Ok(open.into_values().flatten().collect())
}

/// Returns the principal and the keys in the line of an allowed watch, and whether the line is that of its end.
fn watch_in(line: &str) -> Option<(String, bool)> {
    if !line.contains(",\"operation\":\"watch\",") {
        return None;
    }
    let fields: Value = serde_json::from_str(line).ok()?;
    if fields.get("result")?.as_str()? != OK {
        return None;
    }
    let names = ["principal", "key", "key_base64", "key_hash", "range"];
    let watch = serde_json::to_string(&names.map(|name| fields.get(name))).ok()?;
    let state = fields.get("metadata").and_then(|facts| facts.get(WATCH_STATE));
    Some((watch, state.and_then(Value::as_str) == Some(WATCH_CLOSED)))
}
