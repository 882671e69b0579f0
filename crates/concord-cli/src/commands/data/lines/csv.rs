//! Reads a table of any length whose columns are the fields of a record. A value is text, unless its `format` says otherwise.

use std::collections::BTreeMap;
use std::io::{BufRead as _, Cursor, Read as _};

use concord_input::text;
use concord_kv::limits::BODY_BYTES_MAX;
use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use serde_json::value::{RawValue, to_raw_value};

use super::split::Found;
use super::{Text, invalid, unreadable};
use crate::error::CliError;

const SEPARATORS: &[u8] = b",;\t|";
/// How much of the start is searched for the separator.
const HEAD_BYTES: u64 = 4 << 10;
/// As many as a spreadsheet has.
const COLUMNS_MAX: usize = 16_384;
const COLUMNS: [&str; 8] = [
    "key",
    "key_base64",
    "value",
    "format",
    "ttl",
    "ttl_ms",
    "expires_at",
    "lease",
];
/// The fields that `scan` prints, and that no write takes.
const IGNORED: [&str; 3] = ["create_revision", "mod_revision", "version"];

/// The records of a table.
pub(super) struct Table {
    source: std::io::Chain<Cursor<Vec<u8>>, Text>,
    parser: Reader,
    columns: Vec<String>,
    /// Whether the names of the columns have spaces around them. Such spaces in a cell may then be no part of it.
    is_padded: bool,
    /// The line of the next byte, and the one in which the last row starts.
    line: usize,
    start: usize,
    last_byte: u8,
    bytes_read: u64,
}

impl Table {
    /// Reads the line with the names of the columns.
    pub(super) fn open(mut source: Text) -> Result<Self, CliError> {
        let mut head = Vec::new();
        (&mut source)
            .take(HEAD_BYTES)
            .read_to_end(&mut head)
            .map_err(unreadable)?;
        // No name of a column contains a separator.
        let separator = head.iter().copied().find(|byte| SEPARATORS.contains(byte));
        let mut table = Self {
            parser: ReaderBuilder::new().delimiter(separator.unwrap_or(b',')).build(),
            source: Cursor::new(head).chain(source),
            columns: Vec::new(),
            is_padded: false,
            line: 1,
            start: 1,
            last_byte: 0,
            bytes_read: 0,
        };
        let mut names = table.row(1)?.unwrap_or_default();
        // Excel names its separator in such a line.
        if names.first().is_some_and(|first| first == "sep=") {
            names = table.row(1)?.unwrap_or_default();
        }
        table.columns = columns(&names).map_err(|reason| table.error(&reason))?;
        table.is_padded = has_padding(&names);
        Ok(table)
    }

    pub(super) const fn start(&self) -> usize {
        self.start
    }

    pub(super) const fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Returns the next record that starts in this line or later.
    pub(super) fn take(&mut self, from_line: usize) -> Result<Option<Found>, CliError> {
        let Some(cells) = self.row(from_line)? else {
            return Ok(None);
        };
        if self.is_padded && has_padding(&cells) {
            return Err(
                self.error("a cell has spaces around it, as the first line has: remove them from both")
            );
        }
        let record = record(&self.columns, &cells).map_err(|reason| self.error(&reason))?;
        Ok(Some(Found::converted(self.start, record)))
    }

    fn error(&self, reason: &str) -> CliError {
        invalid(format!("line {}: {reason}", self.start))
    }

    /// Returns the cells of the next row that is not blank. Earlier rows than `from_line` are not checked.
    fn row(&mut self, from_line: usize) -> Result<Option<Vec<String>>, CliError> {
        loop {
            self.skip_line_ends()?;
            self.start = self.line;
            let (mut cells, mut is_last, begin) = (Vec::new(), false, self.bytes_read);
            while !is_last {
                let (mut written, mut cell) = (Vec::new(), Vec::new());
                let Some(ends_row) = self.cell(&mut written, &mut cell, begin)? else {
                    return Ok(None);
                };
                is_last = ends_row;
                if self.start >= from_line {
                    cells.push(checked(&written, &cell).map_err(|reason| self.error(reason))?);
                }
                if cells.len() > COLUMNS_MAX {
                    return Err(self.error(&format!("the row has more than {COLUMNS_MAX} cells")));
                }
            }
            if cells.iter().any(|cell| !cell.trim().is_empty()) {
                return Ok(Some(cells));
            }
        }
    }

    /// The parser would skip empty lines too, but a row must know its first line.
    fn skip_line_ends(&mut self) -> Result<(), CliError> {
        while let Some(&byte @ (b'\r' | b'\n')) = self.source.fill_buf().map_err(unreadable)?.first() {
            self.advance(&[byte]);
        }
        Ok(())
    }

    /// Reads a cell as it is written and as it is meant. Returns whether it ends its row, or `None` at the end.
    fn cell(
        &mut self,
        written: &mut Vec<u8>,
        cell: &mut Vec<u8>,
        row_begin: u64,
    ) -> Result<Option<bool>, CliError> {
        let mut piece = [0; 1024];
        loop {
            let input = self.source.fill_buf().map_err(unreadable)?;
            let (result, used, produced) = self.parser.read_field(input, &mut piece);
            written.extend_from_slice(input.split_at(used).0);
            cell.extend_from_slice(piece.split_at(produced).0);
            self.advance(written.split_at(written.len() - used).1);
            match result {
                ReadFieldResult::Field { record_end } => return Ok(Some(record_end)),
                ReadFieldResult::End => return Ok(None),
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
            }
            if self.bytes_read - row_begin > BODY_BYTES_MAX as u64 {
                let message = format!(
                    "line {}: the row has more than {BODY_BYTES_MAX} bytes",
                    self.start
                );
                return Err(CliError::request("value_too_large", message));
            }
        }
    }

    fn advance(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.line += usize::from(*byte == b'\r' || (*byte == b'\n' && self.last_byte != b'\r'));
            self.last_byte = *byte;
        }
        self.source.consume(bytes.len());
        self.bytes_read += bytes.len() as u64;
    }
}

/// Returns a cell as text. The parser accepts any quotes, so one without its end would swallow the following rows.
fn checked(written: &[u8], cell: &[u8]) -> Result<String, &'static str> {
    let cell = text::checked(cell)
        .map_err(|_| "a character is neither UTF-8 nor UTF-16: save the table as CSV in UTF-8")?;
    if written.starts_with(b"\"")
        && !written.starts_with(format!("\"{}\"", cell.replace('"', "\"\"")).as_bytes())
    {
        return Err(
            "a cell starts with a quote, but does not end with it: write a quote within quotes twice",
        );
    }
    Ok(cell.to_owned())
}

fn has_padding(cells: &[String]) -> bool {
    cells
        .iter()
        .any(|cell| cell.trim_matches(|c: char| c.is_whitespace() && c != '\n' && c != '\r') != cell)
}

/// Checks the names of the columns. A column without a name must stay empty.
fn columns(names: &[String]) -> Result<Vec<String>, String> {
    let columns: Vec<String> = names
        .iter()
        .map(|name| name.trim().to_ascii_lowercase())
        .collect();
    let count = |wanted: &str| columns.iter().filter(|name| *name == wanted).count();
    if count("value") == 0 || count("key") + count("key_base64") == 0 {
        return Err("the first line must name the columns, for example `key,value`".to_owned());
    }
    for name in columns.iter().filter(|name| !name.is_empty()) {
        if !COLUMNS.contains(&name.as_str()) && !IGNORED.contains(&name.as_str()) {
            let known = COLUMNS.join(", ");
            return Err(format!(
                "the column `{name:.40}` would be lost: remove it. A record has {known}"
            ));
        }
        if count(name) > 1 {
            return Err(format!("two columns have the name `{name}`"));
        }
    }
    Ok(columns)
}

/// Returns a row as JSON.
fn record(columns: &[String], cells: &[String]) -> Result<String, String> {
    let is_name =
        |(name, cell): (&String, &String)| cell.trim_start_matches('\u{feff}').eq_ignore_ascii_case(name);
    if cells.len() == columns.len() && columns.iter().zip(cells).all(is_name) {
        return Err("this row repeats the names of the columns: remove it".to_owned());
    }
    let mut named = BTreeMap::new();
    for (place, cell) in cells.iter().enumerate() {
        match columns.get(place).map(String::as_str) {
            Some(name) if IGNORED.contains(&name) => {}
            // An empty cell after the last column can be the end of a value such as `a,`.
            Some("") if cell.is_empty() => {}
            Some("") | None => {
                return Err(
                    "the row has more cells than there are columns: put a value that contains the \
                            separator in quotes"
                        .to_owned(),
                );
            }
            Some(name) if name == "value" || !cell.is_empty() => drop(named.insert(name, cell.as_str())),
            Some(_) => {}
        }
    }
    let is_document = named.get("format") == Some(&"document");
    let field = |(name, cell): (&'_ str, &str)| {
        let is_json = match name {
            "value" => is_document,
            "ttl" | "ttl_ms" | "lease" => cell.parse::<serde_json::Number>().is_ok(),
            _ => false,
        };
        let json = if is_json {
            RawValue::from_string(cell.to_owned())
        } else {
            to_raw_value(cell)
        };
        Ok((
            name.to_owned(),
            json.map_err(|error| format!("the document is not JSON: {error}"))?,
        ))
    };
    let fields = named
        .into_iter()
        .map(field)
        .collect::<Result<BTreeMap<_, _>, String>>()?;
    serde_json::to_string(&fields).map_err(|error| error.to_string())
}
