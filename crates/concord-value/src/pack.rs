//! Writes a Rust value directly as the canonical bytes of a document, without a tree.
//!
//! The result is the document of `serde_json::to_value`: the same forms of enums and keys, and of two fields with one
//! name the later one. An error names its field.

mod containers;
mod error;
#[cfg(test)]
mod tests;

use std::any::type_name;

use concord_core::document::Finite;
use concord_core::document::packed::{Head, head};
use concord_core::limits::DOCUMENT_DEPTH_MAX;
use serde::ser::{Error as _, Serialize, Serializer};

use self::containers::{Field, List, Object};
use self::error::Misfit;
use crate::UnfitValue;

/// In an [`Outline`], this byte and a `u32` stand before each map. No document has this marker.
pub(crate) const SHAPE_MARKER: u8 = 0xc1;

/// Room for a small row, which then needs one allocation.
const INITIAL_BYTES: usize = 192;

/// What happens to a value that could not be read back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rules {
    /// A float that is not finite becomes null.
    Json,
    /// Such a float is rejected. So is the deepest level of a document, which typed reads do not take.
    Row,
}

/// The bytes of a document, in which each map has the position of its shape.
pub(crate) struct Outline {
    pub(crate) bytes: Vec<u8>,
    pub(crate) shapes: Vec<Shape>,
}

/// What serde tells about the type that has written a map.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shape {
    type_name: &'static str,
    /// The name of a struct or a variant. A struct with a flattened field has none, because serde writes it as a map.
    pub(crate) name: Option<&'static str>,
    /// The fields of a struct, with those that `skip_serializing_if` has left out.
    pub(crate) fields: Vec<&'static str>,
    pub(crate) tags: Vec<Tag>,
}

/// A field that was written in the way in which serde writes the tag of an enum.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag {
    pub(crate) name: Vec<u8>,
    pub(crate) variant: Vec<u8>,
    /// Only an adjacent tag is certain. An internal one is a `str`, which a hand-written `Serialize` can pass too.
    pub(crate) is_adjacent: bool,
    /// The fields before the tag. They belong to a struct into which the enum is flattened.
    pub(crate) outer: Vec<Vec<u8>>,
}

impl Shape {
    pub(crate) const fn new(type_name: &'static str, name: Option<&'static str>) -> Self {
        Self {
            type_name,
            name,
            fields: Vec::new(),
            tags: Vec::new(),
        }
    }
}

pub(crate) fn pack<T: Serialize + ?Sized>(value: &T, rules: Rules) -> Result<Vec<u8>, UnfitValue> {
    let mut writer = Writer::new(rules, None);
    writer.item(value)?;
    Ok(writer.out)
}

pub(crate) fn outline<T: Serialize + ?Sized>(value: &T) -> Result<Outline, UnfitValue> {
    let mut writer = Writer::new(Rules::Json, Some(Vec::new()));
    writer.item(value)?;
    Ok(Outline {
        bytes: writer.out,
        shapes: writer.shapes.unwrap_or_default(),
    })
}

struct Writer {
    out: Vec<u8>,
    rules: Rules,
    /// The number of open lists and maps.
    levels: usize,
    /// The fields of all open maps.
    fields: Vec<Field>,
    /// Whether an `Option` or raw JSON was written. Neither is a key of a map, even if it gives a string.
    is_wrapped: bool,
    /// Present for an outline.
    shapes: Option<Vec<Shape>>,
    /// The type of the item that is being written.
    type_name: &'static str,
}

impl Writer {
    fn new(rules: Rules, shapes: Option<Vec<Shape>>) -> Self {
        Self {
            out: Vec::with_capacity(INITIAL_BYTES),
            rules,
            levels: 0,
            fields: Vec::new(),
            is_wrapped: false,
            shapes,
            type_name: "",
        }
    }

    #[inline]
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Misfit> {
        self.type_name = type_name::<T>();
        value.serialize(self)
    }

    #[inline]
    fn append(&mut self, head: Head<'_>) -> Result<(), Misfit> {
        head.append(&mut self.out).map_err(Misfit::custom)
    }

    #[inline]
    fn text(&mut self, text: &str) -> Result<(), Misfit> {
        let Ok(length @ 0..32) = u8::try_from(text.len()) else {
            return self.append(Head::String(text.as_bytes()));
        };
        self.out.push(0xa0 | length);
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// Writes the key of a map as a string, and returns its length.
    fn key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<usize, Misfit> {
        let start = self.out.len();
        self.is_wrapped = false;
        let is_plain = key.serialize(&mut *self).is_ok() && !self.is_wrapped;
        let name = match self.out.get(start..).and_then(head).filter(|_| is_plain) {
            Some((Head::String(name), _)) => return Ok(name.len()),
            Some((Head::Integer(number), _)) => number.to_string(),
            _ => {
                let map = serde_json::value::Serializer.collect_map([(key, ())]);
                let map = map.map_err(Misfit::custom)?;
                let name = map.as_object().and_then(|map| map.keys().next());
                name.cloned().unwrap_or_default()
            }
        };
        self.out.truncate(start);
        self.text(&name).map(|()| name.len())
    }

    /// Opens a level.
    fn enter(&mut self) -> Result<(), Misfit> {
        self.levels += 1;
        let levels_max = DOCUMENT_DEPTH_MAX - usize::from(self.rules == Rules::Row);
        if self.levels > levels_max {
            return Err(Misfit::too_deep(self.rules));
        }
        Ok(())
    }

    /// Opens the level of a map. In an outline, it also adds a shape, and returns its position.
    fn enter_map(&mut self, name: Option<&'static str>) -> Result<Option<usize>, Misfit> {
        self.enter()?;
        let Some(shapes) = &mut self.shapes else {
            return Ok(None);
        };
        let place = u32::try_from(shapes.len()).map_err(Misfit::custom)?;
        shapes.push(Shape::new(self.type_name, name));
        self.out.push(SHAPE_MARKER);
        self.out.extend_from_slice(&place.to_be_bytes());
        Ok(Some(shapes.len() - 1))
    }

    /// Opens the map of one field that holds the data of a variant.
    fn enter_variant(&mut self, variant: &str) -> Result<(), Misfit> {
        self.enter_map(None)?;
        self.append(Head::Map(1))?;
        self.text(variant)
    }
}

/// Defines methods that pass their number on in a wider type.
macro_rules! widen {
    ($($method:ident($narrow:ty) => $wide:ident,)+) => {$(
        #[inline]
        fn $method(self, number: $narrow) -> Result<(), Misfit> {
            self.$wide(number.into())
        }
    )+};
}

impl<'a> Serializer for &'a mut Writer {
    type Ok = ();
    type Error = Misfit;
    type SerializeSeq = List<'a>;
    type SerializeTuple = List<'a>;
    type SerializeTupleStruct = List<'a>;
    type SerializeTupleVariant = List<'a>;
    type SerializeMap = Object<'a>;
    type SerializeStruct = Object<'a>;
    type SerializeStructVariant = Object<'a>;

    widen! {
        serialize_i8(i8) => serialize_i64,
        serialize_i16(i16) => serialize_i64,
        serialize_i32(i32) => serialize_i64,
        serialize_u16(u16) => serialize_u64,
        serialize_u32(u32) => serialize_u64,
        serialize_f32(f32) => serialize_f64,
    }

    fn serialize_bool(self, flag: bool) -> Result<(), Misfit> {
        self.append(Head::Bool(flag))
    }

    /// Bytes come by the million, so they do not take the general way.
    #[inline]
    fn serialize_u8(self, byte: u8) -> Result<(), Misfit> {
        if byte >= 0x80 {
            self.out.push(0xcc);
        }
        self.out.push(byte);
        Ok(())
    }

    fn serialize_i64(self, number: i64) -> Result<(), Misfit> {
        self.append(Head::Integer(number.into()))
    }

    fn serialize_u64(self, number: u64) -> Result<(), Misfit> {
        self.append(Head::Integer(number.into()))
    }

    fn serialize_i128(self, number: i128) -> Result<(), Misfit> {
        match u128::try_from(number) {
            Ok(number) => self.serialize_u128(number),
            Err(_) => self.serialize_i64(number.try_into().map_err(|_| Misfit::too_large())?),
        }
    }

    fn serialize_u128(self, number: u128) -> Result<(), Misfit> {
        self.serialize_u64(number.try_into().map_err(|_| Misfit::too_large())?)
    }

    fn serialize_f64(self, number: f64) -> Result<(), Misfit> {
        match (Finite::new(number), self.rules) {
            (Some(number), _) => self.append(Head::Float(number)),
            (None, Rules::Json) => self.append(Head::Null),
            (None, Rules::Row) => Err(Misfit::custom("a float must be finite")),
        }
    }

    fn serialize_char(self, character: char) -> Result<(), Misfit> {
        self.text(character.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Result<(), Misfit> {
        self.text(text)
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Misfit> {
        self.enter()?;
        self.levels -= 1;
        self.append(Head::List(bytes.len()))?;
        bytes.iter().try_for_each(|byte| self.serialize_u8(*byte))
    }

    fn serialize_none(self) -> Result<(), Misfit> {
        self.append(Head::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Misfit> {
        self.is_wrapped = true;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Misfit> {
        self.append(Head::Null)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Misfit> {
        self.append(Head::Null)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Misfit> {
        self.text(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Misfit> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Misfit> {
        self.enter_variant(variant)?;
        self.item(value)
            .map_err(|error| error.in_field(variant.as_bytes()))?;
        self.levels -= 1;
        Ok(())
    }

    fn serialize_seq(self, count: Option<usize>) -> Result<List<'a>, Misfit> {
        List::open(self, count.unwrap_or(0), None)
    }

    fn serialize_tuple(self, count: usize) -> Result<List<'a>, Misfit> {
        List::open(self, count, None)
    }

    fn serialize_tuple_struct(self, _: &'static str, count: usize) -> Result<List<'a>, Misfit> {
        List::open(self, count, None)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<List<'a>, Misfit> {
        self.enter_variant(variant)?;
        List::open(self, count, Some(variant))
    }

    fn serialize_map(self, count: Option<usize>) -> Result<Object<'a>, Misfit> {
        Object::open(self, None, count.unwrap_or(0), None)
    }

    fn serialize_struct(self, name: &'static str, count: usize) -> Result<Object<'a>, Misfit> {
        Object::open(self, Some(name), count, None)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Object<'a>, Misfit> {
        self.enter_variant(variant)?;
        Object::open(self, Some(variant), count, Some(variant))
    }
}
