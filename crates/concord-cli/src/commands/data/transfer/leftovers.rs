//! Refuses an import of nested settings that would leave the keys of an earlier structure beside those of the new one.
//!
//! If `db` becomes a mapping, or stops being one, programs would get both forms, or `run` and `mirror` would refuse them.
//! An empty mapping contradicts no key below it.

use std::collections::BTreeMap;
use std::pin::pin;

use concord_kv::{Concord, Document, ErrorKind, Value};
use futures::StreamExt as _;

use crate::args::ImportArgs;
use crate::commands::data::lines::{Records, Selection, TreeKey};
use crate::commands::data::rate::Retry;
use crate::error::CliError;
use crate::output::records::bytes_text;

/// The keys that the import writes.
type Keys = BTreeMap<Vec<u8>, TreeKey>;

/// Fails if a stored key that the input lacks is above or below one of its keys.
pub(super) async fn check(
    db: &Concord,
    records: &mut Records,
    selection: &Selection,
    args: &ImportArgs,
) -> Result<(), CliError> {
    let tree_keys = records.take_tree_keys();
    if args.prune {
        return Ok(());
    }
    let keys: Keys = tree_keys
        .into_iter()
        .filter_map(|(key, facts)| Some((selection.of_key(key.as_bytes())?, facts)))
        .collect();
    let Some((start, end)) = span(&keys, selection.to.len()) else {
        return Ok(());
    };
    let mut stored = pin!(db.scan().between(start, end).keys_only().records());
    while let Some(record) = stored.next().await {
        let record = match record {
            Ok(record) => record,
            // A token that may only write can still import.
            Err(error) if error.kind() == ErrorKind::Forbidden => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let stored = record.key.as_bytes();
        if let Some((key, TreeKey { line, .. })) = contradicted(&keys, stored) {
            if key.starts_with(stored) && has_no_value(db, stored).await? {
                continue;
            }
            let message = format!(
                "line {line}: `{:.200}` contradicts the stored key `{:.200}`, because one is the folder of the other: delete \
                 the stored key, or add --prune to delete all keys that the file lacks",
                bytes_text(key),
                bytes_text(stored)
            );
            return Err(CliError::request("invalid_request", message));
        }
    }
    Ok(())
}

/// Returns whether a key is an empty mapping, or has gone.
async fn has_no_value(db: &Concord, key: &[u8]) -> Result<bool, CliError> {
    let empty = Value::document(&Document::Object(BTreeMap::new())).ok();
    let found = Retry::per_request(db).send(|| db.get(key)).await?;
    Ok(found.data.is_none_or(|entry| Some(entry.to_value()) == empty))
}

/// Returns a range with the top-level names of all keys, and with all that is below those.
fn span(keys: &Keys, prefix_bytes: usize) -> Option<(Vec<u8>, Vec<u8>)> {
    let tops = || keys.keys().map(|key| top_of(key, prefix_bytes));
    let start = tops().min()?.to_vec();
    // `0` follows `/`.
    let end = tops().map(|top| [top, b"0".as_slice()].concat()).max()?;
    Some((start, end))
}

/// Returns a key up to the first `/` after its prefix.
fn top_of(key: &[u8], prefix_bytes: usize) -> &[u8] {
    folders_of(key)
        .find(|folder| folder.len() >= prefix_bytes)
        .unwrap_or(key)
}

/// Returns the folders of a key, the outermost first.
fn folders_of(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let separators = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    separators.map(move |(end, _)| key.split_at(end).0)
}

/// Returns a key of the input that is above or below a stored key.
fn contradicted<'a>(keys: &'a Keys, stored: &[u8]) -> Option<(&'a Vec<u8>, &'a TreeKey)> {
    if keys.contains_key(stored) {
        return None;
    }
    let mut above = folders_of(stored).filter_map(|folder| keys.get_key_value(folder));
    if let Some(above) = above.find(|(_, key)| !key.is_empty_mapping()) {
        return Some(above);
    }
    let folder = [stored, b"/".as_slice()].concat();
    let next = keys.range(folder.clone()..).next();
    next.filter(|(key, _)| key.starts_with(&folder))
}
