//! Entity tags (RFC 9110, 8.8.3). A tag identifies the version of a record and the representation that a response
//! shows.
//!
//! The JSON form has the tag `"7"` and the raw value the tag `"7-raw"`, where 7 is the `mod_revision`. As the
//! condition of a write, both stand for the same version.

use axum::http::header::IF_NONE_MATCH;
use axum::http::{HeaderMap, HeaderValue};
use concord_core::ids::Revision;

/// The suffix in the tag of a raw value.
const RAW: &str = "-raw";

/// The form in which a response shows a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Representation {
    /// The record, with its metadata.
    Json,
    /// The value alone.
    Raw,
}

impl Representation {
    /// Returns the suffix of its tags.
    fn suffix(self) -> &'static str {
        match self {
            Self::Json => "",
            Self::Raw => RAW,
        }
    }
}

/// Returns the text between the quotes of a tag.
fn opaque(mod_revision: Revision, representation: Representation) -> String {
    mod_revision.get().to_string() + representation.suffix()
}

/// Returns the tag of a version.
// Not formatted, because every response with a record has one.
pub(crate) fn etag(mod_revision: Revision, representation: Representation) -> HeaderValue {
    let digits = mod_revision.get().to_string();
    let text = ["\"", &digits, representation.suffix(), "\""].concat();
    // Quoted digits and letters are always a valid header value.
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("\"0\""))
}

/// Returns the version of a tag. `None`: the tag is not from this interface.
///
/// A weak tag stands for the same version. RFC 9110 (13.1.1) lets no weak tag match, because it does not say which
/// bytes the client has seen. This one still names the exact version, and only a proxy has made it weak.
pub(crate) fn version_of(tag: &str) -> Option<Revision> {
    let strong = tag.strip_prefix("W/").unwrap_or(tag);
    let opaque = strong.strip_circumfix('"', '"')?;
    let digits = opaque.strip_suffix(RAW).unwrap_or(opaque);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok().map(Revision::new)
}

/// The versions that the caller of a read already has, from `If-None-Match`.
#[derive(Debug, Default)]
pub(crate) struct Known(Vec<HeaderValue>);

impl Known {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self(headers.get_all(IF_NONE_MATCH).iter().cloned().collect())
    }

    /// Returns whether the header contains `*`, which matches every version.
    pub(crate) fn is_any(&self) -> bool {
        self.0.iter().any(|value| value.as_bytes().trim_ascii() == b"*")
    }

    /// Returns whether the caller already has this version in this representation. The comparison is weak, as RFC
    /// 9110 (13.1.2) requires, because proxies that compress a response make its tag weak.
    pub(crate) fn has(&self, mod_revision: Revision, representation: Representation) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let wanted = opaque(mod_revision, representation);
        self.is_any()
            || self
                .0
                .iter()
                .filter_map(|value| value.to_str().ok())
                .any(|list| tags(list).any(|tag| tag == wanted))
    }
}

/// Returns the tags of a list without their quotes. Stops at the first text that is not a tag.
fn tags(list: &str) -> impl Iterator<Item = &str> {
    let mut rest = list;
    std::iter::from_fn(move || {
        let next = rest.trim_start_matches([' ', '\t', ',']);
        let quoted = next.strip_prefix("W/").unwrap_or(next).strip_prefix('"')?;
        let (tag, behind) = quoted.split_once('"')?;
        rest = behind;
        Some(tag)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(values: &[&str]) -> [bool; 2] {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(IF_NONE_MATCH, value.parse().unwrap());
        }
        let known = Known::of(&headers);
        [Representation::Json, Representation::Raw].map(|shown| known.has(Revision::new(13), shown))
    }

    #[test]
    fn a_known_version_is_found_among_weak_tags_and_lists() {
        for values in [
            &["\"13\""][..],
            &["W/\"13\""],
            &["\"1\", W/\"13\""],
            &["\"1,2\",\"13\""],
            &["\"1\"", "\"13\""],
        ] {
            assert_eq!(has(values), [true, false], "{values:?}");
        }
        assert_eq!(has(&["\"13-raw\""]), [false, true]);
        assert_eq!(has(&["*"]), [true, true]);
        for values in [
            &[][..],
            &["\"1\""],
            &["13"],
            &["\"13"],
            &["\"1 13\""],
            &["x \"13\""],
        ] {
            assert_eq!(has(values), [false, false], "{values:?}");
        }
    }

    #[test]
    fn both_representations_stand_for_one_version() {
        for representation in [Representation::Json, Representation::Raw] {
            let tag = etag(Revision::new(7), representation);
            let tag = tag.to_str().unwrap();
            for tag in [tag, &format!("W/{tag}")] {
                assert_eq!(version_of(tag), Some(Revision::new(7)), "{tag}");
            }
        }
        for tag in ["7", "\"\"", "\"-raw\"", "\"7-gzip\"", "w/\"7\"", "\"+7\""] {
            assert_eq!(version_of(tag), None, "{tag}");
        }
    }
}
