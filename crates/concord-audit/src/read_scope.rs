//! Which allowed reads a log records. Each file states that in its header.

use concord_auth::{Place, Read};
use concord_core::KeyRange;
use concord_core::glob::Glob;
use serde_json::Value;

use super::event::Audited as _;

/// The allowed reads that get a line.
#[derive(Clone, Debug)]
pub(super) enum ReadScope {
    Nothing,
    /// Those that can return a key which matches one of these globs.
    Matching(Vec<Glob>),
    All,
}

impl ReadScope {
    /// Returns the scope of the settings. Their check has rejected invalid patterns.
    pub(super) fn new<'a>(is_all: bool, patterns: impl IntoIterator<Item = &'a str>) -> Self {
        if is_all {
            return Self::All;
        }
        let parse = |pattern: &str| Glob::new(pattern.to_owned()).ok();
        let globs: Vec<Glob> = patterns.into_iter().filter_map(parse).collect();
        if globs.is_empty() {
            return Self::Nothing;
        }
        Self::Matching(globs)
    }

    /// Reads the field `log_reads` of a header.
    pub(super) fn of_header(field: &Value) -> Self {
        let patterns = field.as_array().into_iter().flatten();
        Self::new(field.as_bool() == Some(true), patterns.filter_map(Value::as_str))
    }

    /// Returns the field `log_reads` of a header, with the comma before it. It is left out if it would be empty.
    pub(super) fn header_field(&self) -> String {
        let value = match self {
            Self::Nothing => return String::new(),
            Self::Matching(globs) => Value::Array(globs.iter().map(|glob| glob.to_string().into()).collect()),
            Self::All => Value::Bool(true),
        };
        format!(",\"log_reads\":{value}")
    }

    /// Returns whether this read gets a line if it is allowed.
    pub(super) fn includes(&self, request: &Read<'_>) -> bool {
        let globs = match self {
            Self::Nothing => return false,
            Self::Matching(globs) => globs,
            Self::All => return true,
        };
        // An index can return any key.
        let mut is_included = matches!(request, Read::Lookup(_));
        request.places(&mut |part| {
            is_included = is_included || globs.iter().any(|glob| may_return(part, glob));
        });
        is_included
    }

    /// Returns whether every read of this key has a line.
    pub(super) fn covers_key(&self, key: &[u8]) -> bool {
        self.includes(&Read::Get(key))
    }

    /// Returns whether every read of a key with this prefix has a line.
    pub(super) fn covers_prefix(&self, prefix: &[u8]) -> bool {
        // What matches the prefix and ends with a wildcard matches all longer keys too.
        let covers = |glob: &Glob| {
            glob.source().ends_with(b"*") && !glob.source().ends_with(b"\\*") && glob.matches(prefix)
        };
        match self {
            Self::Nothing => false,
            Self::Matching(globs) => globs.iter().any(covers),
            Self::All => true,
        }
    }
}

fn may_return(part: Place<'_>, glob: &Glob) -> bool {
    match part {
        Place::Key(key) => glob.matches(key),
        Place::Range(range) => {
            let matching = KeyRange::prefix(glob.literal_prefix().clone());
            !range.intersection(&matching).is_empty()
        }
        Place::Anywhere | Place::Cluster => false,
    }
}
