//! Numbers with their nouns, for messages.

use alloc::format;
use alloc::string::String;
use core::fmt::Display;

/// Returns a number with a regular noun, which is given in the singular.
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = format!("{number}");
    let stem = noun.strip_suffix('y');
    match stem.filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])) {
        _ if number == "1" => format!("1 {noun}"),
        Some(stem) => format!("{number} {stem}ies"),
        None => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_has_the_singular() {
        assert_eq!(
            [0, 1, 21].map(|number| counted(number, "key")),
            ["0 keys", "1 key", "21 keys"]
        );
        assert_eq!(
            ["1", "1,000"].map(|number| counted(number, "log entry")),
            ["1 log entry", "1,000 log entries"]
        );
    }
}
