//! Reads and writes numbers of bytes with a unit, such as `16MiB`. The caller decides which sizes are allowed.

/// The units from the largest on, each with its power of two.
const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];

/// Parses a whole number, with or without `B`, `KiB`, `MiB`, `GiB` or `TiB`. Returns `None` for any other text, and for
/// more bytes than 64 bits can count.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim_end();
    let with_unit = |(unit, shift): (&str, u32)| Some((text.strip_suffix(unit)?, shift));
    let plain = text.strip_suffix('B').unwrap_or(text);
    let (digits, shift) = UNITS.into_iter().find_map(with_unit).unwrap_or((plain, 0));
    let count: u64 = digits.trim_end().parse().ok()?;
    count.checked_mul(1 << shift)
}

/// Returns a size in the largest unit that divides it, so that [`parse`] reads the same size. `None` if no unit does.
pub fn literal(bytes: u64) -> Option<String> {
    let divides = |(_, shift): &(&str, u32)| bytes != 0 && bytes.trailing_zeros() >= *shift;
    let (unit, shift) = UNITS.into_iter().find(divides)?;
    Some(format!("{}{unit}", bytes >> shift))
}

/// Returns a size for people to read, rounded down.
pub fn text(bytes: u64) -> String {
    if bytes < 1 << 10 {
        return format!("{bytes} B");
    }
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mebibytes @ ..10_240 => format!("{mebibytes} MiB"),
        _ => format!("{} GiB", bytes >> 30),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_with_or_without_a_unit() {
        for (text, bytes) in [
            ("0", 0),
            ("+7 ", 7),
            ("7B", 7),
            ("7 B", 7),
            ("7KiB", 7 << 10),
            ("7 MiB ", 7 << 20),
            ("7GiB", 7 << 30),
            ("1TiB", 1 << 40),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
        for text in [
            "",
            "B",
            "MiB",
            "1MB",
            "1mib",
            "1.5GiB",
            "-1",
            "1KiBB",
            "16777216TiB",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_literal_is_read_back() {
        for (bytes, written) in [(1536 << 10, "1536KiB"), (2 << 30, "2GiB"), (1 << 40, "1TiB")] {
            assert_eq!(literal(bytes).as_deref(), Some(written));
            assert_eq!(parse(written), Some(bytes));
        }
        assert_eq!(literal(0), None);
        assert_eq!(literal(1_025), None);
    }

    #[test]
    fn a_size_for_people_is_rounded_down() {
        for (bytes, shown) in [
            (1_023, "1023 B"),
            (2_047, "1 KiB"),
            (1 << 20, "1 MiB"),
            ((10 << 30) - 1, "10239 MiB"),
            (10 << 30, "10 GiB"),
        ] {
            assert_eq!(text(bytes), shown);
        }
    }
}
