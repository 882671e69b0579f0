//! Passes rows to the writes of the handle. [`concord_value::row`] converts them, and decides what a change keeps.

use concord_core::value::Value;
pub(super) use concord_value::row::{changed, edited, migrated};
use concord_value::{IntoValue, UnfitValue};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A row that replaces the stored one.
pub(super) struct Replacement<'a, T>(pub(super) &'a T);

impl<T: Serialize> IntoValue for Replacement<'_, T> {
    fn into_value(self) -> Result<Value, UnfitValue> {
        concord_value::row::replaced(self.0)
    }
}

/// The same for a type that can also be read, which allows a complete check.
pub(super) struct Readable<'a, T>(pub(super) &'a T);

impl<T: Serialize + DeserializeOwned> IntoValue for Readable<'_, T> {
    fn into_value(self) -> Result<Value, UnfitValue> {
        changed(None, self.0)
    }
}
