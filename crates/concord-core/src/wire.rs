//! The encoding of the arguments and answers that a remote handle exchanges with a node.
//!
//! A value is its fields in order, without names or tags. Numbers have a variable length, and lists and texts begin
//! with their length. An enum begins with the number of its variant. The input is untrusted: decoding is total, and
//! allocates in proportion to the limit of its [`Input`].
//!
//! Not here: which calls exist (`concord-handle`), and how they travel (`concord-remote`).

mod data;
mod error;
mod plain;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use bytes::Bytes;

pub use crate::codec::DecodeError;
use crate::codec::reader::Reader;

/// A value that can be sent between a remote handle and a node.
pub trait Wire: Sized {
    /// Appends the value.
    fn write(&self, out: &mut Vec<u8>);

    /// Reads a value.
    ///
    /// # Errors
    ///
    /// If the input ends early or is not a value of this type.
    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Returns the bytes of the value.
    fn to_wire(&self) -> Bytes {
        let mut out = Vec::new();
        self.write(&mut out);
        out.into()
    }

    /// Reads a value that fills `bytes`.
    ///
    /// # Errors
    ///
    /// Those of [`Wire::read`], and if bytes remain.
    fn from_wire(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut input = Input::new(bytes, usize::MAX);
        let value = Self::read(&mut input)?;
        input.end().map(|()| value)
    }
}

/// Bytes that are being decoded. Keys and values share their memory with them.
#[derive(Debug)]
pub struct Input<'a> {
    whole: &'a Bytes,
    reader: Reader<'a>,
    items_left: usize,
}

impl<'a> Input<'a> {
    /// Begins to read `bytes`, whose lists may have `items_max` items together.
    pub fn new(bytes: &'a Bytes, items_max: usize) -> Self {
        Self {
            whole: bytes,
            reader: Reader::new(bytes),
            items_left: items_max,
        }
    }

    /// Returns the error for something malformed at the current place.
    pub const fn error(&self, what: &'static str) -> DecodeError {
        self.reader.error(what)
    }

    /// Checks that nothing remains.
    ///
    /// # Errors
    ///
    /// If bytes remain.
    pub fn end(&self) -> Result<(), DecodeError> {
        self.reader.end()
    }

    /// Reads the length of a list.
    fn items(&mut self) -> Result<usize, DecodeError> {
        let count = self.reader.count(1)?;
        let left = self.items_left.checked_sub(count);
        self.items_left = left.ok_or_else(|| self.error("too many items"))?;
        Ok(count)
    }
}

/// Implements [`Wire`] for structs. The order of the fields is part of the format.
#[macro_export]
macro_rules! wire_structs {
    ($($name:ty { $($field:ident),* $(,)? })+) => {$(
        impl $crate::wire::Wire for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $($crate::wire::Wire::write(&self.$field, out);)*
            }

            fn read(input: &mut $crate::wire::Input<'_>) -> Result<Self, $crate::wire::DecodeError> {
                Ok(Self { $($field: $crate::wire::Wire::read(input)?),* })
            }
        }
    )+};
}

/// Implements [`Wire`] for enums. The numbers of the variants are part of the format.
#[macro_export]
macro_rules! wire_enums {
    ($($name:ty {
        $($number:literal $variant:ident $(($($item:ident),+))? $({ $($field:ident),+ })?),+ $(,)?
    })+) => {$(
        impl $crate::wire::Wire for $name {
            fn write(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($($item),+))? $({ $($field),+ })? => {
                        out.push($number);
                        $($($crate::wire::Wire::write($item, out);)+)?
                        $($($crate::wire::Wire::write($field, out);)+)?
                    }
                )+}
            }

            fn read(input: &mut $crate::wire::Input<'_>) -> Result<Self, $crate::wire::DecodeError> {
                match <u64 as $crate::wire::Wire>::read(input)? {
                    $($number => {
                        $($(let $item = $crate::wire::Wire::read(input)?;)+)?
                        $($(let $field = $crate::wire::Wire::read(input)?;)+)?
                        Ok(Self::$variant $(($($item),+))? $({ $($field),+ })?)
                    })+
                    _ => Err(input.error("unknown variant")),
                }
            }
        }
    )+};
}

/// Implements [`Wire`] for types that travel as another type. The second function returns `None`
/// for an invalid value.
#[macro_export]
macro_rules! wire_as {
    ($($name:ty as $other:ty: $to:expr, $from:expr;)+) => {$(
        impl $crate::wire::Wire for $name {
            fn write(&self, out: &mut Vec<u8>) {
                let to: fn(&Self) -> $other = $to;
                $crate::wire::Wire::write(&to(self), out);
            }

            fn read(input: &mut $crate::wire::Input<'_>) -> Result<Self, $crate::wire::DecodeError> {
                let from: fn($other) -> Option<Self> = $from;
                let invalid = input.error(concat!("invalid ", stringify!($name)));
                from($crate::wire::Wire::read(input)?).ok_or(invalid)
            }
        }
    )+};
}
