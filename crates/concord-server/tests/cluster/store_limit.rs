//! A cluster at the limit of its store.
