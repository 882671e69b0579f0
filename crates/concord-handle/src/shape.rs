//! What serde shows of the type of a row: whether it has a path, and the form of the value there.
//!
//! A probe acts as a row that has only this path. It notes what the type asks for at the end, and then fails the read. So
//! it needs no valid value. Not here: what an index makes of the answer (`concord/ensure_index/typed.rs`).

mod sample;

use std::any::type_name;
use std::cell::RefCell;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use concord_core::document::Document;
use concord_core::index::PathStep;
use serde::Serialize;
use serde::de::value::{Error, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

/// The most options and newtypes on a path. A type can contain itself in them.
const WRAPPERS_MAX: usize = 128;

/// The type of the rows of a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowType {
    pub(crate) name: &'static str,
    read: fn(Probe<'_>),
    /// Returns what the type writes for a made-up value, if it accepts one.
    pub(crate) sample: fn() -> Option<Document>,
}

/// The form of the value at a path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    /// The type takes any value, as a flattened field or an untagged enum does.
    #[default]
    Unknown,
    /// A bool, a number or text, or a list of these.
    Scalar,
    /// A list of bytes.
    Bytes,
    /// A list of a fixed length.
    Tuple,
    /// An object, or a list of objects or lists.
    Object,
    /// An enum with a variant that has data, and is therefore an object.
    Variants,
    /// The type does not have the step at this position.
    Missing(usize),
}

/// The result of a probe.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) form: Form,
    /// The names of the last struct or enum on the path, with their aliases. Empty after any other step.
    pub(crate) names: &'static [&'static str],
    /// The type of the last field.
    pub(crate) type_name: &'static str,
    /// Whether the path enters a variant of an enum.
    pub(crate) is_in_variant: bool,
    /// Whether the last step is a field of a struct, and neither an `Option` nor a list.
    pub(crate) is_required: bool,
    /// Whether the type has asked for text where the probe has ended.
    pub(crate) is_text: bool,
    /// Tells the last field from the others of a derived struct.
    field: Option<u64>,
    /// The number of variants of an enum at the end of the path.
    variants: usize,
    wrappers: usize,
}

impl RowType {
    pub(crate) fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            sample: sample::written::<T>,
            ..Self::read_by::<T>()
        }
    }

    /// Returns a type of which only what it reads is known.
    pub(crate) fn read_by<T: DeserializeOwned>() -> Self {
        Self {
            read: |probe| drop(T::deserialize(probe)),
            ..Self::opaque::<T>()
        }
    }

    /// Returns a type of which only the name is known.
    pub(crate) fn opaque<T>() -> Self {
        Self {
            name: type_name::<T>(),
            read: |_| {},
            sample: || None,
        }
    }

    /// Returns what the type has at a path.
    pub(crate) fn at(&self, path: &[PathStep]) -> Found {
        let first = self.probe(path, 0);
        let mut others = (1..first.variants).map(|variant| self.probe(path, variant));
        others.find(|found| found.form == Form::Variants).unwrap_or(first)
    }

    /// Returns the same path under each other name that one of its fields has.
    pub(crate) fn aliases(&self, path: &[PathStep]) -> Vec<Vec<PathStep>> {
        let mut aliases = Vec::new();
        for end in 1..=path.len() {
            let (upto, rest) = path.split_at(end);
            let (found, Some((PathStep::Field(own), before))) = (self.probe(upto, 0), upto.split_last())
            else {
                continue;
            };
            for name in found
                .names
                .iter()
                .filter(|name| found.field.is_some() && *name != own)
            {
                let other = [before, &[PathStep::Field((*name).to_owned())]].concat();
                if self.probe(&other, 0).field == found.field {
                    aliases.push([&other, rest].concat());
                }
            }
        }
        aliases
    }

    fn probe(&self, path: &[PathStep], variant: usize) -> Found {
        let found = RefCell::default();
        (self.read)(Probe {
            path,
            at: 0,
            list: None,
            variant,
            found: &found,
        });
        found.into_inner()
    }
}

/// A value on the path.
#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [PathStep],
    /// The position of the next step.
    at: usize,
    /// If the value is an item of a list at the end of the path: the form of that list if its items are scalars.
    list: Option<Form>,
    /// The variant that an enum at the end of the path gets.
    variant: usize,
    found: &'a RefCell<Found>,
}

impl<'a> Probe<'a> {
    fn step(self) -> Option<&'a PathStep> {
        self.path.get(self.at)
    }

    fn end<T>(self, form: Form) -> Result<T, Error> {
        let mut found = self.found.borrow_mut();
        (found.form, found.field) = (form, found.field.filter(|_| self.step().is_none()));
        Err(Error::custom("the probe has ended"))
    }

    /// Ends at a value that does not have the next step, if there is one.
    fn leaf<T>(self, form: Form) -> Result<T, Error> {
        if self.step().is_none() {
            return self.end(form);
        }
        self.found.borrow_mut().names = &[];
        self.end(Form::Missing(self.at))
    }

    fn enter(self, name: &'a str, names: &'static [&'static str]) -> Entry<'a> {
        let mut found = self.found.borrow_mut();
        (found.names, found.field) = (names, None);
        found.is_required = !names.is_empty();
        let at = self.at + 1;
        Entry(Some(name), Self { at, ..self })
    }

    fn items<'de, V: Visitor<'de>>(self, form: Form, visitor: V) -> Result<V::Value, Error> {
        let (at, list) = match (self.step(), self.list) {
            // The items of a tuple can differ.
            (Some(PathStep::Each), _) if form == Form::Tuple => return self.end(Form::Unknown),
            (Some(PathStep::Each), _) => (self.at + 1, None),
            (None, None) => (self.at, Some(form)),
            (None, Some(_)) | (Some(PathStep::Field(_)), _) => return self.leaf(Form::Object),
        };
        self.found.borrow_mut().is_required = false;
        visitor.visit_seq(Entry(Some(""), Self { at, list, ..self }))
    }

    fn unwrapped(self) -> Result<Self, Error> {
        self.found.borrow_mut().wrappers += 1;
        let is_endless = self.found.borrow().wrappers > WRAPPERS_MAX;
        if is_endless {
            self.end(Form::Unknown)
        } else {
            Ok(self)
        }
    }
}

macro_rules! scalars {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.leaf(self.list.unwrap_or(Form::Scalar))
        }
    )+};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    scalars! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_u16
        deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64 deserialize_char
        deserialize_unit
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.found.borrow_mut().is_text = true;
        self.deserialize_char(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    serde::forward_to_deserialize_any!(identifier ignored_any unit_struct);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.end(Form::Unknown)
    }

    fn deserialize_u8<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.leaf(self.list.map_or(Form::Scalar, |_| Form::Bytes))
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        match self.step() {
            Some(PathStep::Each) => self.end(Form::Scalar),
            Some(PathStep::Field(_)) | None => self.leaf(Form::Bytes),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.found.borrow_mut().is_required = false;
        visitor.visit_some(self.unwrapped()?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self.unwrapped()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.items(Form::Scalar, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.items(Form::Tuple, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.items(Form::Tuple, visitor)
    }

    /// A struct with a flattened field is a map too, and still reads its own fields by their types.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.step() {
            Some(PathStep::Field(name)) => visitor.visit_map(self.enter(name, &[])),
            Some(PathStep::Each) | None => self.leaf(Form::Object),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Some(PathStep::Field(name)) = self.step() else {
            return self.leaf(Form::Object);
        };
        let entry = self.enter(name, fields);
        match fields.contains(&name.as_str()) {
            true => visitor.visit_map(entry),
            false => self.end(Form::Missing(self.at)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.step() {
            Some(PathStep::Field(name)) => {
                let entry = self.enter(name, variants);
                self.found.borrow_mut().is_in_variant = true;
                self.found.borrow_mut().is_required = false;
                match variants.contains(&name.as_str()) {
                    true => visitor.visit_enum(Variant(name, Some(entry.1), self)),
                    false => self.end(Form::Missing(self.at)),
                }
            }
            Some(PathStep::Each) => self.leaf(Form::Scalar),
            None => {
                self.found.borrow_mut().variants = variants.len();
                let name = variants.get(self.variant).copied().unwrap_or_default();
                visitor.visit_enum(Variant(name, None, self))
            }
        }
    }
}

/// The only entry of a map or a list: its name until it is read, and its value.
struct Entry<'a>(Option<&'a str>, Probe<'a>);

impl<'de> MapAccess<'de> for Entry<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(name) = self.0.take() else {
            return Ok(None);
        };
        let key = seed.deserialize(StrDeserializer::<Error>::new(name))?;
        // A derived struct reads a name as a variant of this enum, and an alias as the same variant.
        if type_name::<K::Value>().ends_with("__Field") {
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            self.1.found.borrow_mut().field = Some(hasher.hash_one(std::mem::discriminant(&key)));
        }
        // With `flatten`, a struct reads like a map, and only this enum tells them apart.
        self.1.found.borrow_mut().is_required |= type_name::<K::Value>().contains("::__Field");
        Ok(Some(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        self.1.found.borrow_mut().type_name = type_name::<V::Value>();
        seed.deserialize(self.1)
    }
}

impl<'de> SeqAccess<'de> for Entry<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.0.take().map(|_| seed.deserialize(self.1)).transpose()
    }
}

/// A variant by its name, its data if the path enters it, and the enum.
struct Variant<'a>(&'a str, Option<Probe<'a>>, Probe<'a>);

impl<'a> Variant<'a> {
    fn data(self) -> Result<Probe<'a>, Error> {
        self.1.map_or_else(|| self.2.end(Form::Variants), Ok)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(StrDeserializer::<Error>::new(self.0))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.2.leaf(Form::Scalar)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.data()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.data()?.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.data()?.deserialize_struct("", fields, visitor)
    }
}

/// Returns the values of a document at a path.
pub(crate) fn values_at<'a>(document: &'a Document, path: &[PathStep]) -> Vec<&'a Document> {
    match (path.split_first(), document) {
        (None, _) => vec![document],
        (Some((PathStep::Field(name), rest)), Document::Object(fields)) => fields
            .get(name)
            .map_or_else(Vec::new, |field| values_at(field, rest)),
        (Some((PathStep::Each, rest)), Document::Array(items)) => {
            items.iter().flat_map(|item| values_at(item, rest)).collect()
        }
        (Some(_), _) => Vec::new(),
    }
}

/// Returns whether a document has a value at a path that an index ignores: an object, or a list in a list.
pub(crate) fn has_ignored_value(document: &Document, path: &[PathStep]) -> bool {
    let is_nested = |item: &Document| matches!(item, Document::Object(_) | Document::Array(_));
    values_at(document, path).into_iter().any(|value| {
        let Document::Array(items) = value else {
            return is_nested(value);
        };
        items.iter().any(is_nested)
    })
}
