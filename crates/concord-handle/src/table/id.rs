//! Typed ids, and their text in keys. The text is stored, so it never changes.

/// The id of a row in a [`KeyedTable`](super::KeyedTable).
///
/// | type | text in the key |
/// | --- | --- |
/// | integers up to 64 bits | 20 digits; for a negative number, `-` and 20 digits of its distance from `i64::MIN` |
/// | `u128` | 39 digits |
/// | `String` | the string |
/// | `Vec<u8>`, `[u8; N]` | two lower-case hex digits for each byte. For a UUID, use `[u8; 16]` |
/// | `(A, B)`, `(A, B, C)` | the texts with `#` between them; in all but the last, each character up to `$` is `$` and two hex digits |
///
/// For a type of your own, use the text of one of these:
///
/// ```
/// use concord_kv::table::Id;
///
/// struct OrderId(u64);
///
/// impl Id for OrderId {
///     fn to_key_text(&self) -> String {
///         self.0.to_key_text()
///     }
///
///     fn from_key_text(text: &str) -> Option<Self> {
///         u64::from_key_text(text).map(Self)
///     }
/// }
/// ```
pub trait Id: Sized {
    /// Returns the text after the prefix of the table. A smaller id must have a bytewise smaller text.
    fn to_key_text(&self) -> String;

    /// Returns the id that has exactly this text, if there is one.
    fn from_key_text(text: &str) -> Option<Self>;
}

impl Id for String {
    fn to_key_text(&self) -> String {
        self.clone()
    }

    fn from_key_text(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }
}

/// Rejects other spellings, such as `7` without its zeros: a get of the id would not find that key.
fn exact<I: Id>(id: I, text: &str) -> Option<I> {
    (id.to_key_text() == text).then_some(id)
}

// All widths have the same text, so that a later version of a program can use a wider type.
macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Id for $integer {
            fn to_key_text(&self) -> String {
                match i128::from(*self) {
                    number @ 0.. => format!("{number:020}"),
                    number => format!("-{:020}", number - i128::from(i64::MIN)),
                }
            }

            fn from_key_text(text: &str) -> Option<Self> {
                let (digits, base) = text.strip_prefix('-').map_or((text, 0), |digits| (digits, i64::MIN));
                let number = i128::from(digits.parse::<u64>().ok()?) + i128::from(base);
                exact(number.try_into().ok()?, text)
            }
        }
    )+};
}
integers!(u8, u16, u32, u64, i8, i16, i32, i64);

impl Id for u128 {
    fn to_key_text(&self) -> String {
        format!("{self:039}")
    }

    fn from_key_text(text: &str) -> Option<Self> {
        exact(text.parse().ok()?, text)
    }
}

impl Id for Vec<u8> {
    fn to_key_text(&self) -> String {
        const_hex::encode(self)
    }

    fn from_key_text(text: &str) -> Option<Self> {
        exact(const_hex::decode(text).ok()?, text)
    }
}

impl<const N: usize> Id for [u8; N] {
    fn to_key_text(&self) -> String {
        const_hex::encode(self)
    }

    fn from_key_text(text: &str) -> Option<Self> {
        Vec::from_key_text(text)?.try_into().ok()
    }
}

impl<A: Id, B: Id> Id for (A, B) {
    fn to_key_text(&self) -> String {
        leading_part(&self.0.to_key_text()) + &self.1.to_key_text()
    }

    fn from_key_text(text: &str) -> Option<Self> {
        let (escaped, second) = text.split_once('#')?;
        let mut pieces = escaped.split('$');
        let mut first = pieces.next()?.to_owned();
        for piece in pieces {
            let (code, rest) = piece.split_at_checked(2)?;
            first.push(u8::from_str_radix(code, 16).ok()?.into());
            first.push_str(rest);
        }
        exact((A::from_key_text(&first)?, B::from_key_text(second)?), text)
    }
}

impl<A: Id, B: Id, C: Id> Id for (A, B, C) {
    fn to_key_text(&self) -> String {
        leading_part(&self.0.to_key_text()) + &leading_part(&self.1.to_key_text()) + &self.2.to_key_text()
    }

    fn from_key_text(text: &str) -> Option<Self> {
        <(A, (B, C))>::from_key_text(text).map(|(first, (second, third))| (first, second, third))
    }
}

/// Returns the text of a part that another one follows, with the separator. The separator sorts before every character
/// of the part, so `"a"` comes before `"a b"`.
pub(super) fn leading_part(part: &str) -> String {
    let mut text = String::new();
    for letter in part.chars() {
        if letter <= '$' {
            text += &format!("${:02x}", u32::from(letter));
        } else {
            text.push(letter);
        }
    }
    text + "#"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_sort_like_their_ids_and_read_back() {
        let names = ["", "\0", " ", "#", "$", "$23", "%", "a", "a b", "a#", "a-b", "é"];
        let numbers = [i64::MIN, -10, -9, -1, 0, 2, 10, i64::MAX];
        let ids: Vec<_> = names
            .iter()
            .flat_map(|name| numbers.map(|number| ((*name).to_owned(), number)))
            .collect();
        assert!(ids.is_sorted() && ids.iter().map(Id::to_key_text).is_sorted());
        for id in ids {
            assert_eq!(Id::from_key_text(&id.to_key_text()), Some(id));
        }
    }

    #[test]
    fn triples_and_bytes_sort_like_their_ids_and_read_back() {
        let names = ["", " ", "#", "a", "a b", "a#"].map(str::to_owned);
        let bytes: [&[u8]; 7] = [&[], &[0], &[0, 0], &[0, 255], &[9], &[10], &[255]];
        let mut ids = Vec::new();
        for first in bytes {
            for second in &names {
                ids.extend(names.clone().map(|third| (first.to_vec(), second.clone(), third)));
            }
        }
        assert!(ids.is_sorted() && ids.iter().map(Id::to_key_text).is_sorted());
        for id in ids {
            assert_eq!(Id::from_key_text(&id.to_key_text()), Some(id));
        }
    }

    #[test]
    fn each_id_has_one_fixed_text() {
        assert_eq!(
            ([1, 171], "#".to_owned(), "#".to_owned()).to_key_text(),
            "01ab#$23##"
        );
        assert_eq!(Id::from_key_text("01ab"), Some([1, 171]));
        for text in ["01AB", "+1ab", "01a", "01", "01ab00", "é00"] {
            assert_eq!(<[u8; 2]>::from_key_text(text), None, "{text}");
        }
        assert_eq!(
            ("a b".to_owned(), 7_u8).to_key_text(),
            "a$20b#00000000000000000007"
        );
        assert_eq!((-1_i8).to_key_text(), "-09223372036854775807");
        assert_eq!(u64::from_key_text("18446744073709551615"), Some(u64::MAX));
        assert_eq!(u128::from_key_text(&format!("{}7", "0".repeat(38))), Some(7));
        for text in [
            "",
            "7",
            "+0000000000000000007",
            "-09223372036854775808",
            "00000000000000000256",
        ] {
            assert_eq!(u8::from_key_text(text), None, "{text}");
        }
    }
}
