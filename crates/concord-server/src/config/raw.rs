//! The value of a setting as it was written, before validation.
//!
//! Variables and flags are always text, but TOML has types. The same functions parse both, so `"10s"`, `10` and
//! `CONCORD_...=10` have the same meaning.

use std::time::Duration;

use concord_input::value;
use concord_query::duration;

/// The value of a setting as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Raw {
    /// Text from TOML, a variable or a flag.
    Text(String),
    /// The digits of a TOML integer or float.
    Number(String),
    /// A TOML boolean.
    Bool(bool),
    /// A TOML array of strings.
    List(Vec<String>),
    /// A TOML type that no setting accepts, such as a date or an array of other types.
    Other(&'static str),
}

impl Raw {
    pub(super) fn text(&self) -> Result<String, String> {
        let Self::Text(text) = self else {
            return Err(self.instead_of("text in quotes"));
        };
        if text.is_empty() {
            Err("must not be empty".to_owned())
        } else {
            Ok(text.clone())
        }
    }

    pub(super) fn integer(&self) -> Result<u64, String> {
        let (Self::Text(digits) | Self::Number(digits)) = self else {
            return Err(self.instead_of("a whole number"));
        };
        digits
            .parse()
            .map_err(|_| format!("must be a whole number, not `{digits}`"))
    }

    /// Parses a fraction from 0 to 1.
    pub(super) fn part(&self) -> Result<f64, String> {
        let (Self::Text(digits) | Self::Number(digits)) = self else {
            return Err(self.instead_of("a number from 0 to 1"));
        };
        match digits.parse::<f64>() {
            Ok(part) if (0.0..=1.0).contains(&part) => Ok(part),
            Ok(_) | Err(_) => Err(format!("must be a number from 0 to 1, not `{digits}`")),
        }
    }

    pub(super) fn boolean(&self) -> Result<bool, String> {
        let word = match self {
            Self::Bool(flag) => return Ok(*flag),
            Self::Text(word) => word.as_str(),
            Self::Number(_) | Self::List(_) | Self::Other(_) => "",
        };
        word.parse().map_err(|_| self.instead_of("true or false"))
    }

    /// Parses a duration greater than zero.
    pub(super) fn duration(&self) -> Result<Duration, String> {
        let (Self::Text(text) | Self::Number(text)) = self else {
            return Err(self.instead_of("a length of time such as \"5s\""));
        };
        match duration::parse(text) {
            Some(Duration::ZERO) => Err("must be longer than zero".to_owned()),
            Some(length) => Ok(length),
            None => Err(format!(
                "must be a length of time such as \"5s\" or \"1m30s\", not `{text}`"
            )),
        }
    }

    /// Parses a number of bytes greater than zero: digits, with or without `KiB`, `MiB` or `GiB`.
    pub(super) fn bytes(&self) -> Result<u64, String> {
        let (Self::Text(text) | Self::Number(text)) = self else {
            return Err(self.instead_of("a size such as \"16MiB\""));
        };
        let wrong = || format!("must be a size such as 65536 or \"16MiB\", not `{text}`");
        let (digits, shift) = [("KiB", 10), ("MiB", 20), ("GiB", 30)]
            .into_iter()
            .find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)))
            .unwrap_or((text, 0));
        let count: u64 = digits.trim_end().parse().map_err(|_| wrong())?;
        match count.checked_mul(1 << shift) {
            Some(0) => Err("must be more than zero".to_owned()),
            Some(bytes) => Ok(bytes),
            None => Err(wrong()),
        }
    }

    /// Parses a number of bytes, where 0 means no limit.
    pub(super) fn bytes_or_none(&self) -> Result<u64, String> {
        match self {
            Self::Text(text) | Self::Number(text) if text == "0" => Ok(0),
            Self::Text(_) | Self::Number(_) | Self::Bool(_) | Self::List(_) | Self::Other(_) => self.bytes(),
        }
    }

    /// Parses a list: a TOML array, or text with commas.
    pub(super) fn list(&self) -> Result<Vec<String>, String> {
        let items: Vec<String> = match self {
            Self::List(items) => items.clone(),
            Self::Text(text) => value::items(text).map(str::to_owned).collect(),
            Self::Number(_) | Self::Bool(_) | Self::Other(_) => {
                return Err(self.instead_of("a list of texts"));
            }
        };
        if items.iter().any(String::is_empty) {
            return Err("must not have empty items".to_owned());
        }
        Ok(items)
    }

    fn instead_of(&self, wanted: &str) -> String {
        let found = match self {
            Self::Text(text) => return format!("must be {wanted}, not \"{text}\""),
            Self::Number(digits) => return format!("must be {wanted}, not {digits}"),
            Self::Bool(flag) => return format!("must be {wanted}, not {flag}"),
            Self::List(_) => "a list",
            Self::Other(found) => found,
        };
        format!("must be {wanted}, not {found}")
    }
}
