//! The exports of other programs: converts the records of etcd and Consul, and names the forms that are not read.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use concord_input::text::ZERO_BYTE;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};

use super::Place;
use super::split::Found;

/// All fields of a record of etcd. The first three are in each one.
const ETCD: [&str; 6] = [
    "create_revision",
    "mod_revision",
    "version",
    "key",
    "value",
    "lease",
];

type Fields = Map<String, Value>;

/// Returns the name and the text of the field for a key.
pub(super) fn key_field(key: &[u8]) -> (&'static str, String) {
    match str::from_utf8(key) {
        Ok(text) => ("key", text.to_owned()),
        Err(_) => ("key_base64", BASE64_STANDARD.encode(key)),
    }
}

/// Returns the record for the bytes of a key and of its value. Each is text if it can be.
pub(crate) fn record_of(key: &[u8], value: &[u8], lease: Option<i64>) -> String {
    let (name, key) = key_field(key);
    let mut record = match std::str::from_utf8(value) {
        Ok(text) => json!({ name: key, "value": text, "format": "text" }),
        Err(_) => json!({ name: key, "value": BASE64_STANDARD.encode(value), "format": "binary" }),
    };
    if let (Some(lease), Some(record)) = (lease, record.as_object_mut()) {
        record.insert("lease".to_owned(), json!(lease));
    }
    record.to_string()
}

/// Returns the bytes of a field in Base64. Both programs leave out an empty value.
fn decoded(fields: &Fields, name: &str) -> Result<Vec<u8>, String> {
    let text = fields
        .get(name)
        .filter(|value| !value.is_null())
        .map_or(Some(""), Value::as_str);
    let bytes = text.and_then(|text| BASE64_STANDARD.decode(text).ok());
    bytes.ok_or_else(|| format!("`{name}` must be Base64 in a record of etcd or Consul"))
}

/// Returns whether a record with a revision is one of etcd. Those of Concord have `format`, unless a script has removed it.
pub(super) fn is_of_etcd(fields: &Fields) -> bool {
    let (Ok(key), Ok(_)) = (decoded(fields, "key"), decoded(fields, "value")) else {
        return false;
    };
    let is_whole = ETCD.iter().take(3).all(|name| fields.contains_key(*name));
    // A word such as `user` is Base64 by chance, but rarely that of a text.
    fields.keys().all(|name| ETCD.contains(&name.as_str())) && (is_whole || str::from_utf8(&key).is_ok())
}

/// Converts a record of `etcdctl get -w json`, or of the JSON gateway. Outside of an answer of etcd, a key that is not
/// text is more likely a word that is Base64 by chance.
pub(super) fn of_etcd(fields: &Fields, is_in_answer: bool) -> Result<String, String> {
    let key = decoded(fields, "key")?;
    if !is_in_answer && str::from_utf8(&key).is_err() {
        return Err("this looks like a record of etcd whose key is not text: import the whole answer of etcd; a record \
                    of Concord needs `format` beside its revisions"
            .to_owned());
    }
    let lease = match fields.get("lease") {
        None | Some(Value::Null) => Some(0),
        // The gateway writes numbers as strings.
        Some(Value::String(digits)) => digits.parse().ok(),
        Some(number) => number.as_i64(),
    };
    let lease = lease.ok_or("`lease` must be a whole number")?;
    Ok(record_of(
        &key,
        &decoded(fields, "value")?,
        (lease != 0).then_some(lease),
    ))
}

/// An object that is not a record of Concord.
pub(super) enum Other {
    /// A record of Consul, converted.
    Record(String),
    /// An answer of etcd without records.
    Nothing,
    /// Probably a record with a mistake.
    Unknown,
}

/// Recognizes an object that is not a record of Concord.
pub(super) fn of_other(fields: &Fields) -> Result<Other, String> {
    // The first names are those of `consul kv export`, the second those of Consul's HTTP API.
    for [key, value, flags] in [["key", "value", "flags"], ["Key", "Value", "Flags"]] {
        if let Some(Value::String(key)) = fields.get(key)
            && fields.get(flags).is_some_and(Value::is_number)
        {
            return Ok(Other::Record(record_of(
                key.as_bytes(),
                &decoded(fields, value)?,
                None,
            )));
        }
    }
    if fields.len() == 1
        && fields
            .get("header")
            .is_some_and(|header| header.get("revision").is_some())
    {
        return Ok(Other::Nothing);
    }
    let is_record = ["key", "value"].iter().any(|name| fields.contains_key(*name));
    if is_record || fields.is_empty() {
        return Ok(Other::Unknown);
    }
    Err("this object has no `key` and `value`: make a record of each of its fields with `concord import --format \
         object`, also split the objects in it with `--format json-nested`, or store it whole with `concord put KEY \
         --json --file FILE`"
        .to_owned())
}

/// Looks for records of Consul without `flags` among the items of an array.
#[derive(Debug, Default)]
pub(super) struct MissingFlags {
    has_flags: bool,
    /// The first item without them whose value is valid Base64.
    first: Option<Place>,
}

impl MissingFlags {
    const NOTE: &str = "a value looks like Base64, and is stored as it is: if the file is for `consul kv import`, add \
         `\"flags\": 0` to each record";

    /// Many words are valid Base64. So the note needs a value that decodes to text, or another item with `flags`.
    pub(super) fn note_on(&mut self, found: &Found) -> Option<(Place, &'static str)> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Item {
            #[serde(rename = "key")]
            _key: IgnoredAny,
            value: String,
            flags: Option<IgnoredAny>,
        }
        if !found.place.is_item || found.is_etcd {
            return None;
        }
        let item: Item = serde_json::from_str(&found.text).ok()?;
        if item.flags.is_some() {
            self.has_flags = true;
            return Some((self.first?, Self::NOTE));
        }
        let bytes = BASE64_STANDARD
            .decode(item.value)
            .ok()
            .filter(|it| !it.is_empty())?;
        let first = *self.first.get_or_insert(found.place);
        let is_text = |text: &str| text.chars().all(|c| c.is_whitespace() || !c.is_control());
        (self.has_flags || str::from_utf8(&bytes).is_ok_and(is_text)).then_some((first, Self::NOTE))
    }
}

/// Names the form of a text that is no JSON, and how to read it. It proposes no other program, which could change values.
pub(super) fn form_of(sample: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(sample);
    if text.contains('\0') {
        return Some(ZERO_BYTE.to_owned());
    }
    let is_json =
        |line: &str| line.trim_start().starts_with('{') || line.trim() == "[" || line.starts_with("[{");
    if ["#", "//", "/*", "```"].iter().any(|mark| text.starts_with(mark)) && text.lines().any(is_json) {
        return Some("this is a comment or a line of Markdown, which JSON cannot have: remove it".to_owned());
    }
    let line = text
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let mark = line
        .find(['=', ':', ',', ';', '\t'])
        .and_then(|at| line.get(at..));
    let is_table = |line: &str| {
        line.starts_with('[')
            && !line.contains(',')
            && line
                .split('#')
                .next()
                .is_some_and(|it| it.trim_end().ends_with(']'))
    };
    let advice = match mark.map(str::as_bytes) {
        _ if text.lines().map(str::trim).any(is_table) => {
            "looks like TOML: use `concord import --format toml`"
        }
        mark if line.starts_with('-') || matches!(mark, Some([b':'] | [b':', b' ', ..])) => {
            "looks like YAML: use `concord import --format yaml`"
        }
        Some([b'=', ..]) => {
            "looks like a .env file, TOML or a .properties file of Java, which have different rules: use `concord import` \
             with `--format env`, `--format toml` or `--format properties`"
        }
        Some([b',' | b';' | b'\t', ..]) => "looks like CSV: use `concord import --format csv`",
        _ => "is plain text: let the program that wrote it print JSON, as `etcdctl get -w json` does",
    };
    Some(format!("this {advice}"))
}
