//! The stored form of names from etcd, which allows any text. Users log in with such names on every interface.
//!
//! A text that is no [`Name`] gets the prefix `etcd@`, and `@XX` for each byte that a name cannot have: `system:node`
//! becomes `etcd@system@3anode`.

use crate::name::Name;

const PREFIX: &str = "etcd@";

/// Returns the name under which a user is stored.
#[must_use]
pub fn of_user(name: &str) -> String {
    match name.is_empty() || Name::new(name).is_ok() {
        true => name.to_owned(),
        false => escaped(name),
    }
}

/// Returns the escaped form of any text.
#[must_use]
pub fn escaped(name: &str) -> String {
    let parts = name.bytes().map(
        |byte| match byte.is_ascii_alphanumeric() || b"_-.".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("@{byte:02x}"),
        },
    );
    std::iter::once(PREFIX.to_owned()).chain(parts).collect()
}

/// Returns the text of an escaped name, or `None` if the name is not escaped.
#[must_use]
pub fn unescaped(stored: &str) -> Option<String> {
    let mut parts = stored.strip_prefix(PREFIX)?.split('@');
    let mut name = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (byte, rest) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(byte, 16).ok()?);
        name.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(name).ok()
}
