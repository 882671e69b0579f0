//! Reads a table of any length whose columns are the fields of a record. A value is text, unless its `format` says otherwise.

mod cell;

use std::collections::BTreeMap;
use std::io::{BufRead as _, Cursor, Read as _};

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use serde_json::value::{RawValue, to_raw_value};

pub(super) use self::cell::Dialect;
use self::cell::{Cell, json_bytes};
use super::limits::check_record;
use super::split::Found;
use super::{Text, invalid, unreadable};
use crate::args::InputArgs;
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
    dialect: Dialect,
    separator: u8,
    /// Whether blanks around cells are removed.
    trims: bool,
    /// The name of each column, or `None` if it is ignored.
    columns: Vec<Option<String>>,
    /// The cells of the first line.
    names: Vec<String>,
    /// The note about the last row.
    note: Option<&'static str>,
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
    pub(super) fn open(mut source: Text, dialect: Dialect, options: &InputArgs) -> Result<Self, CliError> {
        let mut head = Vec::new();
        (&mut source)
            .take(HEAD_BYTES)
            .read_to_end(&mut head)
            .map_err(unreadable)?;
        // No name of a column contains a separator.
        let separator = match dialect {
            Dialect::Csv => head
                .iter()
                .copied()
                .find(|byte| SEPARATORS.contains(byte))
                .unwrap_or(b','),
            Dialect::Quoted | Dialect::Escaped | Dialect::Plain => b'\t',
        };
        let has_quotes = matches!(dialect, Dialect::Csv | Dialect::Quoted);
        let mut table = Self {
            parser: ReaderBuilder::new()
                .delimiter(separator)
                .quoting(has_quotes)
                .build(),
            dialect,
            separator,
            trims: options.trim,
            note: None,
            source: Cursor::new(head).chain(source),
            columns: Vec::new(),
            names: Vec::new(),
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
        table.columns = columns(&names, &options.skip_column).map_err(|reason| table.error(&reason))?;
        table.is_padded = !options.trim && has_padding(&names);
        table.names = names;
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
                self.error("a cell has spaces around it, as the first line has: remove them from both, or use `concord import --trim`")
            );
        }
        let is_name = |(name, cell): (&String, &String)| {
            cell.trim_start_matches('\u{feff}')
                .eq_ignore_ascii_case(name.trim())
        };
        if cells.len() == self.names.len() && self.names.iter().zip(&cells).all(is_name) {
            return Err(self.error("this row repeats the names of the columns: remove it"));
        }
        let record = record(&self.columns, &cells).map_err(|reason| self.error(&reason))?;
        let (note, record) = (self.note, Found::converted(self.start, record));
        Ok(Some(Found { note, ..record }))
    }

    fn error(&self, reason: &str) -> CliError {
        invalid(format!("line {}: {reason}", self.start))
    }

    /// Returns the cells of the next row that is not blank. Earlier rows than `from_line` are not checked.
    fn row(&mut self, from_line: usize) -> Result<Option<Vec<String>>, CliError> {
        loop {
            // The parser would skip empty lines too, but a row must know its first line.
            self.skip(b"\r\n")?;
            (self.start, self.note) = (self.line, None);
            let (mut cells, mut is_last, mut row_bytes) = (Vec::new(), false, 0);
            while !is_last {
                let Some((cell, ends_row)) = self.cell(&mut row_bytes)? else {
                    return Ok(None);
                };
                is_last = ends_row;
                if self.start >= from_line {
                    let text = cell.into_text(self.dialect, self.separator);
                    let (text, note) = text.map_err(|reason| self.error(&reason))?;
                    let is_ignored = matches!(self.columns.get(cells.len()), Some(None));
                    self.note = self.note.or(note.filter(|_| !is_ignored));
                    cells.push(text);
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

    /// Skips these bytes, and blanks if they are removed.
    fn skip(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        while let Some(&byte) = self.source.fill_buf().map_err(unreadable)?.first()
            && (bytes.contains(&byte)
                || (self.trims && matches!(byte, b' ' | b'\t') && byte != self.separator))
        {
            self.advance(&[byte]);
        }
        Ok(())
    }

    /// Returns the next cell and whether it ends its row, or `None` at the end.
    fn cell(&mut self, row_bytes: &mut usize) -> Result<Option<(Cell, bool)>, CliError> {
        self.skip(b"")?;
        let (mut cell, mut piece) = (Cell::default(), [0; 1024]);
        loop {
            let input = self.source.fill_buf().map_err(unreadable)?;
            let (result, used, produced) = self.parser.read_field(input, &mut piece);
            let input = input.split_at(used).0;
            *row_bytes += json_bytes(input);
            check_record("row", self.start, *row_bytes).map_err(|error| match cell.written.first() {
                Some(b'"') => CliError::Stopped {
                    error: Box::new(error),
                    hint: "a closing quote may be missing".to_owned(),
                },
                _ => error,
            })?;
            cell.written.extend_from_slice(input);
            cell.parsed.extend_from_slice(piece.split_at(produced).0);
            self.advance(cell.written.split_at(cell.written.len() - used).1);
            match result {
                ReadFieldResult::Field { record_end } => {
                    // Only the end of the input ends a cell without a byte.
                    cell.written.truncate(cell.written.len() - used.min(1));
                    if self.trims {
                        cell.trim_end();
                    }
                    return Ok(Some((cell, record_end)));
                }
                ReadFieldResult::End => return Ok(None),
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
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

fn has_padding(cells: &[String]) -> bool {
    cells
        .iter()
        .any(|cell| cell.trim_matches(|c: char| c.is_whitespace() && c != '\n' && c != '\r') != cell)
}

/// Checks the names of the columns. A column without a name must stay empty.
fn columns(names: &[String], skipped: &[String]) -> Result<Vec<Option<String>>, String> {
    let normal = |name: &String| name.trim().to_ascii_lowercase();
    let skipped: Vec<String> = skipped.iter().map(normal).collect();
    let is_read = |name: &String| !IGNORED.contains(&name.as_str()) && !skipped.contains(name);
    let columns: Vec<_> = names
        .iter()
        .map(|name| Some(normal(name)).filter(is_read))
        .collect();
    let count = |wanted: &str| columns.iter().flatten().filter(|name| *name == wanted).count();
    if count("value") == 0 || count("key") + count("key_base64") == 0 {
        return Err("the first line must name the columns, for example `key,value`".to_owned());
    }
    for name in columns.iter().flatten().filter(|name| !name.is_empty()) {
        if !COLUMNS.contains(&name.as_str()) {
            let known = COLUMNS.join(", ");
            return Err(format!(
                "the column `{name:.40}` would be lost: remove it, or name it in `concord import --skip-column`. A record has {known}"
            ));
        }
        if count(name) > 1 {
            return Err(format!("two columns have the name `{name}`"));
        }
    }
    Ok(columns)
}

/// Returns a row as JSON.
fn record(columns: &[Option<String>], cells: &[String]) -> Result<String, String> {
    let mut named = BTreeMap::new();
    for (place, cell) in cells.iter().enumerate() {
        let name = match columns.get(place) {
            Some(None) => continue,
            Some(name) => name.as_deref(),
            None => None,
        };
        match name {
            // An empty cell after the last column can be the end of a value such as `a,`.
            Some("") if cell.is_empty() => {}
            Some("") | None => {
                return Err(
                    "the row has more cells than there are columns: put a value that contains the \
                            separator in quotes, or leave out columns without a name with `concord import --skip-column ''`"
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
