//! Internal to Concord: use `concord-kv` or `concord-handle` instead. Looks names up, and keeps their last addresses, so that
//! a failing name server stops nothing that was running. It opens no connection.

mod resolver;

pub use resolver::{LOOKUP_TIMEOUT, LookupError, Resolver};
