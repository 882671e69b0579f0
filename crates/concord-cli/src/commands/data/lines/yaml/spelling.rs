//! Recognizes the spellings that YAML 1.1 or 1.2 reads as a boolean or a number.
//!
//! Readers also accept `_` and signs where the versions do not, so these rules do too.

/// The booleans of YAML 1.1 besides those of 1.2.
const BOOLEANS: [&str; 16] = [
    "y", "Y", "yes", "Yes", "YES", "n", "N", "no", "No", "NO", "on", "On", "ON", "off", "Off", "OFF",
];
const NOT_FINITE: [&str; 6] = [".inf", ".Inf", ".INF", ".nan", ".NaN", ".NAN"];

pub(super) fn is_old_boolean(text: &str) -> bool {
    BOOLEANS.contains(&text)
}

pub(super) fn is_number(text: &str) -> bool {
    let unsigned = without_sign(text);
    if NOT_FINITE.contains(&unsigned) {
        return true;
    }
    for (mark, radix) in [("0b", 2), ("0o", 8), ("0x", 16)] {
        if let Some(digits) = unsigned.strip_prefix(mark) {
            return !digits.is_empty() && has_only_digits(digits, radix);
        }
    }
    if unsigned.contains(':') {
        return is_base_60(unsigned);
    }
    // Some readers take `-_1` for a number, but none takes `_1`.
    !text.starts_with('_') && is_decimal(unsigned)
}

fn without_sign(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn has_only_digits(text: &str, radix: u32) -> bool {
    text.chars().all(|c| c == '_' || c.is_digit(radix))
}

fn is_decimal(text: &str) -> bool {
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let exponent = without_sign(exponent);
    digits.contains(|c: char| c.is_ascii_digit())
        && has_only_digits(whole, 10)
        && has_only_digits(fraction, 10)
        && !exponent.is_empty()
        && exponent.chars().all(|c| c.is_ascii_digit())
}

/// YAML 1.1 reads `22:22` as 1342. Only a float may begin with 0.
fn is_base_60(text: &str) -> bool {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let Some((first, others)) = whole.split_once(':') else {
        return false;
    };
    let is_part = |part: &str| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']);
    first.starts_with(|c: char| c.is_ascii_digit())
        && (!first.starts_with('0') || text.contains('.'))
        && has_only_digits(first, 10)
        && others.split(':').all(is_part)
        && has_only_digits(fraction, 10)
}
