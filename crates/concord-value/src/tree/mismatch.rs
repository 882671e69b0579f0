//! Why a value does not fit its field. It keeps nothing of the value, which may be secret.

use std::fmt::Display;

use serde::de::{self, Expected, Unexpected};

#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("expected {0}")]
    Expected(String),
    /// The field with this name has no value and no default.
    #[error("a value is required")]
    Missing(&'static str),
    #[error("the type has no such field")]
    Unknown,
    #[error("the field `{0}` is given twice")]
    Repeated(&'static str),
    /// The type has a message of its own, which may quote the value.
    #[error("the type of the field rejects the value")]
    Rejected,
}

impl de::Error for Mismatch {
    fn custom<T: Display>(_: T) -> Self {
        Self::Rejected
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::Expected(expected.to_string())
    }

    fn invalid_value(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::Expected(expected.to_string())
    }

    fn invalid_length(_: usize, expected: &dyn Expected) -> Self {
        Self::Expected(expected.to_string())
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::Expected(format!("one of {}", expected.join(", ")))
    }

    fn unknown_field(_: &str, _: &'static [&'static str]) -> Self {
        Self::Unknown
    }

    fn missing_field(name: &'static str) -> Self {
        Self::Missing(name)
    }

    fn duplicate_field(name: &'static str) -> Self {
        Self::Repeated(name)
    }
}
