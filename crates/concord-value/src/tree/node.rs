//! A folder, a value or a part of a value, which is read as the type of its field asks.
//!
//! A type that asks for a string gets text unchanged, and the text of a number or a bool. For a type that asks for
//! anything else, text is read as JSON. A type that accepts any value gets it as it is stored.

use std::collections::BTreeMap;

use concord_core::document::Document;
use concord_core::value::Value;
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};

use super::mismatch::Mismatch;
use crate::json::document_from_json;
use crate::typed::without_mark;

pub(super) enum Node {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    /// A text value, or a string of a document.
    Text(String),
    Binary(Vec<u8>),
    List(Vec<Self>),
    /// A folder, or an object of a document.
    Fields(BTreeMap<String, Self>),
}

impl Node {
    pub(super) fn of_value(value: &Value) -> Self {
        if let Some(text) = value.as_text() {
            return Self::Text(text.to_owned());
        }
        match value.to_document() {
            Some(document) => Self::of_document(document),
            None => Self::Binary(value.bytes().to_vec()),
        }
    }

    fn of_document(document: Document) -> Self {
        match document {
            Document::Null => Self::Null,
            Document::Bool(flag) => Self::Bool(flag),
            Document::Integer(number) => match number.as_u64() {
                Some(number) => Self::Unsigned(number),
                // An integer always fits one of the two types.
                None => number.as_i64().map_or(Self::Null, Self::Signed),
            },
            Document::Float(number) => Self::Float(number.get()),
            Document::String(text) => Self::Text(text),
            Document::Array(items) => Self::List(items.into_iter().map(Self::of_document).collect()),
            Document::Object(fields) => {
                let fields = fields.into_iter();
                Self::Fields(
                    fields
                        .map(|(name, field)| (name, Self::of_document(field)))
                        .collect(),
                )
            }
        }
    }

    /// Reads text as JSON. Other text stays, so that the type says what it has expected.
    fn parsed(self) -> Self {
        if let Self::Text(text) = &self
            && let Ok(document) = document_from_json(without_mark(text))
        {
            return Self::of_document(document);
        }
        self
    }

    /// Turns a number or a bool into its text.
    fn printed(self) -> Self {
        match self {
            Self::Bool(flag) => Self::Text(flag.to_string()),
            Self::Unsigned(number) => Self::Text(number.to_string()),
            Self::Signed(number) => Self::Text(number.to_string()),
            Self::Float(number) => Self::Text(serde_json::Value::from(number).to_string()),
            Self::Null | Self::Text(_) | Self::Binary(_) | Self::List(_) | Self::Fields(_) => self,
        }
    }

    /// Returns the name of a variant as text, and a variant with data as fields.
    fn variant(self) -> Self {
        if matches!(&self, Self::Text(text) if trimmed(text).starts_with('{')) {
            return self.parsed();
        }
        self.printed()
    }
}

/// Removes what an editor puts around a word in a file.
fn trimmed(text: &str) -> &str {
    without_mark(text).trim_ascii()
}

/// Gives each name as text too, so that the keys of a map can be numbers.
fn entries(fields: BTreeMap<String, Node>) -> impl Iterator<Item = (Node, Node)> {
    fields.into_iter().map(|(name, field)| (Node::Text(name), field))
}

impl IntoDeserializer<'_, Mismatch> for Node {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Defines methods that convert the node before they visit it.
macro_rules! converted {
    ($($convert:ident => $($method:ident($($argument:ty),*))+;)+) => {$($(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Mismatch> {
            self.$convert().deserialize_any(visitor)
        }
    )+)+};
}

impl<'de> Deserializer<'de> for Node {
    type Error = Mismatch;

    converted! {
        printed => deserialize_str() deserialize_string() deserialize_char() deserialize_identifier()
            deserialize_bytes() deserialize_byte_buf();
        parsed => deserialize_bool() deserialize_f32() deserialize_f64()
            deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
            deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
            deserialize_unit() deserialize_unit_struct(&'static str)
            deserialize_seq() deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize)
            deserialize_map() deserialize_struct(&'static str, &'static [&'static str]);
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self {
            Self::Null => visitor.visit_unit(),
            Self::Bool(flag) => visitor.visit_bool(flag),
            Self::Unsigned(number) => visitor.visit_u64(number),
            Self::Signed(number) => visitor.visit_i64(number),
            Self::Float(number) => visitor.visit_f64(number),
            Self::Text(text) => visitor.visit_string(text),
            Self::Binary(bytes) => visitor.visit_byte_buf(bytes),
            Self::List(items) => {
                SeqDeserializer::<_, Mismatch>::new(items.into_iter()).deserialize_any(visitor)
            }
            Self::Fields(fields) => {
                MapDeserializer::<_, Mismatch>::new(entries(fields)).deserialize_any(visitor)
            }
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if matches!(self, Self::Null) {
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        let node = self.variant();
        if let Self::Text(name) = &node {
            return visitor.visit_enum(StrDeserializer::<Mismatch>::new(trimmed(name)));
        }
        if let Self::Fields(fields) = node
            && fields.len() == 1
        {
            let entry = MapDeserializer::<_, Mismatch>::new(entries(fields));
            return visitor.visit_enum(MapAccessDeserializer::new(entry));
        }
        Err(Mismatch::Expected(format!("one of {}", variants.join(", "))))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }
}
