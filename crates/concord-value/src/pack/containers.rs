//! Writes lists and maps. At their end, it corrects the announced count, and sorts the fields by name.

use std::any::type_name;
use std::ops::Range;

use concord_core::document::packed::{Head, head};
use serde::ser::{self, Error as _, Serialize, Serializer as _};

use super::{Misfit, Shape, Tag, Writer};

/// `serde_json` writes a `RawValue` as a struct with one field of this name, which holds JSON text.
const RAW_JSON: &str = "$serde_json::private::RawValue";
/// With its feature `arbitrary_precision`, it writes a `Number` in the same way.
const RAW_NUMBER: &str = "$serde_json::private::Number";

/// An open list or map.
struct Level {
    head: Range<usize>,
    announced: usize,
    /// The variant whose map is around this level.
    variant: Option<&'static str>,
}

impl Level {
    fn open(
        writer: &mut Writer,
        kind: fn(usize) -> Head<'static>,
        announced: usize,
        variant: Option<&'static str>,
    ) -> Result<Self, Misfit> {
        let start = writer.out.len();
        writer.append(kind(announced))?;
        Ok(Self {
            head: start..writer.out.len(),
            announced,
            variant,
        })
    }

    fn close(
        self,
        writer: &mut Writer,
        kind: fn(usize) -> Head<'static>,
        count: usize,
    ) -> Result<(), Misfit> {
        writer.levels -= 1 + usize::from(self.variant.is_some());
        if count != self.announced {
            let mut head = Vec::new();
            kind(count).append(&mut head).map_err(Misfit::custom)?;
            writer.out.splice(self.head, head);
        }
        Ok(())
    }
}

pub(super) struct List<'a> {
    writer: &'a mut Writer,
    level: Level,
    count: usize,
}

impl<'a> List<'a> {
    pub(super) fn open(
        writer: &'a mut Writer,
        count: usize,
        variant: Option<&'static str>,
    ) -> Result<Self, Misfit> {
        writer.enter()?;
        Ok(Self {
            level: Level::open(writer, Head::List, count, variant)?,
            writer,
            count: 0,
        })
    }
}

macro_rules! lists {
    ($($container:ident::$method:ident),+) => {$(
        impl ser::$container for List<'_> {
            type Ok = ();
            type Error = Misfit;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Misfit> {
                if let Err(error) = self.writer.item(value) {
                    return Err(error.in_item(self.count).in_variant(self.level.variant));
                }
                self.count += 1;
                Ok(())
            }

            fn end(self) -> Result<(), Misfit> {
                self.level.close(self.writer, Head::List, self.count)
            }
        }
    )+};
}
lists!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

/// The positions of a field in the output.
#[derive(Clone, Copy, Default)]
pub(super) struct Field {
    start: usize,
    name_start: usize,
    value_start: usize,
    end: usize,
}

impl Field {
    #[inline]
    fn name<'a>(&self, out: &'a [u8]) -> &'a [u8] {
        out.get(self.name_start..self.value_start).unwrap_or_default()
    }

    /// Returns the value if it is a string.
    fn text<'a>(&self, out: &'a [u8]) -> Option<&'a [u8]> {
        let (Head::String(text), _) = head(out.get(self.value_start..)?)? else {
            return None;
        };
        Some(text)
    }
}

pub(super) struct Object<'a> {
    writer: &'a mut Writer,
    /// `None` for raw JSON, which is no map.
    level: Option<Level>,
    /// The position of the first field of this map among those of the writer.
    first: usize,
    /// The field whose name was written last.
    field: Field,
    shape: Option<usize>,
}

impl<'a> Object<'a> {
    pub(super) fn open(
        writer: &'a mut Writer,
        name: Option<&'static str>,
        count: usize,
        variant: Option<&'static str>,
    ) -> Result<Self, Misfit> {
        let (mut level, mut shape) = (None, None);
        if !matches!(name, Some(RAW_JSON | RAW_NUMBER)) {
            shape = writer.enter_map(name)?;
            level = Some(Level::open(writer, Head::Map, count, variant)?);
        }
        Ok(Self {
            first: writer.fields.len(),
            writer,
            level,
            field: Field::default(),
            shape,
        })
    }

    fn shape(&mut self) -> Option<&mut Shape> {
        self.writer.shapes.as_mut()?.get_mut(self.shape?)
    }

    /// Notes that a name of this length has been written from `start` on.
    #[inline]
    fn begin_field(&mut self, start: usize, length: usize) {
        let end = self.writer.out.len();
        self.field = Field {
            start,
            name_start: end - length,
            value_start: end,
            end,
        };
    }

    fn struct_name(&mut self, name: &'static str) -> Result<(), Misfit> {
        let start = self.writer.out.len();
        self.writer.text(name)?;
        self.begin_field(start, name.len());
        self.declare(name);
        Ok(())
    }

    fn declare(&mut self, name: &'static str) {
        if let Some(shape) = self.shape() {
            shape.fields.push(name);
        }
    }

    /// Takes the result of writing a value of the named type.
    fn end_field(&mut self, written: Result<(), Misfit>, value_type: &str) -> Result<(), Misfit> {
        let Some(level) = &self.level else {
            return written.and_then(|()| self.unwrap_json());
        };
        written.map_err(|error| {
            let name = self.field.name(&self.writer.out);
            error.in_field(name).in_variant(level.variant)
        })?;
        if self.shape.is_some() {
            self.note_tag(value_type);
        }
        self.field.end = self.writer.out.len();
        self.writer.fields.push(self.field);
        Ok(())
    }

    /// The fields of a struct are sized, so a derived `Serialize` passes a `str` only as a tag.
    fn note_tag(&mut self, value_type: &str) {
        let is_adjacent = value_type.ends_with("::AdjacentlyTaggedEnumVariant");
        if !is_adjacent && value_type != type_name::<str>() {
            return;
        }
        let (out, earlier) = (&self.writer.out, self.writer.fields.iter().skip(self.first));
        let tag = Tag {
            name: self.field.name(out).to_vec(),
            variant: self.field.text(out).unwrap_or_default().to_vec(),
            is_adjacent,
            outer: earlier.map(|field| field.name(out).to_vec()).collect(),
        };
        if let Some(shape) = self.shape() {
            shape.tags.push(tag);
        }
    }

    /// Replaces the field that holds JSON text by the value in that text.
    fn unwrap_json(&mut self) -> Result<(), Misfit> {
        let writer = &mut *self.writer;
        let is_number = self.field.name(&writer.out) == RAW_NUMBER.as_bytes();
        let text = self.field.text(&writer.out).unwrap_or_default();
        let json: serde_json::Value = serde_json::from_slice(text).map_err(Misfit::custom)?;
        writer.out.truncate(self.field.start);
        writer.is_wrapped = true;
        match (json.as_u64(), json.as_i64()) {
            (Some(number), _) => writer.serialize_u64(number),
            // `-0` is a fraction.
            (_, Some(number @ ..0)) => writer.serialize_i64(number),
            _ if is_number => writer.serialize_f64(json.as_f64().ok_or_else(Misfit::too_large)?),
            _ => json.serialize(writer),
        }
    }

    fn close(self) -> Result<(), Misfit> {
        let Some(level) = self.level else { return Ok(()) };
        let Writer { out, fields, .. } = self.writer;
        let count = sort(
            out,
            level.head.end,
            fields.get_mut(self.first..).unwrap_or_default(),
        );
        fields.truncate(self.first);
        level.close(self.writer, Head::Map, count)
    }
}

/// Sorts the fields, which fill `out` from `start` on. Keeps the last of each name, and returns how many remain.
fn sort(out: &mut Vec<u8>, start: usize, fields: &mut [Field]) -> usize {
    if fields.is_sorted_by(|left, right| left.name(out) < right.name(out)) {
        return fields.len();
    }
    fields.sort_by(|left, right| left.name(out).cmp(right.name(out)));
    let (end, mut count) = (out.len(), 0);
    for (place, field) in fields.iter().enumerate() {
        let next = fields.get(place + 1);
        if next.is_none_or(|next| next.name(out) != field.name(out)) {
            out.extend_from_within(field.start..field.end);
            count += 1;
        }
    }
    out.drain(start..end);
    count
}

impl ser::SerializeMap for Object<'_> {
    type Ok = ();
    type Error = Misfit;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Misfit> {
        let start = self.writer.out.len();
        let length = self.writer.key(key)?;
        self.begin_field(start, length);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Misfit> {
        let written = self.writer.item(value);
        self.end_field(written, type_name::<T>())
    }

    fn end(self) -> Result<(), Misfit> {
        self.close()
    }
}

macro_rules! structs {
    ($($container:ident),+) => {$(
        impl ser::$container for Object<'_> {
            type Ok = ();
            type Error = Misfit;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Misfit> {
                self.struct_name(name)?;
                ser::SerializeMap::serialize_value(self, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Misfit> {
                self.declare(name);
                Ok(())
            }

            fn end(self) -> Result<(), Misfit> {
                self.close()
            }
        }
    )+};
}
structs!(SerializeStruct, SerializeStructVariant);
