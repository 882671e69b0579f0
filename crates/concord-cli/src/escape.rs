//! Escapes the characters of stored text that would control a terminal.

use std::borrow::Cow;
use std::fmt::Write as _;

use concord_input::value::is_direction;

/// Returns text on one line, with all characters escaped that would control the terminal.
#[doc(hidden)]
pub fn shown(text: &str) -> String {
    escaped(text, |_| false)
}

/// Escapes text in the same way, but keeps its lines.
pub(crate) fn shown_in_lines(text: &str) -> String {
    escaped(text, |c| matches!(c, '\n' | '\t'))
}

/// Escapes the same characters in the way of JSON, which can have them only inside of strings.
pub(crate) fn shown_in_json(json: &str) -> Cow<'_, str> {
    let is_escaped = |c: char| controls_terminal(c) && c != '\n';
    if !json.contains(is_escaped) {
        return Cow::Borrowed(json);
    }
    let mut shown = String::with_capacity(json.len());
    for c in json.chars() {
        if is_escaped(c) {
            // Writing to a string cannot fail.
            let _ = write!(shown, "\\u{:04x}", u32::from(c));
        } else {
            shown.push(c);
        }
    }
    Cow::Owned(shown)
}

fn controls_terminal(c: char) -> bool {
    c.is_control() || is_direction(c) || matches!(c, '\u{2028}' | '\u{2029}')
}

fn escaped(text: &str, is_kept: impl Fn(char) -> bool) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if controls_terminal(c) && !is_kept(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_are_shown_and_not_obeyed() {
        assert_eq!(shown("a\u{1b}[31m\n"), "a\\u{1b}[31m\\n");
        assert_eq!(shown_in_lines("a\u{9b}1m\n\tb\r"), "a\\u{9b}1m\n\tb\\r");
    }

    #[test]
    fn text_direction_is_shown_and_json_keeps_its_value() {
        let text = "a\u{9b}2J\u{7f}b\u{202e}c\u{2066}é";
        assert_eq!(shown(text), "a\\u{9b}2J\\u{7f}b\\u{202e}c\\u{2066}é");
        let line = format!("{}\n", json!(text));
        let line = shown_in_json(&line);
        assert_eq!(line, "\"a\\u009b2J\\u007fb\\u202ec\\u2066é\"\n");
        assert_eq!(serde_json::from_str::<String>(&line).unwrap(), text);
    }
}
