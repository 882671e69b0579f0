//! Internal to Concord: use `concord-kv` or `concord-handle` instead. Provides what all listeners and clients need to
//! connect: the addresses of names, and TLS. It does not know what a connection carries.

pub mod dns;
mod os;
pub mod tls;
