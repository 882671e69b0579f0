//! The data of the benchmarks that `cargo bench` runs. This package does not depend on the server (ADR 87).

pub mod fixture;
pub mod random;
