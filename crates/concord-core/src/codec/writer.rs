//! Appends encoded parts to a buffer: the counterpart of [`super::reader`].

use alloc::vec::Vec;

/// Appends an unsigned LEB128 number.
#[inline]
pub(crate) fn number(value: u64, out: &mut Vec<u8>) {
    if value < 0x80 {
        out.push(low_bits(value));
    } else {
        long_number(value, out);
    }
}

fn long_number(value: u64, out: &mut Vec<u8>) {
    // Revisions and positions mostly have up to three bytes.
    let more = |shift: u32| low_bits(value >> shift) | 0x80;
    match value {
        ..0x4000 => out.extend_from_slice(&[more(0), low_bits(value >> 7)]),
        0x4000..0x20_0000 => out.extend_from_slice(&[more(0), more(7), low_bits(value >> 14)]),
        _ => any_number(value, out),
    }
}

fn any_number(value: u64, out: &mut Vec<u8>) {
    let mut left = value;
    loop {
        let low = low_bits(left);
        left >>= 7;
        if left == 0 {
            out.push(low);
            return;
        }
        out.push(low | 0x80);
    }
}

fn low_bits(value: u64) -> u8 {
    let [low, ..] = value.to_le_bytes();
    low & 0x7f
}

/// Returns the number of bytes that [`number`] appends.
#[cfg(test)]
pub(crate) fn number_len(value: u64) -> usize {
    let bits = usize::try_from(64 - value.leading_zeros()).unwrap();
    bits.max(1).div_ceil(7)
}

/// Appends a length and a byte string.
#[inline]
pub(crate) fn bytes(value: &[u8], out: &mut Vec<u8>) {
    count(value.len(), out);
    out.extend_from_slice(value);
}

/// Appends a count or length.
#[inline]
pub(crate) fn count(value: usize, out: &mut Vec<u8>) {
    number(u64::try_from(value).unwrap_or(u64::MAX), out);
}

/// Appends an optional number: one byte states whether it exists.
pub(crate) fn optional(value: Option<u64>, out: &mut Vec<u8>) {
    match value {
        None => out.push(0),
        Some(value) => {
            out.push(1);
            number(value, out);
        }
    }
}

/// Appends a signed number in zigzag form, so that small magnitudes are short.
pub(crate) fn signed(value: i64, out: &mut Vec<u8>) {
    number((value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned(), out);
}
