//! The types of rows to which the store can add.

/// The type of a row that [`Tx::add`](super::Tx::add) can change: `i64` or `u64`. The store knows no narrower type, so a sum
/// could leave its range.
pub trait Counter: TryInto<i64> + sealed::Sealed {}

impl Counter for i64 {}
impl Counter for u64 {}

mod sealed {
    /// Prevents other implementations of [`super::Counter`].
    pub trait Sealed {}
    impl Sealed for i64 {}
    impl Sealed for u64 {}
}
