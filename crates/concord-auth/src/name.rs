//! Names of tokens and roles.

use core::fmt;

/// The maximum length of a name in bytes.
pub const NAME_BYTES_MAX: usize = 128;

/// The prefix of tenant roles. Only the creation of a tenant creates a role with this prefix.
pub const TENANT_ROLE_PREFIX: &str = "tenant_";

/// The name of a token or a role. It has 1 to [`NAME_BYTES_MAX`] of the characters `A-Z a-z 0-9 _ - . @` and
/// starts with a letter or a digit. It therefore needs no quotes in a shell, a path or a log line.
///
/// Only the display name of a tenant can be free text: see [`Name::for_display`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

/// The error for text that is not a valid name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The text is empty.
    #[error("name is empty")]
    Empty,
    /// The text is too long.
    #[error("name is {size_bytes} bytes, limit is {NAME_BYTES_MAX}")]
    TooLong {
        /// The length of the text.
        size_bytes: usize,
    },
    /// The text has a character that is not allowed in names.
    #[error(
        "name must start with a letter or a digit and contain only A-Z a-z 0-9 _ - . @; \
         byte {at} is not allowed"
    )]
    Character {
        /// The byte offset of the first such character.
        at: usize,
    },
}

/// The error for text that is not a valid display name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a display name must have 1 to {NAME_BYTES_MAX} bytes of text, without control characters")]
pub struct InvalidDisplayName;

impl Name {
    /// Parses the display name of a tenant, such as `ACME Corporation`. No token or role can have a name that
    /// [`Name::new`] rejects.
    ///
    /// # Errors
    ///
    /// If the text is blank, too long or has control characters.
    pub fn for_display(text: impl Into<String>) -> Result<Self, InvalidDisplayName> {
        let text = text.into();
        if text.trim().is_empty() || text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
            return Err(InvalidDisplayName);
        }
        Ok(Self(text))
    }

    /// Returns whether this is a display name that [`Name::new`] rejects.
    #[must_use]
    pub fn is_free_text(&self) -> bool {
        Self::new(self.as_str()).is_err()
    }

    /// Parses a name.
    ///
    /// # Errors
    ///
    /// If the text is empty, too long or has other characters.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidName> {
        let text = text.into();
        match text.len() {
            0 => return Err(InvalidName::Empty),
            1..=NAME_BYTES_MAX => {}
            size_bytes => return Err(InvalidName::TooLong { size_bytes }),
        }
        let is_wrong = |(at, byte): &(usize, u8)| {
            !(byte.is_ascii_alphanumeric() || *at > 0 && matches!(byte, b'_' | b'-' | b'.' | b'@'))
        };
        match text.bytes().enumerate().find(is_wrong) {
            Some((at, _)) => Err(InvalidName::Character { at }),
            None => Ok(Self(text)),
        }
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Name({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_plain() {
        for text in ["a", "7", "ops-team", "a_b.c@d", &"x".repeat(NAME_BYTES_MAX)] {
            assert_eq!(Name::new(text).unwrap().as_str(), text);
        }
        assert_eq!(Name::new(""), Err(InvalidName::Empty));
        assert_eq!(
            Name::new("x".repeat(129)),
            Err(InvalidName::TooLong { size_bytes: 129 })
        );
        for (text, at) in [
            ("_a", 0),
            ("a b", 1),
            ("a/b", 1),
            ("ä", 0),
            ("a\n", 1),
            ("a*", 1),
            ("a:b", 1),
        ] {
            assert_eq!(Name::new(text), Err(InvalidName::Character { at }), "{text}");
        }
    }
}
