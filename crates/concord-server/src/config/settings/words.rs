//! Parsers and TOML output for the table of settings.

use std::path::Path;
use std::time::Duration;

use concord_core::ids::{Millis, NodeId};
use concord_kv::cluster::Compaction;
use concord_query::duration;

use crate::config::raw::Raw;

pub(super) fn set<T>(slot: &mut Option<T>, value: Result<T, String>) -> Result<(), String> {
    *slot = Some(value?);
    Ok(())
}

pub(super) fn choose<T: Copy>(slot: &mut Option<T>, raw: &Raw, choices: &[(&str, T)]) -> Result<(), String> {
    let word = raw.text()?;
    let Some((_, choice)) = choices.iter().find(|(name, _)| *name == word) else {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        return Err(format!("must be {}, not `{word}`", names.join(" or ")));
    };
    *slot = Some(*choice);
    Ok(())
}

/// Returns text as a TOML string.
pub(super) fn text(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

pub(super) fn path(path: &Path) -> Option<String> {
    Some(text(&path.to_string_lossy()))
}

pub(super) fn list(items: &[String]) -> String {
    toml::Value::Array(items.iter().cloned().map(toml::Value::String).collect()).to_string()
}

pub(super) fn length(length: Duration) -> String {
    text(&duration::format(length))
}

/// Parses the id of a node.
pub(super) fn node_id(id: u64) -> Result<NodeId, String> {
    match id {
        0 => Err("must be 1 or more".to_owned()),
        id => Ok(NodeId::new(id)),
    }
}

/// Returns a list, unless it is empty.
pub(super) fn some(items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| list(items))
}

/// Parses how much history is kept.
pub(super) fn history(raw: &Raw) -> Result<Compaction, String> {
    let wrong = |_| "must be a length of time, a number as `1000 revisions`, or `all`".to_owned();
    let word = raw.text().map_err(wrong)?;
    let (mut keep_ms, mut keep_revisions) = (None, None);
    if let Some(count) = word.strip_suffix(" revisions") {
        let count = count.parse().ok().filter(|count| *count > 0);
        keep_revisions = Some(count.ok_or_else(|| wrong(String::new()))?);
    } else if word != "all" {
        let length = raw.duration().map_err(wrong)?.as_millis();
        keep_ms = Some(Millis::new(u64::try_from(length).unwrap_or(u64::MAX)));
    }
    Ok(Compaction {
        keep_ms,
        keep_revisions,
        keep_bytes: None,
    })
}

pub(super) fn shown_history(history: Compaction) -> String {
    match (history.keep_ms, history.keep_revisions) {
        (Some(millis), _) => length(Duration::from_millis(millis.get())),
        (None, Some(count)) => text(&format!("{count} revisions")),
        (None, None) => text("all"),
    }
}
