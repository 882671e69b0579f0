//! Makes records of the settings in TOML or nested JSON, or of the fields of one JSON object. Values keep their types.

use std::collections::BTreeMap;
use std::fmt;

use concord_input::value::hidden_in;
use concord_value::packed_from_json;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Number, Value, json};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::limits::check_depth;
use super::settings::{Parsed, SEPARATOR, Settings, is_split};
use super::split::Found;
use super::{Place, in_input};

const NO_DOCUMENT: &str = "cannot be stored: put a number beyond 64 bits in quotes, and check for a repeated name, half of a \
     surrogate pair, or values that are nested too deeply";

/// The offsets of the line feeds of a text.
struct LineEnds(Vec<usize>);

impl LineEnds {
    fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(offset, _)| offset).collect())
    }

    /// Returns the line in which a part of the text begins.
    fn line_of(&self, text: &str, part: &str) -> usize {
        self.line(text.substr_range(part).map_or(0, |range| range.start))
    }

    fn line(&self, offset: usize) -> usize {
        1 + self.0.partition_point(|end| *end < offset)
    }
}

/// Returns a record for each field. Its value keeps its text, so no number is rounded.
pub(super) fn of_object(text: &str) -> Result<Vec<Found>, String> {
    let Fields(fields) =
        serde_json::from_str(text).map_err(|error| format!("the input is not one JSON object: {error}"))?;
    let (ends, mut lines_by_name) = (LineEnds::of(text), BTreeMap::new());
    // A list that doubles would need its memory three times.
    let mut records = Vec::with_capacity(fields.len());
    let mut record = |(key, value): (String, &RawValue)| {
        let line = ends.line_of(text, value.get());
        match lines_by_name.insert(key.clone(), line) {
            Some(first) => Err(format!(
                "line {line}: `{key:.80}` is also set in line {first}: remove one"
            )),
            None => Ok(Found::converted(
                line,
                format!("{{\"key\":{},\"value\":{value}}}", json!(key)),
            )),
        }
    };
    for field in fields {
        records.push(record(field)?);
    }
    Ok(records)
}

/// The fields of an object in their order. A map would drop a repeated name.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some(field) = fields.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

/// Returns a record for each value of nested objects. An array is one value, and so is an object that is
/// empty, or whose names keys cannot keep.
pub(super) fn of_json(text: &str) -> Result<Parsed, String> {
    // The parser's error for another type would contain the value.
    if !text.trim_start().starts_with('{') {
        return Err("the input is not one JSON object: it must start with `{`".to_owned());
    }
    let root: Fields<'_> = serde_json::from_str(text).map_err(|error| in_input(&error, Place::line(1)))?;
    let mut walk = Walk {
        ends: LineEnds::of(text),
        settings: Settings::default(),
    };
    walk.object(text, "", root, 1)?;
    Ok(walk.settings.finish_tree())
}

/// Does the same for the tables of TOML.
pub(super) fn of_toml(text: &str) -> Result<Parsed, String> {
    let ends = LineEnds::of(text);
    let root = DeTable::parse(text).map_err(|error| {
        let line = ends.line(error.span().map_or(0, |span| span.start));
        let hidden = text.lines().nth(line - 1).and_then(hidden_in);
        let hidden = hidden
            .map(|found| format!("; the line has {found}"))
            .unwrap_or_default();
        format!("line {line}: this is not TOML: {}{hidden}", error.message())
    })?;
    let mut walk = Walk {
        ends,
        settings: Settings::default(),
    };
    walk.table("", root.get_ref())?;
    Ok(walk.settings.finish())
}

/// The records of the tables or objects so far.
struct Walk {
    ends: LineEnds,
    settings: Settings,
}

impl Walk {
    /// Adds the fields of an object, whose values are parts of `text`. They keep their text, so no number is rounded.
    fn object(&mut self, text: &str, prefix: &str, fields: Fields<'_>, depth: usize) -> Result<(), String> {
        let mut lines_by_name = BTreeMap::new();
        for (name, value) in fields.0 {
            let value = value.get();
            let line = self.ends.line_of(text, value);
            let key = self.settings.member_key(line, prefix, &name)?;
            // Two objects with one name may have no key in common, but other programs read only one of them.
            if let Some(first) = lines_by_name.insert(name, line) {
                return Err(format!(
                    "line {line}: `{key:.80}` is also set in line {first}: remove one"
                ));
            }
            if value.starts_with('{') {
                check_depth(line, depth + 1)?;
                // The syntax is checked already, except for the escapes in names.
                let inner: Fields<'_> = serde_json::from_str(value).map_err(|_| {
                    format!("line {line}: a name in `{key:.80}` has half of a surrogate pair")
                })?;
                if is_split(inner.0.iter().map(|(name, _)| name.as_str())) {
                    self.object(text, &format!("{key}{SEPARATOR}"), inner, depth + 1)?;
                    continue;
                }
            }
            // The reason is left out, because it can contain the value.
            if packed_from_json(value).is_err() {
                return Err(format!("line {line}: `{key:.80}` {NO_DOCUMENT}"));
            }
            self.settings.add(line, key, value)?;
        }
        Ok(())
    }

    /// The parser limits the depth.
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<(), String> {
        for (name, value) in table {
            let line = self.ends.line(name.span().start);
            let key = self.settings.member_key(line, prefix, name.get_ref())?;
            if let Some(inner) = value.get_ref().as_table()
                && is_split(inner.keys().map(|name| name.get_ref().as_ref()))
            {
                self.table(&format!("{key}{SEPARATOR}"), inner)?;
                continue;
            }
            let value = json_of(value).map_err(|reason| format!("line {line}: `{key:.80}` {reason}"))?;
            self.settings.add(line, key, value)?;
        }
        Ok(())
    }
}

fn json_of(value: &Spanned<DeValue<'_>>) -> Result<Value, &'static str> {
    const NO_NUMBER: &str = "has a number that a document cannot store: put it in quotes";
    Ok(match value.get_ref() {
        DeValue::String(text) => json!(text),
        DeValue::Boolean(flag) => json!(flag),
        DeValue::Datetime(time) => json!(time.to_string()),
        DeValue::Integer(integer) => {
            let number = i128::from_str_radix(integer.as_str(), integer.radix()).ok();
            number.and_then(Number::from_i128).ok_or(NO_NUMBER)?.into()
        }
        DeValue::Float(float) => {
            let number = float.as_str().parse().ok();
            number.and_then(Number::from_f64).ok_or(NO_NUMBER)?.into()
        }
        DeValue::Array(items) => items.iter().map(json_of).collect::<Result<_, _>>()?,
        DeValue::Table(table) => {
            let fields = table
                .iter()
                .map(|(name, value)| Ok((name.get_ref().to_string(), json_of(value)?)));
            Value::Object(fields.collect::<Result<_, &str>>()?)
        }
    })
}
