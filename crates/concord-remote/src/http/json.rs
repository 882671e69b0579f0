//! Reads JSON that contains documents of any allowed depth.

use concord_core::limits::DOCUMENT_DEPTH_MAX;
use serde::de::{DeserializeOwned, Error as _};

/// The levels around a document in an answer.
const AROUND: usize = 16;

/// Reads a value. The parser's own limit leaves no room for the levels around the deepest document.
pub(super) fn read<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    let error = match serde_json::from_slice(json) {
        Err(error) if error.is_syntax() => error,
        other => return other,
    };
    let depth = depth(json);
    if depth <= DOCUMENT_DEPTH_MAX - AROUND {
        return Err(error);
    }
    if depth > DOCUMENT_DEPTH_MAX + AROUND {
        return Err(serde_json::Error::custom("the values are nested too deeply"));
    }
    let mut parser = serde_json::Deserializer::from_slice(json);
    parser.disable_recursion_limit();
    let value = T::deserialize(&mut parser)?;
    parser.end()?;
    Ok(value)
}

/// Returns how deeply arrays and objects are nested.
fn depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let (mut is_text, mut is_escaped) = (false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_text => is_escaped = true,
            b'"' => is_text = !is_text,
            b'[' | b'{' if !is_text => {
                depth = depth.saturating_add(1);
                deepest = deepest.max(depth);
            }
            b']' | b'}' if !is_text => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn nested(depth: usize) -> String {
        format!("{{\"a\":{}{}}}", "[".repeat(depth), "]".repeat(depth))
    }

    #[test]
    fn the_deepest_document_is_read_within_an_answer() {
        for depth in [1, DOCUMENT_DEPTH_MAX, DOCUMENT_DEPTH_MAX + AROUND - 1] {
            let text = nested(depth);
            assert_eq!(read::<Value>(text.as_bytes()).unwrap().to_string(), text);
        }
        let error = read::<Value>(nested(100_000).as_bytes()).unwrap_err();
        assert!(error.to_string().contains("nested too deeply"), "{error}");
    }

    #[test]
    fn brackets_in_texts_do_not_count() {
        assert_eq!(depth(br#"{"[[\"[[\\": ["{", {}]}"#), 3);
    }
}
