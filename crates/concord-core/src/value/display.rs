//! Shows a value to a person. The JSON of the interfaces is in `concord-value`, which needs the standard library.

use core::fmt::{self, Display, Formatter, Write as _};

use super::Value;
use crate::document::Document;

/// Shows text unchanged, a document as JSON, and bytes with escapes such as `\xff`. Unlike `Debug`, it reveals the content.
impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(text) = self.as_text() {
            return f.pad(text);
        }
        match self.to_document() {
            Some(document) => write_document(f, &document),
            None => write!(f, "{}", self.bytes().escape_ascii()),
        }
    }
}

fn write_document(f: &mut Formatter<'_>, document: &Document) -> fmt::Result {
    match document {
        Document::Null => f.write_str("null"),
        Document::Bool(value) => write!(f, "{value}"),
        Document::Integer(value) => write!(f, "{value}"),
        // `Debug` keeps the point of `1.0`.
        Document::Float(value) => write!(f, "{:?}", value.get()),
        Document::String(text) => write_string(f, text),
        Document::Array(items) => {
            f.write_char('[')?;
            for (position, item) in items.iter().enumerate() {
                if position > 0 {
                    f.write_char(',')?;
                }
                write_document(f, item)?;
            }
            f.write_char(']')
        }
        Document::Object(fields) => {
            f.write_char('{')?;
            for (position, (name, field)) in fields.iter().enumerate() {
                if position > 0 {
                    f.write_char(',')?;
                }
                write_string(f, name)?;
                f.write_char(':')?;
                write_document(f, field)?;
            }
            f.write_char('}')
        }
    }
}

fn write_string(f: &mut Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for letter in text.chars() {
        match letter {
            '"' | '\\' | '\n' | '\r' | '\t' => write!(f, "{}", letter.escape_default())?,
            '\0'..' ' => write!(f, "\\u{:04x}", u32::from(letter))?,
            _ => f.write_char(letter)?,
        }
    }
    f.write_char('"')
}
