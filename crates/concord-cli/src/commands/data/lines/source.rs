//! Opens an input, and chooses the reader for its format. Each reader gives its records as JSON.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};
use std::path::Path;

use clap::ValueEnum as _;
use concord_input::text::{self, TextReader};
use serde_json::{Deserializer, Map, Value};

use super::cost::{self, Cost};
use super::csv::{self, Table};
use super::limits::{WHOLE_BYTES_MAX, check_memory};
use super::settings::{Parsed, TreeKey};
use super::split::{Found, Split};
use super::{Place, Text, env, files, invalid, nested, properties, unreadable, yaml};
use crate::args::{InputArgs, InputFormat};
use crate::error::CliError;
use crate::input::{self, Binary};
use crate::os::limits_addresses;
use crate::output::note;

/// How much of a file is read to see whether it is JSON in spite of its name.
const SAMPLE_BYTES: u64 = 1 << 10;

/// The fields that a record of an export can have.
const EXPORTED_FIELDS: [&str; 7] = [
    "expires_at",
    "format",
    "key",
    "key_base64",
    "lease",
    "ttl_ms",
    "value",
];

const PROPERTIES_NOTE: &str = "Java may read this value differently: `--format properties` follows its rules";
const CUT_LINE: &str =
    "its last line has no line feed, so the program that wrote it may have stopped early: end it with one";

/// The records of an input.
pub(crate) struct Records {
    reader: Reader,
    from_line: usize,
    /// Whether a record, or the end, was returned.
    has_begun: bool,
    /// The format, unless `--format` has named it.
    assumed: Option<InputFormat>,
    /// Whether the name is that of a .properties file. The advice for other dialects would change its values.
    is_properties: bool,
    /// Whether a last line without a line feed counts as a sign of missing records.
    needs_line_end: bool,
    has_notes: bool,
}

enum Reader {
    Json(Box<Split>),
    Csv(Box<Table>),
    Whole(Whole),
}

/// A file that was read whole.
struct Whole {
    records: Vec<Found>,
    /// How many of them were taken.
    taken: usize,
    notes: Vec<String>,
    tree_keys: BTreeMap<String, TreeKey>,
    bytes: u64,
    ends_within_line: bool,
}

impl Whole {
    fn of(parsed: Parsed) -> Self {
        let Parsed {
            records,
            notes,
            tree_keys,
        } = parsed;
        Self {
            records,
            taken: 0,
            notes,
            tree_keys,
            bytes: 0,
            ends_within_line: false,
        }
    }

    fn take(&mut self, from_line: usize) -> Option<Found> {
        loop {
            let found = self.records.get(self.taken)?;
            self.taken += 1;
            if found.place.line >= from_line {
                return Some(found.clone());
            }
        }
    }
}

impl Records {
    /// Opens a file or standard input. Also returns its size in bytes, if it is known.
    pub(crate) fn open(
        path: &Path,
        options: &InputArgs,
        from_line: usize,
    ) -> Result<(Self, Option<u64>), CliError> {
        if options.format == Some(InputFormat::File) {
            options.check(InputFormat::File)?;
            let reader = Reader::Whole(Whole::of(files::records(path)?));
            return Ok((Self::reading(reader, from_line), None));
        }
        let failed = |error| CliError::io(input::name_of(path), error);
        let file = input::open(path).map_err(failed)?;
        let mut head = input::head(&file).map_err(failed)?;
        if let Some(binary) = Binary::of(&head) {
            return Err(binary.refusal(path));
        }
        let format = match (options.format, format_by_name(path)) {
            (Some(format), _) => format,
            (None, Some(named)) => {
                (&file)
                    .take(SAMPLE_BYTES)
                    .read_to_end(&mut head)
                    .map_err(failed)?;
                if has_records(&head, named) {
                    InputFormat::Json
                } else {
                    named
                }
            }
            (None, None) => InputFormat::Json,
        };
        let size = file.metadata().ok().filter(std::fs::Metadata::is_file);
        let mut records = Self::of(io::Cursor::new(head).chain(file), format, options, from_line)?;
        records.assumed = options.format.is_none().then_some(format);
        records.is_properties = format_by_name(path) == Some(InputFormat::Properties);
        // These formats are valid almost wherever they are cut. Only a pipe is checked, because many editors save a file
        // without the last line feed.
        records.needs_line_end =
            size.is_none() && matches!(format, InputFormat::Yaml | InputFormat::Properties);
        Ok((records, size.map(|facts| facts.len())))
    }

    pub(super) fn of(
        source: impl Read + 'static,
        format: InputFormat,
        options: &InputArgs,
        from_line: usize,
    ) -> Result<Self, CliError> {
        options.check(format)?;
        let source: Box<dyn Read> = Box::new(source);
        let source = BufReader::new(TextReader::new(source).map_err(unreadable)?);
        let table = |source, dialect| {
            Table::open(source, dialect, options)
                .map(Box::new)
                .map(Reader::Csv)
        };
        let env = |source, dialect| {
            whole(source, cost::of_env, |text| {
                env::records(text, dialect, options.keep_variables)
            })
        };
        let reader = match format {
            InputFormat::Json => Reader::Json(Box::new(Split::new(source, from_line))),
            InputFormat::Csv => table(source, csv::Dialect::Csv)?,
            InputFormat::TsvQuoted => table(source, csv::Dialect::Quoted)?,
            InputFormat::TsvEscaped => table(source, csv::Dialect::Escaped)?,
            InputFormat::TsvPlain => table(source, csv::Dialect::Plain)?,
            InputFormat::Env => env(source, env::Dialect::Common)?,
            InputFormat::EnvShell => env(source, env::Dialect::Shell)?,
            InputFormat::EnvPython => env(source, env::Dialect::Python)?,
            InputFormat::Toml if limits_addresses() => {
                whole(source, cost::addresses_of_toml, nested::of_toml)?
            }
            InputFormat::Toml => whole(source, cost::of_toml, nested::of_toml)?,
            InputFormat::Object => whole_json(source, cost::of_object, nested::of_object)?,
            InputFormat::JsonNested => whole_json(source, cost::of_nested_json, nested::of_json)?,
            InputFormat::Yaml => whole(source, cost::of_yaml, yaml::records)?,
            InputFormat::Properties => whole(source, cost::of_properties, properties::records)?,
            InputFormat::File => unreachable!("`open` reads whole files itself"),
        };
        Ok(Self::reading(reader, from_line))
    }

    const fn reading(reader: Reader, from_line: usize) -> Self {
        Self {
            reader,
            from_line,
            has_begun: false,
            assumed: None,
            is_properties: false,
            needs_line_end: false,
            has_notes: true,
        }
    }

    /// Prints no notes, for a first reading that only checks the input.
    pub(crate) fn without_notes(mut self) -> Self {
        self.has_notes = false;
        self
    }

    /// Returns whether the input has settings or files, which belong together. Records and tables can have any size.
    pub(crate) const fn is_whole(&self) -> bool {
        matches!(self.reader, Reader::Whole(_))
    }

    /// Begins such an input again, without its notes.
    pub(crate) const fn rewind(&mut self) {
        if let Reader::Whole(file) = &mut self.reader {
            file.taken = 0;
            self.has_notes = false;
        }
    }

    /// Returns the keys whose structure no stored key may contradict.
    pub(crate) fn take_tree_keys(&mut self) -> BTreeMap<String, TreeKey> {
        match &mut self.reader {
            Reader::Json(_) | Reader::Csv(_) => BTreeMap::new(),
            Reader::Whole(file) => std::mem::take(&mut file.tree_keys),
        }
    }

    /// Returns whether the records are JSON, as in every export.
    pub(crate) const fn is_json(&self) -> bool {
        matches!(self.reader, Reader::Json(_))
    }

    /// Reports the first record that another dialect reads in this different way. That is an error, unless `--format` has
    /// chosen the dialect.
    pub(super) fn report_ambiguity(&self, start: Place, difference: &str) -> Result<(), CliError> {
        if let Some(format) = self.assumed.and_then(|format| format.to_possible_value()) {
            return Err(invalid(format!(
                "{start}: programs read this in different ways, so name the format. With `--format {}`, {difference}",
                format.get_name()
            )));
        }
        if self.has_notes {
            let difference = if self.is_properties {
                PROPERTIES_NOTE
            } else {
                difference
            };
            note(&format!("{start}, and perhaps later lines: {difference}"));
        }
        Ok(())
    }

    /// Returns the next record, or `None` at the end.
    pub(crate) fn take(&mut self) -> Result<Option<Found>, CliError> {
        let (line, is_first) = (self.from_line, !std::mem::replace(&mut self.has_begun, true));
        if self.has_notes
            && is_first
            && let Reader::Whole(file) = &self.reader
        {
            for text in &file.notes {
                note(text);
            }
        }
        let found = match &mut self.reader {
            Reader::Json(split) => split.take()?,
            Reader::Csv(table) => table.take(line)?,
            Reader::Whole(file) => file.take(line),
        };
        // This is no error, because a script may import the new lines of a file that has not grown.
        if self.has_notes && is_first && found.is_none() && line > 1 {
            note(&format!(
                "the input has no record in line {line} or later: check --from-line"
            ));
        }
        Ok(found)
    }

    /// Returns a line from which an import can continue, if all earlier records are written.
    pub(crate) fn start(&self) -> usize {
        match &self.reader {
            Reader::Json(split) => split.start(),
            Reader::Csv(table) => table.start(),
            Reader::Whole(..) => self.from_line,
        }
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        match &self.reader {
            Reader::Json(split) => split.bytes_read(),
            Reader::Csv(table) => table.bytes_read(),
            Reader::Whole(file) => file.bytes,
        }
    }

    /// Returns how the input says that records are missing. Call it at the end.
    pub(crate) fn gap(&self) -> Option<String> {
        match &self.reader {
            Reader::Json(split) => split.gap(),
            Reader::Csv(_) => None,
            Reader::Whole(file) => {
                (self.needs_line_end && file.ends_within_line).then(|| CUT_LINE.to_owned())
            }
        }
    }
}

fn format_by_name(path: &Path) -> Option<InputFormat> {
    let name = path.file_name()?.to_string_lossy().to_ascii_lowercase();
    match name.rsplit_once('.')?.1 {
        "csv" | "tsv" => Some(InputFormat::Csv),
        "toml" => Some(InputFormat::Toml),
        "yaml" | "yml" => Some(InputFormat::Yaml),
        "properties" => Some(InputFormat::Properties),
        "env" => Some(InputFormat::Env),
        _ => name.starts_with(".env.").then_some(InputFormat::Env),
    }
}

/// Returns whether a file has records in JSON, although its name says `named`.
fn has_records(head: &[u8], named: InputFormat) -> bool {
    let head = text::converted(head);
    let marks: Vec<u8> = head
        .iter()
        .copied()
        .filter(|byte| !byte.is_ascii_whitespace())
        .collect();
    match marks.as_slice() {
        // Only YAML can also start with a brace.
        [b'{', rest @ ..] => {
            named != InputFormat::Yaml || rest.starts_with(b"\"key\":") || is_export(&head, rest)
        }
        [b'[', b'{' | b']', ..] => true,
        _ => false,
    }
}

/// Returns whether a sample begins with a record of an export. `marks` is the same without its first brace and white space.
///
/// Settings can have a first name such as `format` too, so all of the record that the sample shows must fit.
fn is_export(head: &[u8], marks: &[u8]) -> bool {
    let mut fields = marks
        .split(|byte| *byte == b',')
        .skip_while(|field| field.starts_with(b"\"expires_at\":"));
    let format = fields.next().and_then(|field| field.strip_prefix(b"\"format\":"));
    if !matches!(format, Some(b"\"text\"" | b"\"binary\"" | b"\"document\"")) {
        return false;
    }
    let key = fields.next().unwrap_or_default();
    if !key.starts_with(b"\"key\":\"") && !key.starts_with(b"\"key_base64\":\"") {
        return false;
    }
    match Deserializer::from_slice(head)
        .into_iter::<Map<String, Value>>()
        .next()
    {
        Some(Ok(record)) => {
            record.contains_key("value") && record.keys().all(|name| EXPORTED_FIELDS.contains(&name.as_str()))
        }
        // The record is longer than the sample.
        Some(Err(error)) => error.is_eof(),
        None => false,
    }
}

/// Reads and checks a whole file, so that an error in it stops the import before the first write.
fn whole<P: Into<Parsed>>(
    source: Text,
    cost: Cost,
    parse: impl FnOnce(&str) -> Result<P, String>,
) -> Result<Reader, CliError> {
    parsed(&read_whole(source)?, cost, parse)
}

/// Does the same for JSON, which may have comments and final commas.
fn whole_json<P: Into<Parsed>>(
    source: Text,
    cost: Cost,
    parse: impl FnOnce(&str) -> Result<P, String>,
) -> Result<Reader, CliError> {
    let written = read_whole(source)?;
    // The library ends a comment only at a line feed.
    let as_line_feed = |byte: &u8| if *byte == b'\r' { b'\n' } else { *byte };
    let mut bytes: Vec<u8> = written.iter().map(as_line_feed).collect();
    // It fails only at a `/` that begins no comment. The parser then reports that with its line.
    let _ = json_strip_comments::strip_slice(&mut bytes);
    // The line ends within a comment have become spaces, and errors would name wrong lines.
    for (byte, written) in bytes.iter_mut().zip(written) {
        if matches!(written, b'\n' | b'\r') {
            *byte = written;
        }
    }
    parsed(&bytes, cost, parse)
}

fn read_whole(source: Text) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    let size = source
        .take(WHOLE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if size > WHOLE_BYTES_MAX {
        let message =
            format!("a file of this format can have {WHOLE_BYTES_MAX} bytes: use records in JSON or CSV");
        return Err(CliError::request("value_too_large", message));
    }
    Ok(bytes)
}

fn parsed<P: Into<Parsed>>(
    bytes: &[u8],
    cost: Cost,
    parse: impl FnOnce(&str) -> Result<P, String>,
) -> Result<Reader, CliError> {
    check_memory(bytes, cost)?;
    let text = text::checked(bytes).map_err(|place| CliError::request("invalid_value", place.to_string()))?;
    // A file from Windows gives the same values of several lines.
    let parsed = parse(&text.replace("\r\n", "\n").replace('\r', "\n")).map_err(invalid)?;
    Ok(Reader::Whole(Whole {
        bytes: bytes.len() as u64,
        ends_within_line: !text.is_empty() && !text.ends_with(['\n', '\r']),
        ..Whole::of(parsed.into())
    }))
}
