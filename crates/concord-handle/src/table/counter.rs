//! Additions to the rows of a table of integers, outside of transactions.

use std::fmt::Display;

use super::{AsId, Id, KeyedTable, Table};
use crate::concord::{Increment, Write};
use crate::error::{Error, ErrorKind};

/// The type of a row that [`Table::add`] and [`Tx::add`](super::Tx::add) can change: `i64` or `u64`. The store knows no
/// narrower type, so a sum could
/// leave its range.
pub trait Counter: TryInto<i64> + sealed::Sealed {}

impl Counter for i64 {}
impl Counter for u64 {}

mod sealed {
    /// Prevents other implementations of [`super::Counter`].
    pub trait Sealed {}
    impl Sealed for i64 {}
    impl Sealed for u64 {}
}

impl<T: Counter> Table<T> {
    /// Adds `delta` to a row, atomically. A row that does not exist counts as 0. Unlike [`Table::update`], concurrent
    /// additions never conflict. The row keeps its deadline or lease.
    ///
    /// Options and errors are those of [`Concord::increment`](crate::Concord::increment). The sum must fit an `i64`, also
    /// in a table of `u64`.
    pub fn add(&self, id: impl Display, delta: T) -> Write<'_, Increment> {
        let increment = |delta| self.concord.increment(self.key(id), delta);
        match delta.try_into() {
            Ok(delta) => increment(delta),
            Err(_) => {
                let message = format!("the number to add must be at most {}", i64::MAX);
                increment(0).rejected(Error::new(ErrorKind::InvalidValue, message))
            }
        }
    }
}

impl<K: Id, T: Counter> KeyedTable<K, T> {
    /// Adds `delta` to a row, atomically: see [`Table::add`].
    pub fn add<M>(&self, id: impl AsId<K, M>, delta: T) -> Write<'_, Increment> {
        self.table.add(id.id_text(), delta)
    }
}
