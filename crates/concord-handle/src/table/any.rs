//! What a transaction needs to know of both kinds of table: the types of rows and ids, and the keys.

use std::borrow::Borrow;
use std::fmt::Display;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use concord_core::key::{Key, KeyRange};

use super::{Id, KeyedRow, KeyedTable, Row, Table};
use crate::error::{Error, ErrorKind};

/// A [`Table`] or a [`KeyedTable`], also behind a reference or an `Arc`.
pub trait AnyTable: sealed::Sealed {
    /// The type of the values.
    type Row;
    /// The type of the ids that a list returns.
    type Id: Id;
    /// The type of a row with its id and its revisions: [`Row`] or [`KeyedRow`].
    type Whole;

    /// Returns the prefix of the keys.
    fn prefix(&self) -> &str;

    /// Converts the id of a row to the type of this table.
    #[doc(hidden)]
    fn whole(prefix: &str, row: Row<Self::Row>) -> Result<Self::Whole, Error>;
}

/// A table that takes an `I` as the id of a row.
#[diagnostic::on_unimplemented(message = "`{Self}` is not a table that takes ids of the type `{I}`")]
pub trait TakesId<I>: AnyTable {
    /// Returns the key of a row.
    fn key_of(&self, id: I) -> String;
}

mod sealed {
    use crate::concord::Concord;

    /// Prevents other implementations of [`super::AnyTable`], so that it can gain methods.
    pub trait Sealed {
        /// Returns the handle from which the table was taken.
        fn handle(&self) -> &Concord;
    }

    impl<T> Sealed for super::Table<T> {
        fn handle(&self) -> &Concord {
            &self.concord
        }
    }

    impl<K, T> Sealed for super::KeyedTable<K, T> {
        fn handle(&self) -> &Concord {
            &self.table.concord
        }
    }
}

impl<T> AnyTable for Table<T> {
    type Row = T;
    type Id = String;
    type Whole = Row<T>;

    fn prefix(&self) -> &str {
        &self.prefix
    }

    fn whole(_: &str, row: Row<T>) -> Result<Row<T>, Error> {
        Ok(row)
    }
}

impl<T, I: Display> TakesId<I> for Table<T> {
    fn key_of(&self, id: I) -> String {
        self.key(id)
    }
}

impl<K: Id, T> AnyTable for KeyedTable<K, T> {
    type Row = T;
    type Id = K;
    type Whole = KeyedRow<K, T>;

    fn prefix(&self) -> &str {
        &self.table.prefix
    }

    fn whole(prefix: &str, row: Row<T>) -> Result<KeyedRow<K, T>, Error> {
        KeyedRow::new(prefix, row)
    }
}

impl<K: Id, T, I: Borrow<K>> TakesId<I> for KeyedTable<K, T> {
    fn key_of(&self, id: I) -> String {
        self.key(id)
    }
}

macro_rules! pointers {
    ($($pointer:ty),+) => {$(
        impl<A: AnyTable> sealed::Sealed for $pointer {
            fn handle(&self) -> &crate::concord::Concord {
                A::handle(self)
            }
        }

        impl<A: AnyTable> AnyTable for $pointer {
            type Row = A::Row;
            type Id = A::Id;
            type Whole = A::Whole;

            fn prefix(&self) -> &str {
                A::prefix(self)
            }

            fn whole(prefix: &str, row: Row<A::Row>) -> Result<A::Whole, Error> {
                A::whole(prefix, row)
            }
        }

        impl<I, A: TakesId<I>> TakesId<I> for $pointer {
            fn key_of(&self, id: I) -> String {
                A::key_of(self, id)
            }
        }
    )+};
}
pointers!(&A, Arc<A>);

/// Returns a key without the prefix of its table.
pub(super) fn id_text<'a>(prefix: &str, key: &'a Key) -> Result<&'a str, Error> {
    key.as_str()
        .and_then(|key| key.strip_prefix(prefix))
        .ok_or_else(|| {
            Error::new(
                ErrorKind::InvalidKey,
                format!("{key}: the key is not text that starts with `{prefix}`"),
            )
        })
}

pub(crate) fn parse_id<K: Id>(prefix: &str, text: &str) -> Result<K, Error> {
    K::from_key_text(text).ok_or_else(|| {
        let message = format!(
            "{prefix}{text}: not a key of a table with ids of the type {}",
            std::any::type_name::<K>()
        );
        Error::new(ErrorKind::InvalidKey, message)
    })
}

/// Returns the keys of the ids in a range.
pub(super) fn id_range<K: Id>(prefix: &str, ids: &impl RangeBounds<K>) -> KeyRange {
    let key = |id: &K| format!("{prefix}{}", id.to_key_text());
    let start = match ids.start_bound() {
        Bound::Included(id) => key(id),
        Bound::Excluded(id) => key(id) + "\0",
        Bound::Unbounded => prefix.to_owned(),
    };
    match ids.end_bound() {
        Bound::Included(id) => KeyRange::between(start, key(id) + "\0"),
        Bound::Excluded(id) => KeyRange::between(start, key(id)),
        Bound::Unbounded => KeyRange::from(start).intersection(&KeyRange::prefix(prefix.to_owned())),
    }
}
