//! Reads secrets. There are two kinds.
//!
//! A *credential*, such as a token, is checked by someone else, who knows it without spaces and quotes. It is cleaned
//! like any value.
//!
//! A *shared secret*, such as that of a cluster, is whatever all of its users have. If a node removed a character that
//! the others still count, it could not talk to them, nor verify its old audit log. So the character stays, and
//! [`oddity`] names it.

use std::fs::File;
use std::io;
use std::path::Path;

use zeroize::Zeroizing;

use crate::text::{TextFile, checked, converted, read_bytes};
use crate::value::{Origin, clean, is_invisible, name_of, quoted};

/// Reads a credential from a file. Blocks.
///
/// # Errors
///
/// Those of [`TextFile::read`].
pub fn read_credential(path: &Path) -> io::Result<Zeroizing<String>> {
    let file = TextFile::read(path)?;
    Ok(Zeroizing::new(clean(&file.text, Origin::Other).to_owned()))
}

/// Reads a shared secret from a file, without the line ends at its end. Blocks.
///
/// # Errors
///
/// Those of [`TextFile::read`].
pub fn read_shared(path: &Path) -> io::Result<Zeroizing<String>> {
    let bytes = read_bytes(File::open(path)?)?;
    let utf8 = Zeroizing::new(converted(&bytes).into_owned());
    let text = match (str::from_utf8(&bytes), str::from_utf8(&utf8)) {
        // With its byte order mark and its zero bytes, which a running cluster counts.
        (Ok(text), _) => text,
        // Zeros count in UTF-16 too. One at the start is the rest of the mark of UTF-32.
        (Err(_), Ok(text)) if !text.starts_with('\0') => text,
        (Err(_), _) => checked(&utf8)?,
    };
    Ok(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned()))
}

/// Names what a shared secret has that is probably not meant to be part of it, as in "ends with a line feed".
pub fn oddity(secret: &str, origin: Origin) -> Option<String> {
    let is_blank = |c: &char| c.is_whitespace() || is_invisible(*c);
    if let Some(first) = secret.chars().next().filter(is_blank) {
        return Some(format!("starts with {}", name_of(first)));
    }
    if let Some(last) = secret.chars().next_back().filter(is_blank) {
        return Some(format!("ends with {}", name_of(last)));
    }
    if clean(secret, origin) != secret {
        let found = if quoted(secret).is_some() {
            "is in quotes"
        } else {
            "ends with a comment"
        };
        return Some(found.to_owned());
    }
    let hidden = secret.chars().find(|c| *c != '\n' && is_invisible(*c));
    hidden.map(|c| format!("has {}", name_of(c)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_is_cleaned_and_a_shared_secret_keeps_its_characters() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (saved, shared, named) in [
            (&b"abc\r\n"[..], "abc", None),
            (b"\xff\xfea\0b\0c\0\r\0\n\0", "abc", None),
            (
                b"\xef\xbb\xbfabc\n",
                "\u{feff}abc",
                Some("starts with a byte order mark (U+FEFF)"),
            ),
            (b"abc \n", "abc ", Some("ends with a space (U+0020)")),
            (b"\"abc\"\n", "\"abc\"", Some("is in quotes")),
        ] {
            std::fs::write(file.path(), saved).unwrap();
            assert_eq!(*read_credential(file.path()).unwrap(), "abc");
            assert_eq!(*read_shared(file.path()).unwrap(), shared);
            assert_eq!(oddity(shared, Origin::Other).as_deref(), named);
        }
        assert_eq!(
            oddity("abc # d", Origin::Variable).unwrap(),
            "ends with a comment"
        );
        assert_eq!(oddity("abc # d", Origin::Other), None);
    }

    /// Peers and old audit logs depend on exactly these bytes.
    #[test]
    fn a_shared_secret_keeps_its_bytes_in_every_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (saved, shared) in [
            (&b"\xef\xbb\xbfa\xc3\xbc\r\n"[..], "\u{feff}aü"),
            (b"\xff\xfea\0\xfc\0\r\0\n\0", "aü"),
            (b"\xfe\xff\0a\0\xfc\0\r\0\n", "aü"),
            (b"\xff\xfe\xff\xfea\0", "\u{feff}a"),
            (b"\xff\xfea\0\0\0", "a\0"),
            (b"a\0b\0\r\0\n\0", "a\0b\0\r\0\n\0"),
            (b"\0a\0b\0\r\0\n", "\0a\0b\0\r\0"),
        ] {
            std::fs::write(file.path(), saved).unwrap();
            assert_eq!(*read_shared(file.path()).unwrap(), shared);
        }
    }

    #[test]
    fn a_secret_in_another_encoding_is_an_error_and_never_another_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for saved in [
            &b"a\0b\0\xfc\0"[..],
            b"\xff\xfe\0\0a\0\0\0",
            b"\0\0\xfe\xff\0\0\0a",
            b"\xff\xfea\0\x00\xd8",
            b"ab\xfc",
        ] {
            std::fs::write(file.path(), saved).unwrap();
            for read in [read_shared, read_credential] {
                let error = read(file.path()).unwrap_err().to_string();
                assert!(error.ends_with("save the text as UTF-8"), "{error}");
            }
        }
        std::fs::write(file.path(), b"a\0b\0").unwrap();
        let error = read_credential(file.path()).unwrap_err().to_string();
        assert!(error.contains("UTF-16 without a byte order mark"), "{error}");
    }
}
