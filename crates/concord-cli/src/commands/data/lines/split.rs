//! Finds the records in a stream of JSON of any length. It only finds their ends: [`super::record`] parses them.
//!
//! Records may be lines, indented objects, items of an array, or items of a page of `scan` or `etcdctl get`.

use std::io::{BufRead as _, Read as _};

use concord_input::text;

use super::limits::check_record;
use super::pages::Pages;
use super::{Place, Text, foreign, invalid, unreadable};
use crate::error::CliError;

/// How much of a text that is no JSON is read to recognize its form.
const SAMPLE_BYTES: u64 = 8 << 10;

/// What the next record is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Within {
    Nothing,
    /// An array that starts in this line.
    Array(usize),
    /// The array `items` of a page of Concord.
    Page,
    /// The array `kvs` of an answer of etcd.
    EtcdPage,
}

/// The text of a record.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub(super) place: Place,
    pub(super) text: String,
    /// Whether it is part of an answer of etcd.
    pub(super) is_etcd: bool,
    /// Changes at the start and at the end of each page.
    pub(super) answer: u64,
    /// Says that the record may not be what its writer meant.
    pub(super) note: Option<&'static str>,
}

impl Found {
    /// Returns a record that was made from another format.
    pub(super) const fn converted(line: usize, text: String) -> Self {
        Self {
            place: Place::line(line),
            text,
            is_etcd: false,
            answer: 0,
            note: None,
        }
    }
}

/// The records of an input in JSON.
pub(super) struct Split {
    source: Text,
    /// Records that start before this line are skipped, whatever they contain.
    from_line: usize,
    /// The line of the next byte.
    line: usize,
    column: usize,
    start: usize,
    bytes_read: u64,
    within: Within,
    has_begun: bool,
    pages: Pages,
    answer: u64,
}

/// How the text of an object ends.
enum End {
    Closed,
    /// Before its closing brace.
    Cut,
    /// At the start of an array with records.
    Opens(Within),
}

impl Split {
    pub(super) fn new(source: Text, from_line: usize) -> Self {
        Self {
            source,
            from_line,
            line: 1,
            column: 1,
            start: 1,
            bytes_read: 0,
            within: Within::Nothing,
            has_begun: false,
            pages: Pages::default(),
            answer: 0,
        }
    }

    /// Returns the line in which the last record starts, or the text that stands in the place of one.
    pub(super) const fn start(&self) -> usize {
        self.start
    }

    pub(super) const fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Returns how the input says that records are missing. Call it at the end.
    pub(super) fn gap(&self) -> Option<String> {
        self.pages.gap()
    }

    /// Returns the next record, or `None` at the end.
    pub(super) fn take(&mut self) -> Result<Option<Found>, CliError> {
        loop {
            self.start = self.line;
            let is_wanted = self.line >= self.from_line;
            match (self.peek()?, self.within) {
                (None, Within::Nothing) => return Ok(None),
                (None, _) => return Err(self.cut_off()),
                // The last three are a byte order mark, which stands inside the input if `cat` has joined files.
                (Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | 0xef | 0xbb | 0xbf), _) => self.advance(1),
                (Some(b'['), Within::Nothing) => {
                    self.within = Within::Array(self.line);
                    self.advance(1);
                }
                (Some(b']'), Within::Array(_)) => {
                    self.within = Within::Nothing;
                    self.advance(1);
                }
                (Some(b']'), Within::Page | Within::EtcdPage) => self.leave_page()?,
                (Some(b'{'), _) => {
                    if let Some(found) = self.record(is_wanted)? {
                        return Ok(Some(found));
                    }
                }
                (Some(_), _) if is_wanted => return Err(self.no_record()),
                (Some(_), _) => self.skip_line()?,
            }
        }
    }

    /// Reads an object. Returns `None` if it is not wanted, or is a page whose records follow.
    fn record(&mut self, is_wanted: bool) -> Result<Option<Found>, CliError> {
        let place = Place {
            is_file: false,
            line: self.line,
            column: self.column,
            is_item: self.within != Within::Nothing,
        };
        let mut bytes = Vec::new();
        let end = self.object(&mut bytes, 0)?;
        if let End::Opens(page) = end {
            self.within = page;
            self.answer += 1;
            self.pages.begin(bytes);
            return Ok(None);
        }
        self.pages.add(&bytes);
        if !is_wanted {
            return Ok(None);
        }
        // Zero bytes can hide the end of a record. The check of the text names them.
        if matches!(end, End::Cut) && !bytes.contains(&0) && self.peek()?.is_none() {
            return Err(invalid(format!(
                "{place}: the record has no end, so the input is incomplete: if an export wrote it, run that again"
            )));
        }
        self.has_begun = true;
        let text = text::checked(&bytes).map_err(|mut inside| {
            (inside.line, inside.column) = place.outside(inside.line, inside.column);
            let (code, message) = ("invalid_value", inside.to_string());
            CliError::Request { code, message }
        })?;
        Ok(Some(Found {
            place,
            text: text.trim_end().to_owned(),
            is_etcd: self.within == Within::EtcdPage,
            answer: self.answer,
            note: None,
        }))
    }

    /// Reads the fields of a page that follow its records.
    fn leave_page(&mut self) -> Result<(), CliError> {
        self.advance(1);
        let mut tail = Vec::new();
        let end = self.object(&mut tail, 1)?;
        self.answer += 1;
        self.pages.end(&tail, self.line);
        self.within = Within::Nothing;
        match end {
            End::Closed => Ok(()),
            End::Cut | End::Opens(_) => Err(self.cut_off()),
        }
    }

    /// Reads the rest of an object, of which `depth` braces are open.
    fn object(&mut self, bytes: &mut Vec<u8>, mut depth: usize) -> Result<End, CliError> {
        let (mut name, mut has_key, mut last) = (0..0, false, b':');
        // Whether the first field is in the line of the opening brace.
        let (first_line, mut is_line) = (self.line, false);
        while let Some(byte) = self.peek()? {
            // A record without its end must not swallow the next one.
            if byte == b'{' && ((depth == 1 && last != b':') || (is_line && self.column == 1)) {
                return Ok(End::Cut);
            }
            let start = bytes.len();
            self.copy(1, bytes)?;
            let named = |wanted: &[u8]| depth == 1 && bytes.get(name.clone()) == Some(wanted);
            let is_page = !has_key && self.within == Within::Nothing;
            match byte {
                b'"' => {
                    is_line |= self.line == first_line && self.within == Within::Nothing;
                    if !self.string(bytes)? {
                        return Ok(End::Cut);
                    }
                    name = start..bytes.len();
                }
                b':' => has_key |= named(b"\"key\"") || named(b"\"key_base64\""),
                b'[' if is_page && named(b"\"items\"") => return Ok(End::Opens(Within::Page)),
                b'[' if is_page && named(b"\"kvs\"") => return Ok(End::Opens(Within::EtcdPage)),
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth == 1 => return Ok(End::Closed),
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            if !byte.is_ascii_whitespace() {
                last = byte;
            }
        }
        Ok(End::Cut)
    }

    /// Reads the rest of a string. Returns `false` if its line ends first.
    fn string(&mut self, bytes: &mut Vec<u8>) -> Result<bool, CliError> {
        loop {
            let buffer = self.source.fill_buf().map_err(unreadable)?;
            let plain = buffer
                .iter()
                .position(|byte| matches!(byte, b'"' | b'\\' | b'\n'));
            match (plain.unwrap_or(buffer.len()), buffer.first().copied()) {
                (_, None | Some(b'\n')) => return Ok(false),
                (_, Some(b'"')) => return self.copy(1, bytes).map(|()| true),
                (0, _) => {
                    self.copy(1, bytes)?;
                    if self.peek()?.is_some_and(|escaped| escaped != b'\n') {
                        self.copy(1, bytes)?;
                    }
                }
                (count, _) => self.copy(count, bytes)?,
            }
        }
    }

    fn peek(&mut self) -> Result<Option<u8>, CliError> {
        Ok(self.source.fill_buf().map_err(unreadable)?.first().copied())
    }

    /// Moves bytes of the buffer into a record, which must not exceed its limit.
    fn copy(&mut self, count: usize, bytes: &mut Vec<u8>) -> Result<(), CliError> {
        check_record("record", self.line, bytes.len() + count)?;
        bytes.extend_from_slice(self.source.buffer().get(..count).unwrap_or_default());
        self.advance(count);
        Ok(())
    }

    fn advance(&mut self, count: usize) {
        for byte in self.source.buffer().iter().take(count) {
            match byte {
                b'\n' => (self.line, self.column) = (self.line + 1, 1),
                // The rest of a character.
                0x80..=0xbf => {}
                _ => self.column += 1,
            }
        }
        self.source.consume(count);
        self.bytes_read = self.bytes_read.saturating_add(count as u64);
    }

    /// Skips a line that is no JSON. A bracket at its start has not opened an array.
    fn skip_line(&mut self) -> Result<(), CliError> {
        if self.within == Within::Array(self.line) {
            self.within = Within::Nothing;
        }
        while self.peek()?.is_some_and(|byte| byte != b'\n') {
            self.advance(1);
        }
        Ok(())
    }

    fn cut_off(&self) -> CliError {
        invalid(format!(
            "line {}: the array or page with the records has no end: the input is incomplete",
            self.line
        ))
    }

    /// Returns the error for text in the place of a record. At the start of the input, it names the form of the text.
    fn no_record(&mut self) -> CliError {
        let mut sample = Vec::new();
        // A table of TOML starts like an array.
        let is_table = self.within == Within::Array(self.line) && self.column == 2;
        if !self.has_begun && (is_table || self.within == Within::Nothing) {
            sample.extend(is_table.then_some(b'['));
            // Without a sample, the message only lacks the form.
            let _ = self.source.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample);
        }
        let form = foreign::form_of(&sample).map(|form| format!(", but {form}"));
        let expected = r#"must be an object such as {"key":"a","value":1}"#;
        invalid(format!(
            "line {}: {expected}{}",
            self.line,
            form.unwrap_or_default()
        ))
    }
}
