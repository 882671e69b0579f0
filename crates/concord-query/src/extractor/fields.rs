//! Parses the fields of an index: `($.org, lower($.mail))`. Neither form is a valid path or expression.

use concord_core::index::IndexField;

use super::{InvalidExtractor, parse};

/// Parses the extractor of an index: one field, or several in parentheses. A field is a path or an expression, alone or
/// in `lower(..)`.
///
/// # Errors
///
/// If the text is none of these, with the position of the error.
pub fn parse_fields(text: &str) -> Result<Vec<IndexField>, InvalidExtractor> {
    let whole = Part { text, offset: 0 };
    let error = match parse(text) {
        Ok(only) => return Ok(vec![IndexField::new(only)]),
        Err(error) => error,
    };
    if let Some(hint) = lacks_root(whole.trimmed()) {
        return Err(hint);
    }
    match whole.trimmed().arguments("(")? {
        Some(several) => several.into_iter().map(field).collect(),
        None if let Some(hint) = lacks_parentheses(whole) => Err(hint),
        None if whole.trimmed().text.starts_with(LOWER) => Ok(vec![field(whole.trimmed())?]),
        None => Err(error),
    }
}

/// Returns the error for a list of fields of which one is a bare name, as in SQL.
fn lacks_root(whole: Part<'_>) -> Option<InvalidExtractor> {
    let mut offset = 0;
    for item in whole.text.split(',') {
        let name = item.trim_start_matches(['(', ' ']);
        let at = offset + item.len() - name.len();
        let name = name.trim_end_matches([')', ' ']);
        let is_name = name.starts_with(char::is_alphabetic)
            && name
                .chars()
                .all(|letter| letter.is_alphanumeric() || letter == '_');
        if is_name && parse(name).is_err() {
            let what = "a field is a path that begins with `$.`, such as `$.org`. Several stand in parentheses: \
                        `($.org, $.due)`";
            return Some(whole.fault(what, at));
        }
        // After this, a comma may be inside a string or a call.
        if name.contains(['(', '[', '"', '\'']) {
            return None;
        }
        offset += item.len() + 1;
    }
    None
}

/// Returns the error for a text that would be several fields if it stood in parentheses.
fn lacks_parentheses(whole: Part<'_>) -> Option<InvalidExtractor> {
    let text = &format!("({})", whole.text);
    let parts = Part { text, offset: 0 }.arguments("(").ok()??;
    let are_fields = parts.len() > 1 && parts.into_iter().all(|part| field(part).is_ok());
    are_fields.then(|| whole.fault("several fields need parentheses around them", 0))
}

const LOWER: &str = "lower(";

fn field(part: Part<'_>) -> Result<IndexField, InvalidExtractor> {
    let plain = |part: Part<'_>| {
        let parsed = parse(part.text).map_err(|error| error.shifted(part.offset));
        parsed.map(IndexField::new)
    };
    match part.arguments(LOWER)?.as_deref() {
        Some([only]) => plain(*only).map(IndexField::lower),
        Some(_) => Err(part.fault("`lower` takes one path or expression", 0)),
        None if part.text.starts_with(LOWER) => Err(part.fault("`lower` must enclose a whole field", 0)),
        None => plain(part),
    }
}

/// A part of the text, and where it begins.
#[derive(Clone, Copy)]
struct Part<'a> {
    text: &'a str,
    offset: usize,
}

impl Part<'_> {
    fn trimmed(self) -> Self {
        Self {
            text: self.text.trim(),
            offset: self.offset + self.text.len() - self.text.trim_start().len(),
        }
    }

    fn between(self, start: usize, end: usize) -> Self {
        let (text, offset) = (self.text.get(start..end).unwrap_or_default(), self.offset + start);
        Self { text, offset }.trimmed()
    }

    const fn fault(self, what: &'static str, at: usize) -> InvalidExtractor {
        let offset = self.offset + at;
        InvalidExtractor::Path { what, offset }
    }

    /// Splits the text between `opening` and its closing parenthesis at commas. `None` unless these enclose all of it.
    fn arguments(self, opening: &str) -> Result<Option<Vec<Self>>, InvalidExtractor> {
        if !self.text.starts_with(opening) {
            return Ok(None);
        }
        let (mut found, mut start, mut depth) = (Vec::new(), opening.len(), 0_usize);
        for (at, sign) in outside_strings(self.text).filter(|(at, _)| *at >= opening.len()) {
            match (sign, depth) {
                (b',' | b')', 0) => {
                    found.push(self.between(start, at));
                    start = at + 1;
                    if sign == b')' {
                        return Ok((start == self.text.len()).then_some(found));
                    }
                }
                (b'(' | b'[', _) => depth += 1,
                (b')' | b']', _) => depth = depth.saturating_sub(1),
                _ => {}
            }
        }
        Err(self.fault("expected `,` or `)`", self.text.len()))
    }
}

/// Returns the bytes of a text that are not in quotes, with their positions.
fn outside_strings(text: &str) -> impl Iterator<Item = (usize, u8)> {
    let (mut quote, mut is_escaped, mut is_raw) = (None, false, false);
    text.bytes().enumerate().filter(move |&(at, byte)| {
        match (quote, byte) {
            (None, b'"' | b'\'') => {
                let before = text.get(..at).unwrap_or_default();
                (quote, is_raw) = (
                    Some(byte),
                    before.trim_end_matches(['b', 'B']).ends_with(['r', 'R']),
                );
            }
            (None, _) => return true,
            (Some(_), _) if is_escaped => is_escaped = false,
            (Some(_), b'\\') => is_escaped = !is_raw,
            (Some(open), _) => quote = quote.filter(|_| byte != open),
        }
        false
    })
}

#[cfg(test)]
mod tests {
    use concord_core::index::{IndexDefinition, IndexName};

    use super::*;

    fn printed(text: &str) -> String {
        let (name, fields) = (IndexName::new("i").unwrap(), parse_fields(text).unwrap());
        let definition = IndexDefinition::of_fields(name, "", fields, false);
        definition.unwrap().extractor_text()
    }

    #[test]
    fn fields_are_read_and_written() {
        for text in [
            "$.a",
            "lower($.mail)",
            "($.org, lower(value.mail), $.tags[*])",
            r#"($["a,)"], value.b in [1, 2], value.c + "\",(")"#,
            "[value.org, value.name]",
            "(value.a + 1) * 2",
        ] {
            assert_eq!(printed(text), text);
        }
        assert_eq!(printed(" ( $.a,lower( $.b ) ) "), "($.a, lower($.b))");
        assert_eq!(printed("($.a)"), "$.a");
        assert_eq!(printed(r"(value.a + r'\', $.b)"), r#"(value.a + "\\", $.b)"#);
    }

    #[test]
    fn several_fields_without_parentheses_get_a_hint() {
        let has_hint = |text| {
            parse_fields(text)
                .unwrap_err()
                .to_string()
                .contains("need parentheses")
        };
        assert!(has_hint("$.a, $.b") && has_hint("lower($.a),value.b"));
        assert!(!has_hint("$.a,") && !has_hint("$.a[") && !has_hint("$.a), ($.b"));
    }

    #[test]
    fn a_bare_name_gets_the_form_of_a_path() {
        for (text, offset) in [
            ("org, due", 0),
            ("org", 0),
            (" (org,due)", 2),
            ("($.org, due)", 8),
        ] {
            let error = parse_fields(text).unwrap_err();
            assert!(error.to_string().contains("`($.org, $.due)`"), "{error}");
            assert_eq!(error.offset(), offset, "{text}");
        }
        assert!(parse_fields("(key, $.a)").is_ok() && parse_fields("($.a, value.b + 'x, y, z')").is_ok());
    }

    #[test]
    fn faults_name_their_place() {
        for (text, offset) in [
            ("($.a, $.b", 9),
            ("($.a, $.b[0])", 9),
            ("($.a, value.b +)", 15),
            ("($.a, )", 6),
            ("()", 1),
            ("lower($.a, $.b)", 0),
            ("($.a, lower($.b) + 1)", 6),
            ("lower(lower($.a))", 6),
        ] {
            let error = parse_fields(text).unwrap_err();
            assert_eq!(error.offset(), offset, "{}", error.explain(text));
        }
    }
}
