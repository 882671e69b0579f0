//! Estimates the memory that settings take on their way to a file or to variables, before any of it is taken.
//!
//! The limit of settings counts their stored bytes. Their tree and their text can take a hundred times as much.

use std::cell::LazyCell;

use concord_core::document::packed::{Head, head};
use concord_core::value::ValueFormat;
use concord_kv::Value;

use super::source::Layer;
use crate::commands::data::lines::available_bytes;
use crate::error::CliError;

/// A key, with its record, its setting, and its node or its variables.
const KEY_BYTES: usize = 1_500;
/// A mapping takes this much for its first names, and a table of TOML a little more.
const MAPPING_BYTES: usize = 900;
/// A name of a mapping that merges, which becomes a node and a variable.
const MEMBER_BYTES: usize = 1_000;
/// Any other name or value in a tree, with the text of a number.
const ITEM_BYTES: usize = 128;
/// A buffer that doubles has three times its text for a moment.
const TEXT_COPIES: usize = 3;
/// The bytes of a value are also in its record and in the tree.
const VALUE_COPIES: usize = 3;
/// Every process that has got this far has this much. To learn its limit, it would read half a dozen files.
const AVAILABLE_BYTES_MIN: usize = 1 << 20;

/// Fails if the settings need more memory than this process may use.
pub(super) fn check(layers: &[Layer]) -> Result<(), CliError> {
    let bytes_max = LazyCell::new(available_bytes);
    let mut bytes = 0_usize;
    for layer in layers {
        let mut previous: &[u8] = &[];
        for (key, value) in &layer.records {
            let name = key.as_bytes();
            bytes = bytes
                .saturating_add(of_key(name, previous))
                .saturating_add(of_value(name, value));
            previous = name;
            if bytes > AVAILABLE_BYTES_MIN && bytes > *bytes_max {
                let message = format!(
                    "with `{:.1024}`, the settings need more than the {} MiB of memory that are available: allow more, \
                     or deliver a large value with `concord mirror --key`",
                    String::from_utf8_lossy(name),
                    *bytes_max >> 20
                );
                return Err(CliError::request("value_too_large", message));
            }
        }
    }
    Ok(())
}

/// Counts only the folders that the previous key does not have.
fn of_key(key: &[u8], previous: &[u8]) -> usize {
    let shared = key
        .iter()
        .zip(previous)
        .take_while(|(one, other)| one == other)
        .count();
    let new_folders = key.iter().skip(shared).filter(|byte| **byte == b'/').count();
    KEY_BYTES + 2 * of_text(key) + new_folders * (MAPPING_BYTES + MEMBER_BYTES)
}

/// A character that needs an escape takes up to six bytes, and a .env file has two spellings of a variable.
fn of_text(text: &[u8]) -> usize {
    let written = |byte: &u8| match byte {
        b'\n' | b'"' | b'\\' | b'$' | b'`' => 4,
        // The last one begins the control characters above ASCII.
        ..b' ' | 0x7f | 0xc2 => 6,
        _ => 2,
    };
    text.len() * VALUE_COPIES + text.iter().map(written).sum::<usize>() * TEXT_COPIES
}

/// A list or a mapping whose items are being counted.
struct Level {
    items_left: usize,
    is_mapping: bool,
    /// Whether it is a mapping outside of all lists.
    may_merge: bool,
    /// The length of the names that lead to it. The header of each table of TOML repeats them.
    path_bytes: usize,
}

fn of_value(key: &[u8], value: &Value) -> usize {
    if value.format() != ValueFormat::Document {
        return of_text(value.bytes());
    }
    let key_levels = key.split(|byte| *byte == b'/').count();
    let mut levels: Vec<Level> = Vec::new();
    let mut rest: &[u8] = value.bytes();
    let mut name_bytes = 0;
    let mut bytes = 0_usize;
    while let Some((item, behind)) = head(rest) {
        rest = behind;
        let indentation = 2 * (key_levels + levels.len());
        let mut own = ITEM_BYTES + indentation * TEXT_COPIES;
        let mut may_merge = true;
        let mut path_bytes = key.len();
        if let Some(level) = levels.last_mut() {
            level.items_left -= 1;
            may_merge = level.may_merge;
            path_bytes = level.path_bytes + usize::from(level.is_mapping) * (name_bytes + 1);
        }
        if let Head::String(text) = item {
            own += of_text(text);
            name_bytes = text.len();
        } else if let Head::Map(count) = item {
            own +=
                MAPPING_BYTES + path_bytes * TEXT_COPIES * 2 + usize::from(may_merge) * count * MEMBER_BYTES;
            levels.push(Level {
                items_left: 2 * count,
                is_mapping: true,
                may_merge,
                path_bytes,
            });
        } else if let Head::List(count) = item {
            own += indentation * TEXT_COPIES;
            levels.push(Level {
                items_left: count,
                is_mapping: false,
                may_merge: false,
                path_bytes,
            });
        }
        while levels.pop_if(|level| level.items_left == 0).is_some() {}
        bytes = bytes.saturating_add(own);
    }
    bytes
}
