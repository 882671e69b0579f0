//! The cursor of a table's pages. It has the text of the cursor of a scan, a query or a lookup.

use std::fmt;
use std::str::FromStr;

use concord_query::query::QueryCursor;
use concord_query::{Cursor, IndexCursor, InvalidCursor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::{Error, ErrorKind};

/// The words with which the nodes of every release begin their error for the cursor of another read.
const OF_ANOTHER_READ: &str = "cursor belongs to another";
/// An empty sealed cursor. Every kind of read can send it, and the node refuses it.
const OF_NO_READ: &str = "s";

/// The position after a page of rows: see [`RowPage`](super::RowPage). A list, a query and a lookup all have this type.
///
/// It converts to and from text, also with serde, so you can give it to a browser. It names no record of another table, and
/// is valid only for the read that has returned it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowCursor(String);

impl RowCursor {
    /// Takes the cursor of a scan, a query or a lookup.
    pub(crate) fn of_read(cursor: impl fmt::Display) -> Self {
        Self(cursor.to_string())
    }

    /// Returns the cursor for one kind of read. If it comes from another kind, that read fails.
    pub(crate) fn for_read<C: FromStr<Err = InvalidCursor>>(&self) -> C {
        let cursor = self.0.parse::<C>().or_else(|_| OF_NO_READ.parse());
        cursor.expect("any bytes are a sealed cursor")
    }

    /// Adds the name of the table to the error for a cursor of another table or read.
    pub(crate) fn explained(error: Error, table: &str) -> Error {
        if error.kind() != ErrorKind::InvalidRequest || !error.message().starts_with(OF_ANOTHER_READ) {
            return error;
        }
        error.with_message(format!(
            "{OF_ANOTHER_READ} table or read: it does not continue this read of the table `{table}`"
        ))
    }
}

impl fmt::Display for RowCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for RowCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        if text.parse::<Cursor>().is_err() && text.parse::<IndexCursor>().is_err() {
            text.parse::<QueryCursor>()?;
        }
        Ok(Self(text.to_owned()))
    }
}

impl Serialize for RowCursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for RowCursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}
