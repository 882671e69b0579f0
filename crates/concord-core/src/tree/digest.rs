//! Digests of keys, which nodes store so that a search rarely needs to read the keys themselves.

/// Returns the first eight bytes as a number with the same order. Shorter keys are padded with zeros, so
/// equal digests do not imply any order.
pub(super) fn digest(bytes: &[u8]) -> u64 {
    if let Some(head) = bytes.first_chunk::<8>() {
        return u64::from_be_bytes(*head);
    }
    let mut head = [0; 8];
    for (to, from) in head.iter_mut().zip(bytes) {
        *to = *from;
    }
    u64::from_be_bytes(head)
}

/// Returns the number of leading bytes that `left` and `right` share.
pub(super) fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    left.iter()
        .zip(right)
        .take_while(|(left, right)| left == right)
        .count()
}

/// Returns one byte of a hash over the whole key. It uses four lanes, because a key of 1 KiB would otherwise
/// need 128 dependent multiplications.
pub(super) fn fingerprint(key: &[u8]) -> u8 {
    const FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;
    let step = |lane: u64, word: u64| (lane.rotate_left(29) ^ word).wrapping_mul(FACTOR);
    let [mut a, mut b, mut c, mut d] = [1_u64, 2, 3, 4];
    let (words, rest) = key.as_chunks::<8>();
    let (blocks, words) = words.as_chunks::<4>();
    for &[w, x, y, z] in blocks {
        a = step(a, u64::from_le_bytes(w));
        b = step(b, u64::from_le_bytes(x));
        c = step(c, u64::from_le_bytes(y));
        d = step(d, u64::from_le_bytes(z));
    }
    for word in words {
        a = step(a, u64::from_le_bytes(*word));
    }
    if !rest.is_empty() {
        b = step(b, digest(rest));
    }
    let [_, .., top] = step(step(a, b), step(c, d)).to_le_bytes();
    top
}

/// Returns one bit for each of the eight bytes of `word` that equals `byte`, the lowest for the lowest byte.
#[inline]
pub(super) fn matches(word: u64, byte: u8) -> u32 {
    const LOW: u64 = 0x7F7F_7F7F_7F7F_7F7F;
    let differing = word ^ u64::from(byte).wrapping_mul(0x0101_0101_0101_0101);
    // Sets 0x80 in exactly the bytes that are zero, then gathers these bits in the top byte.
    let zero = !((differing & LOW).wrapping_add(LOW) | differing | LOW);
    let [.., gathered] = (zero >> 7).wrapping_mul(0x0102_0408_1020_4080).to_le_bytes();
    gathered.into()
}
