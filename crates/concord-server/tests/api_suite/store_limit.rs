//! The limit of the store.
