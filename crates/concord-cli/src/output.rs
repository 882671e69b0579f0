//! The output of commands: tables for people, JSON for programs.

pub(crate) mod progress;
pub(crate) mod records;
mod sorted;

use std::borrow::Cow;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::sync::OnceLock;

use comfy_table::{Table, presets};
use concord_kv::Error;
use concord_remote::api::write_json;
use futures::{Stream, StreamExt as _};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::to_raw_value;

use self::sorted::Sorted;
use crate::args::Output;
use crate::error::CliError;
use crate::escape::{shown, shown_in_json, shown_in_lines};

/// Standard output, buffered until the command ends.
#[derive(Debug)]
pub struct Out {
    writer: BufWriter<Stdout>,
    format: Output,
}

impl Out {
    /// Takes no lock, so that other threads of the command can print too.
    pub fn new(format: Output) -> Self {
        Self {
            writer: BufWriter::new(io::stdout()),
            format,
        }
    }

    /// Returns whether the output format is JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.format == Output::Json
    }

    /// Prints a line. On a terminal, characters that would control it are escaped.
    pub fn line(&mut self, text: impl AsRef<str>) -> Result<(), CliError> {
        match is_watched() {
            true => self.bytes(shown_in_lines(text.as_ref()).as_bytes())?,
            false => self.bytes(text.as_ref().as_bytes())?,
        }
        self.bytes(b"\n")
    }

    /// Prints bytes unchanged.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.writer.write_all(bytes).map_err(output_error)
    }

    /// Prints a JSON value on one line.
    pub(crate) fn json(&mut self, value: &Value) -> Result<(), CliError> {
        self.json_line(value)
    }

    fn json_line(&mut self, value: &impl Serialize) -> Result<(), CliError> {
        let mut line = Vec::new();
        write_json(&mut line, value).map_err(|error| CliError::request("corrupt", error.to_string()))?;
        line.push(b'\n');
        self.json_lines(&line)
    }

    /// Prints an answer as JSON on one line, with its fields in alphabetical order.
    pub(crate) fn body(&mut self, body: &impl Serialize) -> Result<(), CliError> {
        let text = to_raw_value(body).map_err(|error| CliError::request("corrupt", error.to_string()))?;
        self.json_line(&Sorted(&text))
    }

    /// Prints indented JSON while it is made, because that text can be a hundred times as large as its document.
    pub(crate) fn indented(&mut self, value: &impl Serialize) -> Result<(), CliError> {
        let escape: Escape = |text| shown_in_lines(text).into();
        let writer = Escaping(&mut self.writer, is_watched().then_some(escape));
        serde_json::to_writer_pretty(writer, value).map_err(|error| output_error(error.into()))?;
        self.bytes(b"\n")
    }

    /// Prints JSON while it is made, because escapes can make a text six times as large. It ends no line. Outside of the
    /// format JSON, characters that would control a terminal are always escaped.
    pub(crate) fn large_json(&mut self, value: &impl Serialize) -> Result<(), CliError> {
        let escape = (is_watched() || !self.is_json()).then_some(shown_in_json as Escape);
        serde_json::to_writer(Escaping(&mut self.writer, escape), value)
            .map_err(|error| output_error(error.into()))
    }

    /// Prints an answer as JSON or as one line of text, by the output format.
    pub(crate) fn answer(&mut self, body: &impl Serialize, line: impl AsRef<str>) -> Result<(), CliError> {
        match self.is_json() {
            true => self.body(body),
            false => self.line(line),
        }
    }

    /// Prints whole lines of JSON. Programs get them unchanged, and a terminal gets the same values with more escapes.
    pub(crate) fn json_lines(&mut self, lines: &[u8]) -> Result<(), CliError> {
        match is_watched() {
            true => self.bytes(shown_in_json(&String::from_utf8_lossy(lines)).as_bytes()),
            false => self.bytes(lines),
        }
    }

    /// Prints rows under a header. The last column is not padded, so that one large value does not widen all
    /// rows. On a terminal it is cut at the width of the window.
    pub(crate) fn table(
        &mut self,
        head: &[&str],
        rows: impl IntoIterator<Item = Vec<String>>,
    ) -> Result<(), CliError> {
        let (mut table, mut last) = (Table::new(), Vec::new());
        table.load_style(presets::NOTHING);
        if let Some((end, others)) = head.split_last() {
            table.set_header(others.iter().copied());
            last.push((*end).to_owned());
        }
        for mut row in rows {
            // Each row is one line, whatever its cells contain.
            last.push(shown(&row.pop().unwrap_or_default()));
            table.add_row(row.iter().map(|text| shown(text)));
        }
        let width = window_columns();
        for (line, last) in table.lines().zip(last) {
            let line = format!("{line} {}", fitted(&last, width, line.chars().count()));
            self.line(line.trim_end())?;
        }
        Ok(())
    }

    /// Prints a hint of one line to standard error, because programs may read the output line by line.
    pub(crate) fn hint(&mut self, text: &str) -> Result<(), CliError> {
        self.flush()?;
        // If standard error is closed, the hint is dropped.
        let _ = writeln!(io::stderr(), "{}", shown(text));
        Ok(())
    }

    /// Prints names with their values, one per line.
    pub(crate) fn facts(
        &mut self,
        facts: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Result<(), CliError> {
        for (name, value) in facts {
            self.line(format!("{name:<18} {value}").trim_end())?;
        }
        Ok(())
    }

    /// Writes the buffered output.
    pub fn flush(&mut self) -> Result<(), CliError> {
        self.writer.flush().map_err(output_error)
    }
}

type Escape = fn(&str) -> Cow<'_, str>;

/// Escapes the characters that would control a terminal, if it has a function for that. Each write must have whole characters.
struct Escaping<'a>(&'a mut BufWriter<Stdout>, Option<Escape>);

impl Write for Escaping<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.1 {
            Some(escape) => self
                .0
                .write_all(escape(&String::from_utf8_lossy(bytes)).as_bytes())?,
            None => self.0.write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

pub(crate) fn output_error(error: io::Error) -> CliError {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return CliError::ReaderGone;
    }
    CliError::io("standard output", error)
}

/// Formats a JSON value for a table: text without quotes, and nothing for null.
pub(crate) fn plain(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

/// Formats a value that may be absent. An absent value is an empty text.
pub(crate) fn or_empty(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

/// Formats milliseconds since the Unix epoch as date and time.
pub(crate) fn moment(millis: Option<u64>) -> String {
    let time = millis.and_then(|millis| jiff::Timestamp::from_millisecond(millis.try_into().ok()?).ok());
    time.map_or_else(|| or_empty(millis), |time| time.to_string())
}

/// Prints a note for people to standard error, because the answer may go to a file.
pub(crate) fn note(text: &str) {
    let _ = writeln!(io::stderr(), "note: {}", shown(text));
}

/// Prints a note only if standard error is a terminal, so that scripts do not get it.
pub(crate) fn note_on_terminal(text: &str) {
    if io::stderr().is_terminal() {
        note(text);
    }
}

/// Returns whether standard output is a terminal.
pub(crate) fn is_watched() -> bool {
    static IS_WATCHED: OnceLock<bool> = OnceLock::new();
    *IS_WATCHED.get_or_init(|| io::stdout().is_terminal())
}

/// Waits for the next item of a stream that has no end. Fails if the output has no reader any more.
pub(crate) async fn next<T>(
    stream: &mut (impl Stream<Item = Result<T, Error>> + Unpin),
) -> Result<T, CliError> {
    let ended = || CliError::request("shutting_down", "the stream has ended");
    tokio::select! {
        biased;
        // An item that is ready has priority over the check of the output.
        item = stream.next() => Ok(item.ok_or_else(ended)??),
        () = crate::os::reader_gone() => Err(CliError::ReaderGone),
    }
}

/// Returns the width of the window if standard output is a terminal.
pub(crate) fn window_columns() -> Option<usize> {
    let (columns, _) = crate::os::window_size()?;
    Some(usize::from(columns)).filter(|columns| *columns > 0)
}

/// Cuts a text so that it fits into the rest of a line, of which `taken` columns are used.
fn fitted(text: &str, width: Option<usize>, taken: usize) -> String {
    /// The minimum length, however narrow the window is.
    const CHARS_MIN: usize = 16;
    match width {
        Some(width) => cut(text, width.saturating_sub(taken + 2).max(CHARS_MIN)),
        None => text.to_owned(),
    }
}

/// Formats the text of a cell. Control characters are escaped. On a terminal, long text is cut.
pub(crate) fn cell(text: &str) -> String {
    const CHARS_MAX: usize = 60;
    match is_watched() {
        true => shown(&cut(text, CHARS_MAX)),
        false => shown(text),
    }
}

/// Cuts a text to this number of characters, and marks the cut.
fn cut(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_column_ends_with_the_window_and_is_whole_without_one() {
        let long = "é".repeat(100);
        assert_eq!(fitted(&long, None, 50), long);
        assert_eq!(fitted(&long, Some(80), 50), format!("{}…", "é".repeat(28)));
        assert_eq!(fitted(&long, Some(40), 50), format!("{}…", "é".repeat(16)));
        assert_eq!(fitted("short", Some(80), 50), "short");
    }

    #[test]
    fn plain_values_have_no_quotes() {
        assert_eq!(plain(Some(&json!("a"))), "a");
        assert_eq!(plain(Some(&json!(7))), "7");
        assert_eq!(plain(Some(&Value::Null)), "");
        assert_eq!(plain(None), "");
    }
}
