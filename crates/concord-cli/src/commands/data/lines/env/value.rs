//! Reads the values of a .env file: quotes, escapes and variables. It never reads the environment, and runs nothing.

use std::collections::BTreeMap;

use concord_input::value::hidden_in;

use super::{BLANKS, first_line, is_end};

/// The most bytes that variables add to a file. Each line could otherwise double the size.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

const UNCLOSED: &str = "the closing quote is missing";
const TEXT_FOLLOWS: &str = "text follows the closing quote: write a quote in a value as \\\" within double quotes; \
     `concord import --format env-shell` reads the quoting of a shell, and `--format env-python` that of python-dotenv";
const VARIABLE: &str = "`$` starts something other than a name that an earlier line sets: write its value, or keep the \
     text with single quotes or `concord import --keep-variables`";
const SHELL_NOTE: &str = "a backslash outside of quotes is stored as it is: if a shell wrote the file, use \
     `--format env-shell`";
const PYTHON_NOTE: &str = "`\\\\` in single quotes is stored as two backslashes: if python-dotenv wrote the file, use \
     `--format env-python`";
const ESCAPE_NOTE: &str = "one `$` or backslash before `${` keeps the variable as text: if it belongs before the value \
     of the variable, use `--format env-python`";

/// Whose rules for quotes and backslashes apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Those that most programs share.
    Common,
    Shell,
    /// As `Common`, but `\\` and `\'` are escapes in single quotes.
    Python,
}

/// Reads the values of one file, in their order.
pub(super) struct Values<'a> {
    dialect: Dialect,
    keep_variables: bool,
    /// The line and the value of each name so far.
    pub(super) earlier: BTreeMap<&'a str, (usize, String)>,
    /// Set if another dialect reads the last value differently.
    pub(super) note: Option<&'static str>,
    expanded_bytes: usize,
    /// Escapes of a shell can give single bytes of a character.
    value: Vec<u8>,
}

/// The text after the part that was read, or what is wrong.
type Rest<'t> = Result<&'t str, String>;

impl Values<'_> {
    pub(super) const fn new(dialect: Dialect, keep_variables: bool) -> Self {
        Self {
            dialect,
            keep_variables,
            earlier: BTreeMap::new(),
            note: None,
            expanded_bytes: 0,
            value: Vec::new(),
        }
    }

    /// Reads the text after `=`. Returns the value, and the lines after it.
    pub(super) fn read<'t>(&mut self, text: &'t str) -> Result<(String, &'t str), String> {
        let start = text.trim_start_matches(BLANKS);
        let after = if self.dialect == Dialect::Shell {
            self.word(text)?
        } else if start.starts_with(['\'', '"']) {
            self.quoted_parts(start)?
        } else {
            self.unquoted(text)?
        };
        if !is_end(after) {
            return Err(match self.dialect {
                Dialect::Shell => "a space ends the value: put the value in quotes".to_owned(),
                Dialect::Common | Dialect::Python => TEXT_FOLLOWS.to_owned(),
            });
        }
        let value = String::from_utf8(std::mem::take(&mut self.value));
        let value = value.map_err(|_| "the escapes give bytes that are not UTF-8")?;
        Ok((value, first_line(after).1))
    }

    fn push(&mut self, c: char) {
        self.value.extend(c.encode_utf8(&mut [0; 4]).bytes());
    }

    /// Reads up to a comment or the end of the line.
    fn unquoted<'t>(&mut self, text: &'t str) -> Rest<'t> {
        let line = first_line(text).0;
        let comment = [" #", "\t#"].iter().filter_map(|mark| line.find(mark)).min();
        let (value, after) = text.split_at(comment.unwrap_or(line.len()));
        let mut value = value.trim_matches(BLANKS);
        if value.starts_with(['`', '“', '‘', '„']) {
            return Err("only \" and ' are quotes: use one of them around the value".to_owned());
        }
        let ends: String = value.chars().take(1).chain(value.chars().next_back()).collect();
        if hidden_in(&ends).is_some() {
            return Err(
                "the value starts or ends with an invisible character: remove it, or put the value in quotes"
                    .to_owned(),
            );
        }
        // A shell escapes no letter or digit, so a path of Windows gets no note.
        let is_escaped = |part: &str| !part.starts_with(char::is_alphanumeric);
        if value.starts_with("$'") || value.split('\\').skip(1).any(is_escaped) {
            self.note = Some(SHELL_NOTE);
        }
        while let Some((c, rest)) = first_char(value) {
            value = self.character(c, rest)?;
        }
        Ok(after)
    }

    /// Joins parts as in `'it'\''s'` and `'it'"'"'s'`. It stops at a doubled quote, which other formats use as an escape.
    fn quoted_parts<'t>(&mut self, mut text: &'t str) -> Rest<'t> {
        let mut last = None;
        loop {
            let Some((c, rest)) = first_char(text).filter(|(c, _)| Some(*c) != last) else {
                return Ok(text);
            };
            (text, last) = match (c, rest.strip_prefix('\'')) {
                ('\'', _) => (self.single_quoted(rest)?, Some(c)),
                ('"', _) => (self.double_quoted(rest)?, Some(c)),
                ('\\', Some(rest)) => {
                    self.push('\'');
                    (rest, None)
                }
                _ => return Ok(text),
            };
        }
    }

    /// Reads a word of a shell.
    fn word<'t>(&mut self, mut text: &'t str) -> Rest<'t> {
        loop {
            text = match first_char(text) {
                None | Some((' ' | '\t' | '\n', _)) => return Ok(text),
                Some(('\'', rest)) => self.single_quoted(rest)?,
                Some(('"', rest)) => self.double_quoted(rest)?,
                Some(('$', rest)) if rest.starts_with('\'') => self.dollar_quoted(rest.split_at(1).1)?,
                Some(('\\', rest)) => {
                    let (escaped, rest) = first_char(rest).ok_or("the file ends with a backslash")?;
                    if escaped != '\n' {
                        self.push(escaped);
                    }
                    rest
                }
                Some((';' | '&' | '|' | '<' | '>' | '(' | ')', _)) => {
                    return Err("one of `;&|<>()` ends the value: put the value in quotes".to_owned());
                }
                Some((c, rest)) => self.character(c, rest)?,
            };
        }
    }

    fn single_quoted<'t>(&mut self, mut text: &'t str) -> Rest<'t> {
        loop {
            let (mut c, mut rest) = first_char(text).ok_or(UNCLOSED)?;
            match (c, first_char(rest), self.dialect) {
                ('\'', ..) => return Ok(rest),
                ('\\', Some(next @ ('\\' | '\'', _)), Dialect::Python) => (c, rest) = next,
                ('\\', Some(('\\', _)), Dialect::Common) => self.note = Some(PYTHON_NOTE),
                _ => {}
            }
            self.push(c);
            text = rest;
        }
    }

    fn double_quoted<'t>(&mut self, mut text: &'t str) -> Rest<'t> {
        loop {
            text = match first_char(text).ok_or(UNCLOSED)? {
                ('"', rest) => return Ok(rest),
                ('\\', rest) => {
                    let (escaped, rest) = first_char(rest).ok_or(UNCLOSED)?;
                    self.escape_in_double_quotes(escaped)?;
                    rest
                }
                (c, rest) => self.character(c, rest)?,
            };
        }
    }

    fn escape_in_double_quotes(&mut self, escaped: char) -> Result<(), &'static str> {
        match (escaped, self.dialect == Dialect::Shell) {
            ('"' | '\\' | '$', _) | ('\'', false) => self.push(escaped),
            // python-dotenv keeps this backslash.
            ('`', _) if self.dialect != Dialect::Python => self.push(escaped),
            ('\n', true) => {}
            (_, true) => {
                self.push('\\');
                self.push(escaped);
            }
            ('n', false) => self.push('\n'),
            ('r', false) => self.push('\r'),
            ('t', false) => self.push('\t'),
            (_, false) => {
                return Err(
                    "a backslash within double quotes starts no known escape: double it, or use single quotes, or \
                            `concord import --format env-shell`",
                );
            }
        }
        Ok(())
    }

    /// Reads the rest of `$'...'`, with the escapes that `printf %q` writes.
    fn dollar_quoted<'t>(&mut self, mut text: &'t str) -> Rest<'t> {
        loop {
            text = match first_char(text).ok_or(UNCLOSED)? {
                ('\'', rest) => return Ok(rest),
                ('\\', rest) => {
                    let (byte, rest) =
                        escaped_byte(rest).ok_or("a backslash in `$'...'` starts no known escape")?;
                    self.value.push(byte);
                    rest
                }
                (c, rest) => {
                    self.push(c);
                    rest
                }
            };
        }
    }

    /// Adds a character, or the value of the variable that it starts.
    fn character<'t>(&mut self, c: char, rest: &'t str) -> Rest<'t> {
        let is_shell = self.dialect == Dialect::Shell;
        // `$${` is the escape of Compose, and `\${` that of most other programs.
        if self.dialect == Dialect::Common
            && !self.keep_variables
            && matches!(c, '$' | '\\')
            && let Some(rest) = rest.strip_prefix("${")
        {
            self.note = Some(ESCAPE_NOTE);
            if self.value.last().map(|byte| char::from(*byte)) != Some(c) {
                self.value.extend_from_slice(b"${");
                return Ok(rest);
            }
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (name, rest) = match (c, first_char(rest)) {
            ('$', Some(('{', inner))) if !self.keep_variables => inner.split_once('}').ok_or(VARIABLE)?,
            ('$', Some((next, _)))
                if !self.keep_variables && is_shell && (is_name(next) || "(@*#?$!-".contains(next)) =>
            {
                rest.split_at(rest.find(|c| !is_name(c)).unwrap_or(rest.len()))
            }
            ('`', _) if !self.keep_variables && is_shell => {
                return Err(
                    "a backquote starts a command, which is not run: keep the text with single quotes or \
                            `concord import --keep-variables`"
                        .to_owned(),
                );
            }
            _ => {
                self.push(c);
                return Ok(rest);
            }
        };
        let (name, default) = name
            .split_once(":-")
            .map_or((name, None), |(name, it)| (name, Some(it)));
        let (_, value) = self.earlier.get(name).ok_or(VARIABLE)?;
        if default.is_some_and(|default| value.is_empty() || default.contains(['{', '"', '\'', '\\', '\n'])) {
            return Err(VARIABLE.to_owned());
        }
        self.expanded_bytes += value.len();
        if self.expanded_bytes > EXPANDED_BYTES_MAX {
            return Err(format!(
                "variables add more than {EXPANDED_BYTES_MAX} bytes to the file: use `concord import --keep-variables`"
            ));
        }
        self.value.extend_from_slice(value.as_bytes());
        Ok(rest)
    }
}

fn first_char(text: &str) -> Option<(char, &str)> {
    let mut chars = text.chars();
    Some((chars.next()?, chars.as_str()))
}

/// Reads the text after a backslash in `$'...'`.
fn escaped_byte(text: &str) -> Option<(u8, &str)> {
    let (c, rest) = first_char(text)?;
    let byte = match c {
        'a' => 0x07,
        'b' => 0x08,
        't' => b'\t',
        'n' => b'\n',
        'v' => 0x0b,
        'f' => 0x0c,
        'r' => b'\r',
        'e' | 'E' => 0x1b,
        '\\' | '\'' | '"' => u8::try_from(c).ok()?,
        _ => {
            let count = text.chars().take(3).take_while(|c| c.is_digit(8)).count();
            let (digits, rest) = text.split_at(count);
            return Some((u8::from_str_radix(digits, 8).ok()?, rest));
        }
    };
    Some((byte, rest))
}
