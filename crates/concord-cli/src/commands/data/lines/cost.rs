//! Estimates the memory for a file that is read whole. The figures are measured peaks, and at most a quarter more.
//!
//! An estimate that is too high refuses a file that fits. So signs within strings and comments count as plain text.
//!
//! The figures for YAML, nested JSON and .properties are sums of the sizes of their parts. In YAML, only the parser knows where
//! a string ends, so all signs count.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher as _};

/// The copies of each byte of the file.
const TEXT_BYTES: usize = 6;
/// A control character in a string of JSON.
const CONTROL_BYTES: usize = 6;
/// A record of an object or of a .env file.
const RECORD_BYTES: usize = 300;
/// The parts of TOML. Its parser keeps all tokens, and each table has a map of its own.
const TOKEN_BYTES: usize = 48;
const SETTING_BYTES: usize = 360;
const ITEM_BYTES: usize = 170;
const ARRAY_BYTES: usize = 400;
const TABLE_BYTES: usize = 1_300;
/// A table in an array also becomes an object of JSON.
const OBJECT_BYTES: usize = 700;
/// The blocks that a shorter array has outgrown are soon used again.
const LONG_ARRAY_ITEMS: usize = 4_096;

/// A record with its entry in the map of keys, while the list of records doubles.
const SPLIT_RECORD_BYTES: usize = 500;
/// A setting or an item of YAML: its record, its nodes, and within brackets its tokens.
const YAML_NODE_BYTES: usize = 800;

/// Returns the memory for a text. It may stop counting above the second argument.
pub(super) type Cost = fn(&[u8], usize) -> usize;

/// Returns the size of a value in a record: as a string if it is UTF-8, and otherwise in Base64.
pub(super) fn bytes_as_json(value: &[u8]) -> usize {
    if str::from_utf8(value).is_err() {
        return value.len().div_ceil(3) * 4;
    }
    let size_of = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => CONTROL_BYTES,
        _ => 1,
    };
    value.iter().map(size_of).sum()
}

/// Returns the memory for the copies of a text whose values become strings of JSON. A control character grows there, also if
/// the text has a short escape for it.
fn of_text(text: &[u8]) -> usize {
    let is_control = |byte: &&u8| **byte < b' ' && !b"\n\r\t".contains(byte);
    let is_escape = |pair: &&[u8]| matches!(pair, [b'\\', b'0' | b'a' | b'e' | b'v' | b'x']);
    let controls = text.iter().filter(is_control).count() + text.windows(2).filter(is_escape).count();
    (text.len() + controls * CONTROL_BYTES) * TEXT_BYTES
}

pub(super) fn of_env(text: &[u8], _: usize) -> usize {
    of_text(text) + settings_max(text) * RECORD_BYTES
}

/// Returns how many settings a .env file has at most.
pub(super) fn settings_max(text: &[u8]) -> usize {
    let is_setting = |line: &&[u8]| line.contains(&b'=') && !line.trim_ascii_start().starts_with(b"#");
    text.split(|byte| matches!(byte, b'\n' | b'\r'))
        .filter(is_setting)
        .count()
}

pub(super) fn of_object(text: &[u8], _: usize) -> usize {
    let (mut bytes, mut depth, mut rest) = (text.len() * TEXT_BYTES, 0_usize, text);
    while let Some((token, after)) = split_token(rest) {
        match token {
            b"{" | b"[" => depth += 1,
            b"}" | b"]" => depth = depth.saturating_sub(1),
            b":" if depth == 1 => bytes += RECORD_BYTES,
            b"\n" => bytes += size_of::<usize>(),
            _ => {}
        }
        rest = after;
    }
    bytes
}

pub(super) fn of_nested_json(text: &[u8], _: usize) -> usize {
    let mut bytes = text.len() * TEXT_BYTES;
    let mut rest = text;
    while let Some((token, after)) = split_token(rest) {
        match token {
            b":" => bytes = bytes.saturating_add(SPLIT_RECORD_BYTES),
            b"\n" => bytes = bytes.saturating_add(size_of::<usize>()),
            _ => {}
        }
        rest = after;
    }
    bytes
}

pub(super) fn of_properties(text: &[u8], _: usize) -> usize {
    let is_setting = |line: &&[u8]| !matches!(line.trim_ascii_start(), [] | [b'#' | b'!', ..]);
    let lines = text.split(|byte| matches!(byte, b'\n' | b'\r'));
    let records = lines
        .filter(is_setting)
        .count()
        .saturating_mul(SPLIT_RECORD_BYTES);
    // A value is also held as UTF-16.
    records.saturating_add(of_text(text) + text.len() * 2)
}

/// Leaves out what aliases add, which has a limit of its own.
pub(super) fn of_yaml(text: &[u8], _: usize) -> usize {
    let starts_node = |pair: &&[u8]| match pair {
        [b':' | b'-' | b'?', next] => next.is_ascii_whitespace(),
        [b',' | b'[' | b'{' | b'&' | b'*' | b'!', _] => true,
        _ => false,
    };
    let nodes = text
        .windows(2)
        .filter(starts_node)
        .count()
        .saturating_mul(YAML_NODE_BYTES);
    nodes.saturating_add(of_text(text))
}

pub(super) fn of_toml(text: &[u8], bytes_max: usize) -> usize {
    let (mut bytes, mut toml, mut rest) = (of_text(text), Toml::default(), text);
    toml.begin_key();
    while let Some((token, after)) = split_token(rest).filter(|_| bytes <= bytes_max) {
        bytes = bytes.saturating_add(toml.cost(token, after.len()));
        rest = after;
    }
    bytes
}

/// The same under a limit on addresses. That also counts the unused part of a list, and the blocks that it has outgrown.
pub(super) fn addresses_of_toml(text: &[u8], bytes_max: usize) -> usize {
    let bytes = of_toml(text, bytes_max);
    let (mut tokens, mut items, mut late_items, mut is_in_word, mut rest) = (0, 0, 0, false, text);
    while let Some((token, after)) = split_token(rest).filter(|_| bytes <= bytes_max) {
        let is_letter = matches!(token, [byte] if !b"=.,[]{}# \t\r\n".contains(byte));
        tokens += usize::from(!(is_letter && is_in_word));
        items = if token == b"=" {
            0
        } else {
            items + usize::from(token == b",")
        };
        late_items += usize::from(token == b"," && items > LONG_ARRAY_ITEMS);
        (is_in_word, rest) = (is_letter, after);
    }
    // The parser's list of tokens begins with this capacity, and doubles.
    let first = (text.len() / 7 * 2).max(1);
    let all_blocks = first * (2 * tokens.div_ceil(first).next_power_of_two() - 1);
    bytes + (all_blocks - tokens) * TOKEN_BYTES * 3 / 4 + late_items * ITEM_BYTES
}

/// Follows the structure of TOML.
#[derive(Default)]
struct Toml {
    /// The arrays and inline tables that are open, by their first byte, each with the table around it.
    open: Vec<(u8, usize)>,
    is_in_value: bool,
    /// Identifies the table of the next key.
    table: usize,
    /// The start of the current key.
    path: DefaultHasher,
    /// The tables that dotted keys have named. Many keys can share one.
    dotted: HashSet<u64>,
}

impl Toml {
    /// Returns the memory for the next token. `position` identifies the token.
    fn cost(&mut self, token: &[u8], position: usize) -> usize {
        match token {
            b"=" => {
                self.is_in_value = true;
                SETTING_BYTES
            }
            b"[" if self.is_in_value => {
                self.open.push((b'[', self.table));
                ARRAY_BYTES
            }
            b"[" => {
                // The name in a header starts at the root.
                (self.table, self.path) = (position, DefaultHasher::new());
                TABLE_BYTES
            }
            b"{" => {
                let is_nested = !self.open.is_empty();
                self.open
                    .push((b'{', std::mem::replace(&mut self.table, position)));
                self.begin_key();
                TABLE_BYTES + usize::from(is_nested) * OBJECT_BYTES
            }
            b"]" | b"}" => {
                if let Some((_, table)) = self.open.pop() {
                    (self.table, self.is_in_value) = (table, true);
                }
                TOKEN_BYTES
            }
            b"," if matches!(self.open.last(), Some((b'{', _))) => {
                self.begin_key();
                TOKEN_BYTES
            }
            b"," => ITEM_BYTES,
            b"\n" | b"\r" if self.open.is_empty() => {
                self.begin_key();
                TOKEN_BYTES
            }
            [b' ' | b'\t' | b'\n' | b'\r' | b'#', ..] => TOKEN_BYTES,
            b"." if self.is_in_value => TOKEN_BYTES,
            _ if self.is_in_value => 0,
            _ => {
                self.path.write(token);
                let is_new_table = token == b"." && self.dotted.insert(self.path.finish());
                usize::from(token == b".") * 2 * TOKEN_BYTES + usize::from(is_new_table) * TABLE_BYTES
            }
        }
    }

    fn begin_key(&mut self) {
        (self.is_in_value, self.path) = (false, DefaultHasher::new());
        self.path.write_usize(self.table);
    }
}

/// Splits off a string, a comment, a run of blanks, or else one byte.
fn split_token(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let until = |is_end: fn(&u8) -> bool| text.iter().position(is_end).unwrap_or(text.len());
    let len = match text {
        [b'"', b'"', b'"', ..] => string_len(text, b"\"\"\""),
        [b'\'', b'\'', b'\'', ..] => string_len(text, b"'''"),
        [b'"', ..] => string_len(text, b"\""),
        [b'\'', ..] => string_len(text, b"'"),
        [b'#', ..] => until(|byte| matches!(byte, b'\n' | b'\r')),
        [b' ' | b'\t', ..] => until(|byte| !matches!(byte, b' ' | b'\t')),
        _ => 1,
    };
    text.split_at_checked(len)
}

/// Returns the length of a string with its quotes. A string with one quote ends with its line at the latest.
fn string_len(text: &[u8], quote: &[u8]) -> usize {
    let mut len = quote.len();
    while let Some(rest @ [first, ..]) = text.get(len..) {
        if rest.starts_with(quote) {
            return len + quote.len();
        }
        if quote.len() == 1 && matches!(first, b'\n' | b'\r') {
            return len;
        }
        len += if *first == b'\\' && quote.starts_with(b"\"") {
            2
        } else {
            1
        };
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The peaks are those of `import` on Linux, without the memory of an import of one record.
    #[test]
    fn estimates_are_near_the_measured_peaks() {
        let lines = |count: usize, line: &str| {
            let numbered = (0..count / 100).map(|n| line.replace('N', &(n + count / 2).to_string()));
            numbered.collect::<String>()
        };
        let prose = "Lorem ipsum dolor sit amet, consectetur. A b c = d, e. ".repeat(20);
        let cases: [(Cost, String, usize); 8] = [
            (of_toml, lines(400_000, "kN=1\n"), 173),
            (of_toml, lines(7_500, &format!("kN = \"{prose}\"\n")), 50),
            (of_toml, lines(4_000, &format!("kN{}=1\n", ".a".repeat(40))), 213),
            (
                of_toml,
                lines(12_000, &format!("kN=[{}]\n", "1,".repeat(100))),
                207,
            ),
            (
                of_toml,
                lines(1_500, &format!("kN=[{}]\n", "[1],".repeat(100))),
                82,
            ),
            (of_object, format!("{{{}}}", lines(500_000, "\"N\":1,\n")), 145),
            (
                of_object,
                format!("{{{}}}", lines(7_000, &format!("\"N\":\"{prose}\",\n"))),
                46,
            ),
            (of_env, lines(300_000, "kN=1\n"), 95),
        ];
        for (cost, hundredth, peak_mib) in cases {
            let percent = cost(hundredth.as_bytes(), usize::MAX) * 100 / ((peak_mib << 20) / 100);
            assert!((90..=125).contains(&percent), "{percent} % for {hundredth:.40}");
        }
    }

    /// Each of these files exhausts 256 MiB of `RLIMIT_DATA`, of which an input gets 208.
    #[test]
    fn lists_that_double_count_under_a_limit_on_addresses() {
        let settings: String = (200_000..246_000).map(|n| format!("k{n}=1\n")).collect();
        for tenth in [
            settings,
            "#\n".repeat(140_000),
            "]".repeat(450_000),
            format!("k=[{}]", "1,".repeat(83_000)),
            format!("k=[{}]", "{a=1},".repeat(9_700)),
        ] {
            assert!(
                addresses_of_toml(tenth.as_bytes(), usize::MAX) * 10 > 208 << 20,
                "{tenth:.20}"
            );
        }
    }

    #[test]
    fn only_a_new_table_costs_as_much_as_one() {
        let added = |text: &str| {
            let cost = |text: &str| of_toml(text.as_bytes(), usize::MAX);
            cost(&format!("a.x=1\n{text}")) - cost("a.x=1\n")
        };
        for plain in [
            "a.y=1",
            "y=1.5",
            "y='{a.b}'",
            "y=\"\\\"{\"",
            "y='''\n[b]'''",
            "# [b]",
        ] {
            assert!(added(plain) < TABLE_BYTES, "{plain}");
        }
        for table in ["b.y=1", "y={}", "[b]", "y=[{}]"] {
            assert!(added(table) >= TABLE_BYTES, "{table}");
        }
        assert!(added("[b]\na.x=1") >= 2 * TABLE_BYTES);
    }
}
