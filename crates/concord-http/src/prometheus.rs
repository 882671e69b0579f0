//! The metrics of the HTTP listener for Prometheus. The node defines all families, and writes their text.

mod http;

pub use concord_kv::interface::prometheus::{Family, Kind, families};

pub(crate) use self::http::{Connected, HttpStats};
