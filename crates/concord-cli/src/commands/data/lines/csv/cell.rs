//! Makes text of one cell. Programs agree on the quotes of CSV, but write a table with tabs in three ways.

use concord_input::text::ZERO_BYTE;

const QUOTES_NOTE: &str = "the quotes around a cell are removed: if they belong to the value, use `--format \
     tsv-plain` for SQLite, or `tsv-escaped` for PostgreSQL, MySQL and jq; `tsv-quoted` removes them too";
const BACKSLASH_NOTE: &str = "a backslash is stored as it is: if it starts an escape of PostgreSQL, MySQL or jq, use \
     `--format tsv-escaped`; `tsv-quoted` keeps it too";
const NULL_NOTE: &str = "`\\N` stands for NULL, and is read as an empty cell";

/// How a table is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Quotes as in CSV, with the separator of the first line.
    Csv,
    /// Tabs, and quotes as in CSV.
    Quoted,
    /// Tabs, and escapes with a backslash.
    Escaped,
    /// Tabs, and no other special character.
    Plain,
}

/// A cell as it is written, and as the parser has read it.
#[derive(Default)]
pub(super) struct Cell {
    /// Without the separator or line end after it.
    pub(super) written: Vec<u8>,
    pub(super) parsed: Vec<u8>,
}

impl Cell {
    /// Removes the blanks after the cell, but not those within its quotes.
    pub(super) fn trim_end(&mut self) {
        let is_blank = |byte: &&u8| matches!(byte, b' ' | b'\t');
        let count = self.written.iter().rev().take_while(is_blank).count();
        self.written.truncate(self.written.len() - count);
        self.parsed.truncate(self.parsed.len().saturating_sub(count));
    }

    /// Returns the text, and a note if it may not be what the writer meant.
    pub(super) fn into_text(
        self,
        dialect: Dialect,
        separator: u8,
    ) -> Result<(String, Option<&'static str>), String> {
        let Self { written, parsed } = self;
        if parsed.contains(&0) {
            return Err(ZERO_BYTE.to_owned());
        }
        let text = String::from_utf8(parsed)
            .map_err(|_| "a character is neither UTF-8 nor UTF-16: save the table as CSV in UTF-8")?;
        let is_guess = match dialect {
            Dialect::Plain => return Ok((text, None)),
            Dialect::Escaped if text == r"\N" => return Ok((String::new(), Some(NULL_NOTE))),
            Dialect::Escaped => return Ok((unescaped(&text)?, None)),
            Dialect::Quoted => false,
            Dialect::Csv => separator == b'\t',
        };
        let is_quoted = written.starts_with(b"\"");
        // The parser accepts any quotes, so one without its end would swallow the following rows.
        if is_quoted && !quoted(&text).eq(written.iter().copied()) {
            let advice = match is_guess {
                true => ", or use `concord import --format tsv-plain` or `tsv-escaped`",
                false => "",
            };
            return Err(format!(
                "a cell starts with a quote, but does not end with it: write a quote within quotes twice{advice}"
            ));
        }
        let is_escape = |part: &str| part == "N" || part.starts_with(|c| escaped(c).is_some());
        let note = if !is_guess {
            None
        } else if is_quoted {
            (!text.contains(['\t', '"', '\n', '\r'])).then_some(QUOTES_NOTE)
        } else {
            let mut after_backslashes = text.match_indices('\\').map(|(at, _)| text.split_at(at + 1).1);
            after_backslashes.any(is_escape).then_some(BACKSLASH_NOTE)
        };
        Ok((text, note))
    }
}

/// Returns the bytes of a text in quotes.
fn quoted(text: &str) -> impl Iterator<Item = u8> {
    let doubled = text
        .bytes()
        .flat_map(|byte| std::iter::repeat_n(byte, 1 + usize::from(byte == b'"')));
    b"\"".iter().copied().chain(doubled).chain(*b"\"")
}

/// Returns the character that a backslash and this one stand for.
const fn escaped(c: char) -> Option<char> {
    Some(match c {
        '\\' => '\\',
        '0' => '\0',
        'b' => '\u{8}',
        't' => '\t',
        'n' => '\n',
        'v' => '\u{b}',
        'f' => '\u{c}',
        'r' => '\r',
        _ => return None,
    })
}

fn unescaped(text: &str) -> Result<String, &'static str> {
    const UNKNOWN: &str = "a backslash starts no known escape: double it, or use --format tsv-plain";
    let (mut plain, mut chars) = (String::with_capacity(text.len()), text.chars());
    while let Some(c) = chars.next() {
        plain.push(match c {
            '\\' => chars.next().and_then(escaped).ok_or(UNKNOWN)?,
            other => other,
        });
    }
    Ok(plain)
}

/// Returns the size of these bytes in a string of JSON. The quotes of a cell are doubled already.
pub(super) fn json_bytes(written: &[u8]) -> usize {
    let size = |byte: &u8| match byte {
        b'\\' | b'\t' | b'\n' | b'\r' => 2,
        0..0x20 => 6,
        _ => 1,
    };
    written.iter().map(size).sum()
}
