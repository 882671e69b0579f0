//! The encoding of numbers, texts, lists and other types of the standard library.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use bytes::Bytes;

use super::{DecodeError, Input, Wire};
use crate::codec::writer;
use crate::wire_as;

impl Wire for () {
    fn write(&self, _: &mut Vec<u8>) {}

    fn read(_: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(())
    }
}

impl Wire for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.reader.bool()
    }
}

impl Wire for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        writer::number(*self, out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.reader.number()
    }
}

impl Wire for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        writer::bytes(self, out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.reader.shared(input.whole)
    }
}

impl Wire for String {
    fn write(&self, out: &mut Vec<u8>) {
        writer::bytes(self.as_bytes(), out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let text = core::str::from_utf8(input.reader.bytes()?);
        text.map(Self::from).map_err(|_| input.error("text is not UTF-8"))
    }
}

wire_as! {
    u32 as u64: |number| (*number).into(), |number| number.try_into().ok();
    usize as u64: |number| (*number).try_into().unwrap_or(u64::MAX), |number| Some(number.try_into().unwrap_or(usize::MAX));
    Duration as (u64, u32): |length| (length.as_secs(), length.subsec_nanos()),
        |(seconds, nanos)| Duration::from_secs(seconds).checked_add(Duration::from_nanos(nanos.into()));
}

impl<T: Wire> Wire for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        bool::read(input)?.then(|| T::read(input)).transpose()
    }
}

impl<T: Wire, E: Wire> Wire for Result<T, E> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_err().write(out);
        match self {
            Ok(value) => value.write(out),
            Err(error) => error.write(out),
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        match bool::read(input)? {
            false => T::read(input).map(Ok),
            true => E::read(input).map(Err),
        }
    }
}

impl<T: Wire> Wire for Bound<T> {
    fn write(&self, out: &mut Vec<u8>) {
        let (number, value) = match self {
            Self::Unbounded => return out.push(0),
            Self::Included(value) => (1, value),
            Self::Excluded(value) => (2, value),
        };
        out.push(number);
        value.write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        match u64::read(input)? {
            0 => Ok(Self::Unbounded),
            1 => T::read(input).map(Self::Included),
            2 => T::read(input).map(Self::Excluded),
            _ => Err(input.error("unknown variant")),
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        writer::count(self.len(), out);
        for item in self {
            item.write(out);
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        (0..input.items()?).map(|_| T::read(input)).collect()
    }
}

impl<T: Wire> Wire for Arc<T> {
    fn write(&self, out: &mut Vec<u8>) {
        T::write(self, out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        T::read(input).map(Self::new)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok((A::read(input)?, B::read(input)?))
    }
}
