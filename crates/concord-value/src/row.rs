//! Converts the rows of tables to stored values, and rejects rows that could not be read back.
//!
//! A change stores the row as its type writes it, and keeps only what that type does not read.
//!
//! ```text
//!   stored ── read as T, written again ──> before      equal to stored: nothing can be lost, and after is the result
//!   the changed row, written ────────────> after       otherwise `merge` adds to after what T has not read
//! ```
//!
//! `flatten` causes two exceptions. In a struct with a flattened field, a value that `skip_serializing_if` leaves out is
//! removed with its unknown fields. The fields of a flattened map stay, even with `skip_serializing`.

mod items;
mod merge;
mod node;
mod presence;
mod probe;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use concord_core::document::packed::{Head, head};
use concord_core::value::{Value, ValueFormat};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::node::is_alike;
pub use self::presence::{Presence, presence};
use crate::json::{packed_from_json, unchecked_json};
use crate::pack::{Outline, Rules, outline, pack};
use crate::typed::{direct, without_mark};
use crate::{ToDoc as _, UnfitValue};

/// Returns the value of a row that replaces the stored one.
///
/// # Errors
///
/// If the row has a float that is not finite, an integer beyond 64 bits, or too many levels.
pub fn replaced<T: Serialize>(row: &T) -> Result<Value, UnfitValue> {
    document(pack(row, Rules::Row)?)
}

/// Returns the value of a row that was `stored` and is now `row`. A stored value that does not fit `T` is replaced.
///
/// # Errors
///
/// Those of [`replaced`]; if `T` cannot read what it writes; if stored text is JSON that no document can hold.
pub fn changed<T: Serialize + DeserializeOwned>(
    stored: Option<&Value>,
    row: &T,
) -> Result<Value, UnfitValue> {
    let after = readable::<T>(pack(row, Rules::Row)?)?;
    let Some((stored, old)) = stored.and_then(|stored| Some((stored, stored.parse::<T>().ok()?))) else {
        return Ok(after);
    };
    let before = pack(&old, Rules::Json)?;
    let stored = content(stored, &before)?;
    if *stored == *before {
        return Ok(after);
    }
    merged(&stored, &outline(&old)?, row, after)
}

/// Runs `change` on a row that was read from `stored`. Returns the new value, or `None` if the stored one is right.
///
/// # Errors
///
/// Those of [`changed`], unless `change` leaves the row as it is.
pub fn edited<T: Serialize + DeserializeOwned>(
    stored: &Value,
    row: &mut T,
    change: impl FnOnce(&mut T),
) -> Result<Option<Value>, UnfitValue> {
    let edit = edit(stored, row, change)?;
    edit.value
        .or_else(|error| edit.is_unchanged.then_some(None).ok_or(error))
}

/// Does the same as [`edited`] for a migration, which must not pass over a row in silence.
///
/// # Errors
///
/// Those of [`changed`].
pub fn migrated<T: Serialize + DeserializeOwned>(
    stored: &Value,
    row: &mut T,
    change: impl FnOnce(&mut T),
) -> Result<Option<Value>, UnfitValue> {
    edit(stored, row, change)?.value
}

struct Edit {
    value: Result<Option<Value>, UnfitValue>,
    /// Whether the type writes the same before and after the change.
    is_unchanged: bool,
}

fn edit<T: Serialize + DeserializeOwned>(
    stored: &Value,
    row: &mut T,
    change: impl FnOnce(&mut T),
) -> Result<Edit, UnfitValue> {
    let before = pack(row, Rules::Json)?;
    let stored = content(stored, &before);
    let is_exact = stored.as_ref().is_ok_and(|stored| **stored == *before);
    let lossy = (!is_exact).then(|| outline(row)).transpose()?;
    change(row);
    let after = pack(row, Rules::Row)?;
    let is_unchanged = after == before;
    let value = stored.and_then(|stored| match lossy {
        None if is_unchanged => Ok(None),
        None => readable::<T>(after).map(Some),
        Some(before) => {
            let value = merged(&stored, &before, row, readable::<T>(after)?)?;
            // A hash set writes its items in another order after each read.
            let is_stored = **value.bytes() == *stored || is_unchanged && is_alike(value.bytes(), &stored);
            Ok((!is_stored).then_some(value))
        }
    });
    Ok(Edit { value, is_unchanged })
}

fn document(bytes: Vec<u8>) -> Result<Value, UnfitValue> {
    Ok(Value::new(ValueFormat::Document, bytes)?)
}

fn readable<T: DeserializeOwned>(bytes: Vec<u8>) -> Result<Value, UnfitValue> {
    let value = document(bytes)?;
    match value.parse::<T>() {
        Ok(_) => Ok(value),
        Err(error) => Err(UnfitValue::new(format!(
            "the row could not be read back: {error}"
        ))),
    }
}

/// Returns the document that a type has read from a value. `before` is what it has made of it.
fn content<'a>(stored: &'a Value, before: &[u8]) -> Result<Cow<'a, [u8]>, UnfitValue> {
    let Some(text) = stored.as_text() else {
        return Ok(Cow::Borrowed(stored.bytes()));
    };
    let json = without_mark(text);
    let (kind, start) = (head(before).map(|(kind, _)| kind), json.trim_start());
    let is_string = matches!(kind, Some(Head::String(_)));
    let is_plain = is_string && (!start.starts_with('"') || pack(text, Rules::Json)? == before);
    match packed_from_json(json) {
        Ok(json) if !is_plain => Ok(Cow::Owned(json)),
        Err(error) if matches!(kind, Some(Head::List(_) | Head::Map(_))) && start.starts_with(['{', '[']) => {
            Err(UnfitValue::new(format!(
                "a change cannot keep the stored JSON: {error}"
            )))
        }
        Ok(_) | Err(_) => pack(text, Rules::Json).map(Cow::Owned),
    }
}

fn merged<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    before: &Outline,
    row: &T,
    after: Value,
) -> Result<Value, UnfitValue> {
    merge::merge(stored, before, &outline(row)?, read_back::<T>).map_or(Ok(after), document)
}

/// Returns what `T` writes after it has read these bytes, or serde's message. A map may repeat a name.
fn read_back<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let from_text = || serde_json::from_str(&unchecked_json(bytes)?);
    let row: T = direct::read(bytes)
        .map_or_else(from_text, Ok)
        .map_err(|error| error.to_string())?;
    pack(&row, Rules::Json).map_err(|error| error.to_string())
}
