//! Removes from a value what other programs leave around it: spaces, invisible characters, quotes and comments.
//!
//! `docker run --env-file` passes quotes on, systemd passes on a comment behind a value, and a file from Windows leaves a
//! carriage return. Paths and shared secrets need more care: see [`crate::path`] and [`crate::secret`].

/// The pairs of quotes, with those that word processors write.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A variable. Only its value can have a comment.
    Variable,
    /// A file, a flag or a program.
    Other,
}

/// Returns the value without the spaces, invisible characters and quotes around it, and without the comment behind the
/// value of a variable.
pub fn clean(text: &str, origin: Origin) -> &str {
    let text = trim(text);
    let has_comments = origin == Origin::Variable;
    if let Some((inner, rest)) = quoted(text)
        && (rest.is_empty() || (has_comments && trim(rest).starts_with('#')))
    {
        return clean(inner, Origin::Other);
    }
    match comment(text).filter(|_| has_comments) {
        Some(start) => trim(text.get(..start).unwrap_or_default()),
        None => text,
    }
}

/// Returns the clean items of a list with commas. It may be written like an array of TOML or JSON.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let inner = text.strip_circumfix('[', ']');
    // Brackets without quotes belong to an IPv6 address.
    let inner = inner.filter(|inner| quoted(trim(inner)).is_some());
    let items = inner.unwrap_or(text).split(',');
    items.map(|item| clean(item, Origin::Other))
}

/// Returns whether a character changes the direction of the text behind it.
pub const fn is_direction(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns whether a character has no width.
pub(crate) fn is_invisible(c: char) -> bool {
    c.is_control() || is_direction(c) || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}')
}

pub(crate) fn is_quote(c: char) -> bool {
    QUOTES.iter().any(|(open, close)| c == *open || c == *close)
}

pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || is_invisible(c))
}

/// Splits a text that starts with a quote into the part inside the quotes and the rest.
pub(crate) fn quoted(text: &str) -> Option<(&str, &str)> {
    let split = |(open, close): &(char, char)| text.strip_prefix(*open)?.split_once(*close);
    QUOTES.iter().find_map(split)
}

/// Returns where a comment starts: at a `#` that begins a word. `disk #2` has none.
fn comment(text: &str) -> Option<usize> {
    text.match_indices('#').map(|(start, _)| start).find(|start| {
        let (before, after) = text.split_at(*start);
        let begins_word = before.is_empty() || before.ends_with(char::is_whitespace);
        begins_word && !after.chars().nth(1).is_some_and(|c| c.is_ascii_digit())
    })
}

/// Returns the edit distance of two names: the number of bytes to insert, remove or replace.
pub fn distance(left: &str, right: &str) -> usize {
    strsim::generic_levenshtein(&Vec::<u8>::from(left), &Vec::<u8>::from(right))
}

/// Names the first character of a line that looks like a space or like nothing, and that no parser takes for a space.
pub fn hidden_in(line: &str) -> Option<String> {
    let is_hidden = |c: &char| !matches!(c, ' ' | '\t') && (c.is_whitespace() || is_invisible(*c));
    line.chars().find(is_hidden).map(name_of)
}

/// Names a character for a message.
pub(crate) fn name_of(c: char) -> String {
    let name = match c {
        '\n' => "a line feed",
        '\r' => "a carriage return",
        '\t' => "a tab",
        '\u{feff}' => "a byte order mark",
        char::REPLACEMENT_CHARACTER => "a byte that is not UTF-8",
        ' ' => "a space",
        c if c.is_whitespace() => "a special space",
        c if is_quote(c) => "a quote",
        _ => "an invisible character",
    };
    format!("{name} (U+{:04X})", u32::from(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_surrounds_a_value_is_removed() {
        for text in [
            "a b",
            "\"a b\"",
            "'a b'\r",
            "“a b”",
            "'\"a b\"'",
            "\u{feff}a b\u{a0}\n",
            "\u{202a}a b",
            "a b  # it's a comment",
            "a b\t#comment",
            "\"a b\" # \"comment\"",
        ] {
            assert_eq!(clean(text, Origin::Variable), "a b", "{text:?}");
        }
        assert_eq!(clean("\"\"", Origin::Variable), "");
        assert_eq!(clean(" # not set", Origin::Variable), "");
    }

    #[test]
    fn what_belongs_to_a_value_stays() {
        for text in ["a#b", "disk #2", "it's", "\"a\" and \"b\"", "\"a"] {
            assert_eq!(clean(text, Origin::Variable), text);
        }
        assert_eq!(clean("\"a # b\"", Origin::Variable), "a # b");
        assert_eq!(clean("a # b", Origin::Other), "a # b");
    }

    #[test]
    fn the_distance_counts_bytes() {
        assert_eq!(distance("listen", "lisen"), 1);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("姓名", "地名"), 2);
    }

    #[test]
    fn lists_may_have_quotes_and_brackets() {
        for text in ["a,b", "\"a, b\"", "\"a\",'b' # two", "[\"a\", \"b\"]"] {
            assert!(items(clean(text, Origin::Variable)).eq(["a", "b"]), "{text}");
        }
        assert!(items("[::1]:1,[::2]").eq(["[::1]:1", "[::2]"]));
    }
}
