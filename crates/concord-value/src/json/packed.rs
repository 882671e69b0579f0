//! Converts between JSON and the canonical bytes of a document without a tree, which can take a hundred times their
//! memory. A node converts values this way.

use std::cell::Cell;
use std::fmt;

use concord_core::document::packed::{Head, head, skip};
use concord_core::document::{Finite, validate};
use concord_core::limits::{DOCUMENT_DEPTH_MAX, VALUE_BYTES_MAX};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{self, Error as _, SerializeMap as _};
use serde::{Serialize, Serializer};

use super::InvalidJson;
use super::number::{self, FieldName};

/// Serializes the canonical bytes of a document as a JSON value.
#[derive(Clone, Copy, Debug)]
pub struct PackedJson<'a>(&'a [u8]);

impl<'a> PackedJson<'a> {
    /// The bytes are checked when they are serialized.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl Serialize for PackedJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let items = Items::new(self.0, true);
        let written = items.serialize(serializer);
        if written.is_err() || !items.rest.get().is_empty() {
            // Only damage is worth a second walk, which names its cause and position.
            validate(self.0).map_err(S::Error::custom)?;
        }
        written
    }
}

/// Returns the JSON text of bytes that this crate has put together. Their maps may be unsorted, or repeat a name.
pub(crate) fn unchecked_json(bytes: &[u8]) -> serde_json::Result<String> {
    serde_json::to_string(&Items::new(bytes, false))
}

/// Serializes the next item, and moves behind it.
struct Items<'a> {
    rest: Cell<&'a [u8]>,
    /// The lists and maps around the next item.
    depth: Cell<usize>,
    /// Whether the order of names and the depth must be those of a stored document.
    is_canonical: bool,
}

impl<'a> Items<'a> {
    const fn new(bytes: &'a [u8], is_canonical: bool) -> Self {
        Self {
            rest: Cell::new(bytes),
            depth: Cell::new(0),
            is_canonical,
        }
    }

    #[inline(always)]
    fn take<E: ser::Error>(&self) -> Result<Head<'a>, E> {
        let (item, rest) = head(self.rest.get()).ok_or_else(|| E::custom("document cut short"))?;
        self.rest.set(rest);
        Ok(item)
    }

    /// Writes the content of a list or a map. This bounds the depth of the recursion.
    fn nested<T, E: ser::Error>(&self, count: usize, write: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        // A serializer may reserve memory for the count, which is false in a damaged value.
        if count > self.rest.get().len() {
            return Err(E::custom("document cut short"));
        }
        let depth = self.depth.get();
        if self.is_canonical && depth >= DOCUMENT_DEPTH_MAX {
            return Err(E::custom("document is too deep"));
        }
        self.depth.set(depth + 1);
        let written = write();
        self.depth.set(depth);
        written
    }

    fn fields<S: Serializer>(&self, count: usize, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(count))?;
        let mut last = None;
        for _ in 0..count {
            let Head::String(name) = self.take()? else {
                return Err(S::Error::custom("field name is not a string"));
            };
            if self.is_canonical && last.replace(name) >= Some(name) {
                return Err(S::Error::custom("field names not in order"));
            }
            map.serialize_entry(str::from_utf8(name).map_err(S::Error::custom)?, self)?;
        }
        map.end()
    }
}

impl Serialize for Items<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.take()? {
            Head::Null => serializer.serialize_unit(),
            Head::Bool(flag) => serializer.serialize_bool(flag),
            Head::Integer(number) => match number.as_i64() {
                Some(number) => serializer.serialize_i64(number),
                None => serializer.serialize_u64(number.as_u64().unwrap_or_default()),
            },
            Head::Float(number) => serializer.serialize_f64(number.get()),
            Head::String(text) => serializer.serialize_str(str::from_utf8(text).map_err(S::Error::custom)?),
            Head::List(count) => self.nested(count, || serializer.collect_seq((0..count).map(|_| self))),
            Head::Map(count) => self.nested(count, || self.fields(count, serializer)),
            _ => Err(S::Error::custom("the document has an item that JSON cannot show")),
        }
    }
}

/// Returns the canonical bytes of the document in a JSON text.
///
/// # Errors
///
/// Those of [`super::document_from_json`], and if no value may be that large.
pub fn packed_from_json(text: &str) -> Result<Vec<u8>, InvalidJson> {
    let mut out = Vec::with_capacity(text.len());
    super::read::parse(text, Append(&mut out))?;
    Ok(out)
}

/// Appends one item.
struct Append<'a>(&'a mut Vec<u8>);

impl Append<'_> {
    fn scalar<E: de::Error>(self, item: Head<'_>) -> Result<(), E> {
        item.append(self.0).map_err(E::custom)?;
        if self.0.len() as u64 > VALUE_BYTES_MAX {
            return Err(E::custom(format_args!(
                "document is over {VALUE_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Append<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Append<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.scalar(Head::Null)
    }

    fn visit_bool<E: de::Error>(self, flag: bool) -> Result<(), E> {
        self.scalar(Head::Bool(flag))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.scalar(Head::Integer(number.into()))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        self.scalar(Head::Integer(number.into()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<(), E> {
        let number = Finite::new(number).ok_or_else(|| E::custom("number is not finite"))?;
        self.scalar(Head::Float(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.scalar(Head::String(text.as_bytes()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let (out, mut count) = (self.0, 0);
        let start = out.len();
        while items.next_element_seed(Append(&mut *out))?.is_some() {
            count += 1;
        }
        Head::List(count).insert(start, out).map_err(de::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let (out, mut offsets) = (self.0, Vec::new());
        let (start, mut offset) = (out.len(), 0_u32);
        while let Some(name) = fields.next_key_seed(FieldName(Append(&mut *out)))? {
            if name.is_none() {
                return Append(out).visit_f64(number::fraction(fields)?);
            }
            fields.next_value_seed(Append(&mut *out))?;
            offsets.push(offset);
            offset = u32::try_from(out.len() - start).map_err(<A::Error as de::Error>::custom)?;
        }
        sort(out.get_mut(start..).unwrap_or_default(), &mut offsets)
            .map_err(<A::Error as de::Error>::custom)?;
        Head::Map(offsets.len())
            .insert(start, out)
            .map_err(de::Error::custom)
    }
}

/// Puts the fields that begin at `offsets` into the order of their names.
fn sort(fields: &mut [u8], offsets: &mut [u32]) -> Result<(), String> {
    if offsets.is_sorted_by(|left, right| name_at(fields, *left) < name_at(fields, *right)) {
        return Ok(());
    }
    offsets.sort_unstable_by(|left, right| name_at(fields, *left).cmp(name_at(fields, *right)));
    let (mut sorted, mut last) = (Vec::with_capacity(fields.len()), None);
    for offset in offsets.iter().copied() {
        let name = name_at(fields, offset);
        if last.replace(name) == Some(name) {
            return Err(format!("field `{}` appears twice", String::from_utf8_lossy(name)));
        }
        let rest = fields.get(offset as usize..).unwrap_or_default();
        let (behind, _) = skip(rest, 2).expect("a name and an item were appended here");
        sorted.extend_from_slice(rest.split_at(rest.len() - behind.len()).0);
    }
    fields.copy_from_slice(&sorted);
    Ok(())
}

fn name_at(fields: &[u8], offset: u32) -> &[u8] {
    let Some((Head::String(name), _)) = fields.get(offset as usize..).and_then(head) else {
        return &[];
    };
    name
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{document_from_json, document_to_json};

    #[test]
    fn both_directions_agree_with_the_tree() {
        let fields: Vec<_> = (0..300)
            .map(|n| format!(r#""{}":[{n},{{}}]"#, n * 7 % 300))
            .collect();
        let nested = |levels| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        for text in [
            r#"{"z":[null,true,"\u00e9\n"],"\u0061":{"b":-0,"":-1.5},"aa":[]}"#,
            "[18446744073709551615,-9223372036854775808,1e300]",
            "18446744073709551616",
            r#"{"a":1,"b":1,"\u0061":2}"#,
            r#"{"a":1,"a":1}"#,
            "[1,]",
            "1 2",
            &format!("{{{}}}", fields.join(",")),
            &format!("[{}0]", "0,".repeat(70_000)),
            &nested(127),
            &nested(129),
        ] {
            let (tree, packed) = (document_from_json(text).ok(), packed_from_json(text).ok());
            assert_eq!(
                packed,
                tree.as_ref().map(|tree| tree.encode().unwrap()),
                "{text:.80}"
            );
            let json = packed.map(|bytes| serde_json::to_string(&PackedJson(&bytes)).unwrap());
            assert_eq!(json, tree.as_ref().map(document_to_json), "{text:.80}");
        }
        assert!(serde_json::to_string(&PackedJson(&[0x91; 1_000])).is_err());
    }

    #[test]
    fn exactly_the_bytes_of_a_valid_document_are_written() {
        let check = |bytes: &[u8]| {
            let written = serde_json::to_value(PackedJson(bytes)).map(drop);
            let expected = validate(bytes).map_err(|error| error.to_string());
            assert_eq!(written.map_err(|error| error.to_string()), expected, "{bytes:x?}");
        };
        let bytes = packed_from_json(r#"{"":0.0,"a":[200,-200,"é"],"b":{"c":null,"d":true}}"#).unwrap();
        for position in 0..bytes.len() {
            check(&bytes[..position]);
            for byte in 0..=u8::MAX {
                let mut damaged = bytes.clone();
                damaged[position] = byte;
                check(&damaged);
            }
        }
        for depth in [DOCUMENT_DEPTH_MAX - 1, DOCUMENT_DEPTH_MAX] {
            for innermost in [0x90, 0x80] {
                check(&[vec![0x91; depth], vec![innermost]].concat());
            }
        }
    }
}
