//! Writes JSON with the same bytes as `serde_json`, in less time.
//!
//! `serde_json` looks up each byte of a string in a table, also in the names of fields. This serializer tests 16 bytes
//! at once, and the compiler does so for constant names. Floats, and strings that need escapes, are left to
//! `serde_json`. The faster libraries would write a `RawValue` as an object.

#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::{fmt, mem};

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

/// How `serde_json` begins the names of structs that stand for JSON text, such as `RawValue`.
const VERBATIM: &str = "$serde_json::private::";
/// The longest key, with its quotes and its colon, that is written without an allocation.
const SHORT_KEY_BYTES: usize = 64;

/// Writes a value as JSON without spaces.
///
/// # Errors
///
/// Those of the value and of `out`, and if the key of a map is not a string, an integer or a bool.
pub fn write_json(out: &mut impl Write, value: &(impl Serialize + ?Sized)) -> Result<()> {
    value.serialize(Writer::<_, false>(out))
}

#[inline(always)]
fn put(out: &mut impl Write, bytes: &[u8]) -> Result<()> {
    out.write_all(bytes).map_err(Error::custom)
}

/// Returns whether JSON shows these bytes as they are.
#[inline(always)]
fn is_plain(text: &[u8]) -> bool {
    if let Some(last) = text.last_chunk::<16>() {
        for block in text.as_chunks::<16>().0 {
            if !is_plain_block(block) {
                return false;
            }
        }
        return is_plain_block(last);
    }
    if let (Some(first), Some(last)) = (text.first_chunk::<8>(), text.last_chunk::<8>()) {
        return is_plain_block(first) & is_plain_block(last);
    }
    if let (Some(first), Some(last)) = (text.first_chunk::<4>(), text.last_chunk::<4>()) {
        return is_plain_block(first) & is_plain_block(last);
    }
    match *text {
        [first, .., before_last, last] => is_plain_block(&[first, before_last, last]),
        [first, last] => is_plain_block(&[first, last]),
        [only] => is_plain_block(&[only]),
        [] => true,
    }
}

/// Has no early return, so that the compiler tests all bytes together.
#[inline(always)]
fn is_plain_block<const N: usize>(block: &[u8; N]) -> bool {
    let mut has_special = false;
    for &byte in block {
        // Flipping this bit swaps the quote with the space, which follows the control characters.
        has_special |= ((byte ^ 2) <= b' ') | (byte == b'\\');
    }
    !has_special
}

#[inline(never)]
fn string(out: &mut impl Write, text: &str) -> Result<()> {
    if !is_plain(text.as_bytes()) {
        return serde_json::to_writer(out, text);
    }
    put(out, b"\"")?;
    put(out, text.as_bytes())?;
    put(out, b"\"")
}

#[inline(never)]
fn integer(out: &mut impl Write, number: impl itoa::Integer) -> Result<()> {
    put(out, itoa::Buffer::new().format(number).as_bytes())
}

/// Writes one value. With `IS_BARE`, it writes only the text of a key or a raw value, without quotes and escapes.
struct Writer<'a, W, const IS_BARE: bool>(&'a mut W);

impl<'a, W: Write, const IS_BARE: bool> Writer<'a, W, IS_BARE> {
    /// Returns the output for something that cannot be a key.
    #[inline]
    fn for_value(self) -> Result<&'a mut W> {
        if IS_BARE {
            return Err(Error::custom("key must be a string"));
        }
        Ok(self.0)
    }

    #[inline]
    fn begin(self, bracket: u8) -> Result<Items<'a, W>> {
        let out = self.for_value()?;
        put(out, &[bracket])?;
        Ok(Items { out, is_first: true })
    }

    /// Begins the object around the content of a variant.
    fn variant(self, name: &str) -> Result<Writer<'a, W, false>> {
        let Items { out, .. } = self.begin(b'{')?;
        string(out, name)?;
        put(out, b":")?;
        Ok(Writer(out))
    }
}

macro_rules! integers {
    ($($method:ident $type:ty,)*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<()> {
            integer(self.0, number)
        }
    )*};
}

impl<'a, W: Write, const IS_BARE: bool> Serializer for Writer<'a, W, IS_BARE> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Items<'a, W>;
    type SerializeTuple = Items<'a, W>;
    type SerializeTupleStruct = Items<'a, W>;
    type SerializeTupleVariant = Items<'a, W>;
    type SerializeMap = Items<'a, W>;
    type SerializeStruct = Struct<'a, W>;
    type SerializeStructVariant = Items<'a, W>;

    integers! {
        serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128,
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128,
    }

    #[inline]
    fn serialize_bool(self, flag: bool) -> Result<()> {
        put(self.0, if flag { b"true" } else { b"false" })
    }

    fn serialize_f32(self, number: f32) -> Result<()> {
        serde_json::to_writer(self.for_value()?, &number)
    }

    fn serialize_f64(self, number: f64) -> Result<()> {
        serde_json::to_writer(self.for_value()?, &number)
    }

    fn serialize_char(self, letter: char) -> Result<()> {
        self.serialize_str(letter.encode_utf8(&mut [0; 4]))
    }

    #[inline(always)]
    fn serialize_str(self, text: &str) -> Result<()> {
        if IS_BARE {
            return put(self.0, text.as_bytes());
        }
        string(self.0, text)
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<()> {
        self.collect_seq(bytes)
    }

    #[inline]
    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit(self) -> Result<()> {
        put(self.for_value()?, b"null")
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_str(variant)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<()> {
        let Writer(out) = self.variant(variant)?;
        write_json(out, value)?;
        put(out, b"}")
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Items<'a, W>> {
        self.begin(b'[')
    }

    fn serialize_tuple(self, _: usize) -> Result<Items<'a, W>> {
        self.begin(b'[')
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Items<'a, W>> {
        self.begin(b'[')
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Items<'a, W>> {
        self.variant(variant)?.begin(b'[')
    }

    #[inline]
    fn serialize_map(self, _: Option<usize>) -> Result<Items<'a, W>> {
        self.begin(b'{')
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Struct<'a, W>> {
        if name.starts_with(VERBATIM) {
            return self.for_value().map(Struct::Verbatim);
        }
        self.begin(b'{').map(Struct::Object)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Items<'a, W>> {
        self.variant(variant)?.begin(b'{')
    }

    /// Does not hold the text in memory, because a value in Base64 can be large.
    fn collect_str<T: fmt::Display + ?Sized>(self, value: &T) -> Result<()> {
        if IS_BARE {
            return write!(self.0, "{value}").map_err(Error::custom);
        }
        put(self.0, b"\"")?;
        let mut pieces = Pieces(self.0);
        fmt::write(&mut pieces, format_args!("{value}")).map_err(Error::custom)?;
        put(pieces.0, b"\"")
    }
}

/// Puts a key together with its quotes and its colon, so that it takes one write. For the name of a field, the compiler
/// does all of this.
struct ShortKey {
    bytes: [u8; SHORT_KEY_BYTES],
    /// Where the text ends. This is beyond `bytes` if the key is too long.
    end: usize,
}

impl ShortKey {
    #[inline(always)]
    const fn new() -> Self {
        Self {
            bytes: [b'"'; SHORT_KEY_BYTES],
            end: 1,
        }
    }

    /// Returns `None` if the key is too long or needs escapes.
    #[inline(always)]
    fn finish(&mut self) -> Option<&[u8]> {
        let whole = self.bytes.get_mut(..self.end.saturating_add(2))?;
        let [_, text @ .., _, colon] = &mut *whole else {
            return None;
        };
        *colon = b':';
        is_plain(text).then_some(whole)
    }
}

impl Write for ShortKey {
    #[inline(always)]
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let start = self.end;
        self.end = start.saturating_add(text.len());
        if let Some(free) = self.bytes.get_mut(start..self.end) {
            free.copy_from_slice(text);
        }
        Ok(text.len())
    }

    #[inline(always)]
    fn write_all(&mut self, text: &[u8]) -> io::Result<()> {
        self.write(text).map(drop)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cold]
fn any_key(out: &mut impl Write, key: &(impl Serialize + ?Sized)) -> Result<()> {
    let mut text = Vec::new();
    key.serialize(Writer::<_, true>(&mut text))?;
    string(out, str::from_utf8(&text).map_err(Error::custom)?)?;
    put(out, b":")
}

/// Writes the pieces of one string.
struct Pieces<'a, W>(&'a mut W);

impl<W: Write> fmt::Write for Pieces<'_, W> {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        if is_plain(piece.as_bytes()) {
            return self.0.write_all(piece.as_bytes()).or(Err(fmt::Error));
        }
        let quoted = serde_json::to_vec(piece).or(Err(fmt::Error))?;
        let inner = quoted.get(1..quoted.len() - 1).unwrap_or_default();
        self.0.write_all(inner).or(Err(fmt::Error))
    }
}

/// The content of a list or an object.
struct Items<'a, W> {
    out: &'a mut W,
    is_first: bool,
}

impl<W: Write> Items<'_, W> {
    #[inline(always)]
    fn separate(&mut self) -> Result<()> {
        if mem::take(&mut self.is_first) {
            return Ok(());
        }
        put(self.out, b",")
    }

    #[inline]
    fn item(&mut self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.separate()?;
        write_json(self.out, value)
    }

    #[inline(always)]
    fn field(&mut self, name: &(impl Serialize + ?Sized), value: &(impl Serialize + ?Sized)) -> Result<()> {
        ser::SerializeMap::serialize_key(self, name)?;
        write_json(self.out, value)
    }
}

macro_rules! lists {
    ($($kind:ident $method:ident $end:literal,)*) => {$(
        impl<W: Write> ser::$kind for Items<'_, W> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.item(value)
            }

            #[inline]
            fn end(self) -> Result<()> {
                put(self.out, $end)
            }
        }
    )*};
}

lists! {
    SerializeSeq serialize_element b"]",
    SerializeTuple serialize_element b"]",
    SerializeTupleStruct serialize_field b"]",
    SerializeTupleVariant serialize_field b"]}",
}

impl<W: Write> ser::SerializeMap for Items<'_, W> {
    type Ok = ();
    type Error = Error;

    // A copy for each field shrinks to a few instructions, but only in an optimized build.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.separate()?;
        let mut short = ShortKey::new();
        key.serialize(Writer::<_, true>(&mut short))?;
        match short.finish() {
            Some(written) => put(self.out, written),
            None => any_key(self.out, key),
        }
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        write_json(self.out, value)
    }

    #[inline(always)]
    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<()> {
        self.field(key, value)
    }

    #[inline]
    fn end(self) -> Result<()> {
        put(self.out, b"}")
    }
}

impl<W: Write> ser::SerializeStructVariant for Items<'_, W> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
        self.field(name, value)
    }

    fn end(self) -> Result<()> {
        put(self.out, b"}}")
    }
}

/// The content of a struct.
enum Struct<'a, W> {
    Object(Items<'a, W>),
    /// A struct of `serde_json` whose only field is JSON text.
    Verbatim(&'a mut W),
}

impl<W: Write> ser::SerializeStruct for Struct<'_, W> {
    type Ok = ();
    type Error = Error;

    #[inline(always)]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
        match self {
            Self::Object(items) => items.field(name, value),
            Self::Verbatim(out) => value.serialize(Writer::<_, true>(&mut **out)),
        }
    }

    #[inline]
    fn end(self) -> Result<()> {
        match self {
            Self::Object(items) => put(items.out, b"}"),
            Self::Verbatim(_) => Ok(()),
        }
    }
}
