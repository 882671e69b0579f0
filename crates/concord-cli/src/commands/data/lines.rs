//! Records as JSON: the input of `put-many` and `import`, and the output of other commands.

mod blank;
mod cost;
mod csv;
mod deadline;
mod env;
mod files;
mod foreign;
mod limits;
mod nested;
mod pages;
mod properties;
mod selection;
mod settings;
mod source;
mod split;
#[cfg(test)]
mod tests;
mod yaml;

use std::fmt::{self, Write as _};
use std::io::{self, BufReader, Read};

use concord_core::plural::counted;
use concord_input::text::TextReader;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use self::blank::Blank;
use self::deadline::Deadline;
use self::foreign::Other;
pub(crate) use self::foreign::record_of;
pub(crate) use self::limits::{available_bytes, lacks_room_for_pages};
pub(crate) use self::selection::Selection;
pub(crate) use self::settings::{TreeKey, is_one_segment};
pub(crate) use self::source::Records;
use self::split::Found;
use crate::error::CliError;
use concord_http::json::PutRecord;
use concord_kv::Error;
use concord_remote::http::ClientError;

/// The room in a record for all but its key and its value. Without it, the buffer of a large value would double.
const OTHER_FIELDS_BYTES: usize = 96;

/// An input as UTF-8, which is not checked yet.
type Text = BufReader<TextReader<Box<dyn Read>>>;

/// The records of an input file. Values keep their original text, because parsing their numbers here could
/// round values that the node stores exactly.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    /// Each record in the format of the node.
    records: Vec<String>,
    places: Vec<Place>,
    deadlines: Vec<Option<Deadline>>,
    /// The number of records that were left out because their deadline has passed.
    expired: u64,
    bytes: usize,
    selection: Selection,
    /// The number of records that the selection has left out.
    left_out: u64,
    /// The number of records that were left out for their lease. `None`: such records are added.
    pub(crate) leased: Option<u64>,
    pub(crate) blank: Blank,
    /// The notes that were printed. Each is printed only for its first record.
    notes: Vec<&'static str>,
    missing_flags: foreign::MissingFlags,
}

/// Where a record starts in the input, counted from 1.
#[derive(Clone, Copy, Debug)]
struct Place {
    line: usize,
    column: usize,
    /// Whether it is part of an array, which may have all records in one line.
    is_item: bool,
    /// Whether it is a whole file. `line` then counts the files.
    is_file: bool,
}

impl Place {
    const fn line(line: usize) -> Self {
        Self {
            line,
            column: 1,
            is_item: false,
            is_file: false,
        }
    }

    const fn file(number: usize) -> Self {
        Self {
            is_file: true,
            ..Self::line(number)
        }
    }

    /// Converts a line and a column of the record into those of the input.
    const fn outside(self, line: usize, column: usize) -> (usize, usize) {
        match line {
            0 | 1 => (self.line, self.column - 1 + column),
            _ => (self.line + line - 1, column),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}", self.line)?;
        if self.is_item {
            write!(f, ": column {}", self.column)?;
        }
        Ok(())
    }
}

/// A record as written by a user, or as printed by `scan`, `query` and `get` with `--output json`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(borrow)]
    format: Option<&'a RawValue>,
    #[serde(borrow)]
    ttl: Option<&'a RawValue>,
    #[serde(borrow)]
    lease: Option<&'a RawValue>,
    /// Takes precedence over `ttl`, which is rounded.
    #[serde(borrow)]
    ttl_ms: Option<&'a RawValue>,
    #[serde(borrow)]
    key_base64: Option<&'a RawValue>,
    #[serde(borrow)]
    create_revision: Option<&'a RawValue>,
    #[serde(borrow)]
    mod_revision: Option<&'a RawValue>,
    #[serde(borrow, rename = "version")]
    _version: Option<&'a RawValue>,
    #[serde(borrow)]
    expires_at: Option<&'a RawValue>,
}

/// Distinguishes a value of null from a missing value.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl Lines {
    /// Returns no records yet. Only the selected ones are added.
    pub(crate) fn of(selection: Selection) -> Self {
        Self {
            selection,
            ..Self::default()
        }
    }

    /// Adds the next record of the input. Returns `false` at the end.
    pub(crate) fn read(&mut self, records: &mut Records) -> Result<bool, CliError> {
        let Some(found) = records.take()? else {
            self.blank.end_answer();
            return Ok(false);
        };
        let note = found.note.map(|note| (found.place, note));
        let note = note.or_else(|| self.missing_flags.note_on(&found));
        if let Some((start, note)) = note.filter(|(_, note)| !self.notes.contains(note)) {
            records.report_ambiguity(start, note)?;
            self.notes.push(note);
        }
        let Some((record, deadline)) = record(&found).map_err(invalid)? else {
            return Ok(true);
        };
        let selected = self.selection.of_record(record);
        let mut selected = selected.map_err(|reason| invalid(format!("{}: {reason}", found.place)))?;
        self.left_out += u64::from(selected.is_none());
        if let Some(count) = &mut self.leased {
            let leased =
                selected.take_if(|record| PutRecord::parse(record).is_ok_and(|it| it.lease.is_some()));
            *count += u64::from(leased.is_some());
        }
        if let Some(deadline) = deadline
            && let Some(record) = &mut selected
        {
            deadline.limit(record);
            self.expired += u64::from(selected.take_if(|_| deadline.has_passed()).is_some());
        }
        self.blank.add(&found, selected.as_deref());
        if let Some(record) = selected {
            self.bytes += record.len();
            self.records.push(record);
            self.places.push(found.place);
            self.deadlines.push(deadline);
        }
        Ok(true)
    }

    /// Shortens the TTLs by the time that their records have waited for the rest of the input.
    pub(crate) fn count_down(&mut self) {
        for (record, deadline) in self.records.iter_mut().zip(&self.deadlines) {
            if let Some(deadline) = deadline {
                self.bytes -= record.len();
                deadline.limit(record);
                self.bytes += record.len();
            }
        }
    }

    /// Returns the `expires_at` of a record.
    pub(crate) fn expires_at_ms(&self, item: usize) -> Option<u64> {
        self.deadlines.get(item)?.map(Deadline::millis)
    }

    pub(crate) fn note_expired(&self) {
        if self.expired > 0 {
            crate::output::note(&format!(
                "left out {} whose `expires_at` has passed",
                counted(self.expired, "record")
            ));
        }
    }

    /// Returns the number of records that the selection has left out so far.
    pub(crate) const fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Returns the records as a node would understand them.
    pub(crate) fn parsed(&self) -> impl Iterator<Item = Result<PutRecord, CliError>> {
        let records = self.records.iter().enumerate();
        records.map(|(item, record)| PutRecord::parse(record).map_err(|error| self.about(item, error)))
    }

    /// Adds the line number of a record to an error.
    pub(crate) fn about(&self, item: usize, error: Error) -> CliError {
        match self.name_of(item) {
            Some(place) => CliError::request(error.code(), format!("{place}: {error}")),
            None => error.into(),
        }
    }

    /// Returns where a record is in the input. A whole file has no line, so its key stands for it.
    pub(crate) fn name_of(&self, item: usize) -> Option<String> {
        let place = self.places.get(item)?;
        if !place.is_file {
            return Some(place.to_string());
        }
        let line: Line<'_> = serde_json::from_str(self.records.get(item)?).ok()?;
        Some(format!("the key {}", line.key?))
    }

    /// Returns the number of records.
    pub(crate) fn count(&self) -> usize {
        self.records.len()
    }

    /// Returns the total size of the records in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the line number of the first record.
    pub(crate) fn first(&self) -> Option<usize> {
        self.places.first().map(|place| place.line)
    }

    /// Returns the records in the format of the node.
    pub(crate) fn records(&self) -> &[String] {
        &self.records
    }

    /// Removes the first records.
    pub(crate) fn remove(&mut self, count: usize) {
        self.bytes -= self
            .records
            .drain(..count)
            .map(|record| record.len())
            .sum::<usize>();
        self.places.drain(..count);
        self.deadlines.drain(..count);
    }

    /// Adds the line number to an error about an item.
    pub(crate) fn placed(&self, error: ClientError) -> ClientError {
        self.placed_among(error, Some)
    }

    /// Does the same for a request with only some of the records. `record_of` returns the record of an item.
    pub(crate) fn placed_among(
        &self,
        mut error: ClientError,
        record_of: impl Fn(usize) -> Option<usize>,
    ) -> ClientError {
        let item = error.details().get("item").and_then(serde_json::Value::as_u64);
        let item = item.and_then(|item| usize::try_from(item).ok());
        let line = item.and_then(record_of).and_then(|record| self.name_of(record));
        if let (ClientError::Refused { message, .. }, Some(place)) = (&mut error, line) {
            *message = format!("{place}: {message}");
        }
        error
    }
}

/// Returns the body of a bulk put.
pub(crate) fn operations(records: &[String]) -> String {
    format!("{{\"operations\":[{}]}}", records.join(","))
}

fn invalid(message: String) -> CliError {
    let code = "invalid_request";
    CliError::Request { code, message }
}

fn unreadable(error: io::Error) -> CliError {
    CliError::io("cannot read the records", error)
}

/// Converts a record into an item of a bulk put and its deadline, or returns a description of the error. `None`: there is
/// nothing to write.
fn record(found: &Found) -> Result<Option<(String, Option<Deadline>)>, String> {
    let lasting = |record| Some((record, None));
    let placed = |reason: String| format!("{}: {reason}", found.place);
    let fields = || serde_json::from_str(&found.text).map_err(|error| in_input(&error, found.place));
    if found.is_etcd {
        return foreign::of_etcd(&fields()?, true).map(lasting).map_err(placed);
    }
    let line: Line<'_> = match serde_json::from_str(&found.text) {
        Ok(line) => line,
        Err(error) => {
            let other = foreign::of_other(&fields()?).map_err(placed)?;
            return match other {
                Other::Record(record) => Ok(lasting(record)),
                Other::Nothing => Ok(None),
                Other::Unknown => Err(in_input(&error, found.place)),
            };
        }
    };
    if line.format.is_none()
        && line.mod_revision.or(line.create_revision).is_some()
        && let Ok(fields) = fields()
        && foreign::is_of_etcd(&fields)
    {
        return foreign::of_etcd(&fields, false).map(lasting).map_err(placed);
    }
    // A key with a lease exists as long as that lease.
    let deadline = line.expires_at.filter(|_| line.lease.is_none());
    let deadline = deadline.map(Deadline::parse).transpose().map_err(placed)?;
    Ok(Some((own(&line).map_err(placed)?, deadline)))
}

/// Converts a record of Concord.
fn own(line: &Line<'_>) -> Result<String, String> {
    let (name, key) = match (line.key, line.key_base64) {
        (Some(key), None) => ("key", key),
        (None, Some(key)) => ("key_base64", key),
        (None, None) => return Err("`key` is missing".to_owned()),
        (Some(_), Some(_)) => return Err("`key` cannot be combined with `key_base64`".to_owned()),
    };
    let value = line.value.ok_or("`value` is missing")?;
    let mut record = String::with_capacity(key.get().len() + value.get().len() + OTHER_FIELDS_BYTES);
    record.extend(["{\"", name, "\":", key.get(), ",\"value\":", value.get()]);
    let mut add = |name: &str, value: &str| {
        // Writing to a string cannot fail.
        let _ = write!(record, ",\"{name}\":{value}");
    };
    match (line.ttl_ms, line.ttl) {
        // The key exists as long as its lease, so it needs no TTL.
        (Some(_), _) if line.lease.is_some() => {}
        // A record with no time left gets the shortest possible TTL.
        (Some(left), _) => add("ttl", &format!("\"{}ms\"", millis(left.get())?.max(1))),
        (None, Some(ttl)) => add("ttl", ttl.get()),
        (None, None) => {}
    }
    for (name, value) in [("lease", line.lease), ("format", line.format)] {
        if let Some(value) = value {
            add(name, value.get());
        }
    }
    record.push('}');
    Ok(record)
}

/// Reads `ttl_ms`. A table with empty cells in that column makes 3000.0 of 3000.
fn millis(text: &str) -> Result<u64, String> {
    let whole = text.strip_suffix(".0").unwrap_or(text).parse();
    whole.map_err(|_| format!("`ttl_ms` must be a whole number of milliseconds, not {text:.40}"))
}

/// Returns the message of the parser with the position in the input, because the parser reads a single record.
fn in_input(error: &serde_json::Error, place: Place) -> String {
    let text = error.to_string();
    let inside = format!(" at line {} column {}", error.line(), error.column());
    let (line, column) = place.outside(error.line(), error.column());
    format!(
        "line {line}: column {column}: {}",
        text.strip_suffix(&inside).unwrap_or(&text)
    )
}
