//! Writes, their conditions and their answers.

pub use crate::answer::{Deleted, DeletedMany, Incremented, Touched, TouchedMany, Written, WrittenMany};
pub use crate::concord::{
    Compact, Conditional, Configure, Delete, DeleteMany, Increment, IntoValue, Item, Only, Put, PutMany,
    Stores, Touch, TouchMany, Write, WriteKind,
};
