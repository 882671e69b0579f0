//! The stores, each used as its manual advises. Those other than Concord hold the rows as JSON.

pub(crate) mod concord;
pub(crate) mod redb;
pub(crate) mod sqlite;
