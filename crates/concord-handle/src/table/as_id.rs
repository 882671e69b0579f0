//! What a keyed table and its mirror accept as an id, and `starting_with` as its leading parts.
//!
//! Each trait has a parameter `M`, which the compiler infers. It keeps implementations apart that would otherwise
//! overlap: the standard library could one day let `&str` borrow as a `String`. ADR 103 gives the reasons.

use std::borrow::Borrow;

use self::sealed::{Borrowed, One, Sealed, Slice, Two};
use super::id::{Id, leading_part};

/// An argument that names an id of the type `K`.
///
/// | `K` | arguments |
/// | --- | --- |
/// | any | `K`, `&K`, and other types with `Borrow<K>` |
/// | `String` | also `&str` |
/// | `Vec<u8>` | also `&[u8]` and `&[u8; N]` |
///
/// The compiler infers `M`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an id of the type `{K}`",
    note = "in a pair or a triple, a `String` cannot be a `&str`: use `to_owned()`"
)]
pub trait AsId<K, M>: Sealed<K, M> {}

#[diagnostic::do_not_recommend]
impl<K, M, I: Sealed<K, M>> AsId<K, M> for I {}

/// The first part of a pair or a triple `K`, or the first two parts of a triple as a pair. Each part is an [`AsId`].
#[diagnostic::on_unimplemented(message = "`{Self}` is not the leading part of an id of the type `{K}`")]
pub trait IdPrefix<K, M>: sealed::Leading<K, M> {}

#[diagnostic::do_not_recommend]
impl<K, M, I: sealed::Leading<K, M>> IdPrefix<K, M> for I {}

mod sealed {
    //! The methods of the traits, and the values of their parameter `M`.

    use std::marker::PhantomData;

    /// The method of [`super::AsId`].
    pub trait Sealed<K, M> {
        /// Returns the text of the id.
        fn id_text(&self) -> String;
    }

    /// The method of [`super::IdPrefix`].
    pub trait Leading<K, M> {
        /// Returns the text with which exactly the ids with these parts start.
        fn leading_text(&self) -> String;
    }

    /// The argument borrows as the id.
    #[derive(Debug)]
    #[non_exhaustive]
    pub enum Borrowed {}

    /// The argument is a slice of text or bytes.
    #[derive(Debug)]
    #[non_exhaustive]
    pub enum Slice {}

    /// The argument is one leading part.
    #[derive(Debug)]
    pub struct One<M>(PhantomData<M>);

    /// The argument is two leading parts.
    #[derive(Debug)]
    pub struct Two<M, N>(PhantomData<(M, N)>);
}

impl<K: Id, I: Borrow<K>> Sealed<K, Borrowed> for I {
    fn id_text(&self) -> String {
        self.borrow().to_key_text()
    }
}

impl Sealed<String, Slice> for &str {
    fn id_text(&self) -> String {
        (*self).to_owned()
    }
}

impl Sealed<Vec<u8>, Slice> for &[u8] {
    fn id_text(&self) -> String {
        const_hex::encode(self)
    }
}

impl<const N: usize> Sealed<Vec<u8>, Slice> for &[u8; N] {
    fn id_text(&self) -> String {
        const_hex::encode(*self)
    }
}

impl<A, B, M, I: Sealed<A, M>> sealed::Leading<(A, B), One<M>> for I {
    fn leading_text(&self) -> String {
        leading_part(&self.id_text())
    }
}

impl<A, B, C, M, I: Sealed<A, M>> sealed::Leading<(A, B, C), One<M>> for I {
    fn leading_text(&self) -> String {
        leading_part(&self.id_text())
    }
}

impl<A, B, C, M, N, I: Sealed<A, M>, J: Sealed<B, N>> sealed::Leading<(A, B, C), Two<M, N>> for (I, J) {
    fn leading_text(&self) -> String {
        leading_part(&self.0.id_text()) + &leading_part(&self.1.id_text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text<K, M>(id: impl AsId<K, M>) -> String {
        id.id_text()
    }

    fn leading<K, M>(parts: impl IdPrefix<K, M>) -> String {
        parts.leading_text()
    }

    #[test]
    fn an_id_is_a_value_a_reference_or_a_str() {
        fn generic<K: Id>(id: impl Borrow<K>) -> String {
            text::<K, _>(id)
        }
        let name = "ada".to_owned();
        for text in [
            text::<String, _>("ada"),
            text::<String, _>(&name),
            generic::<String>(&name),
        ] {
            assert_eq!(text, "ada");
        }
        assert_eq!(text::<(String, String), _>(("a".into(), "b".into())), "a#b");
        assert_eq!(leading::<(String, u8), _>("a b"), "a$20b#");
    }

    #[test]
    fn slices_and_leading_parts_have_the_text_of_their_ids() {
        assert_eq!(text::<Vec<u8>, _>(b"\0\xff"), vec![0, 255].to_key_text());
        assert_eq!(text::<Vec<u8>, _>("a".as_bytes()), "61");
        assert_eq!(leading::<(String, String, u8), _>("#"), "$23#");
        assert_eq!(leading::<(String, String, u8), _>(("#", " ")), "$23#$20#");
    }
}
