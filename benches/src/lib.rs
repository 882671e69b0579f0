//! Benchmarks and the load generator.

pub mod capacity;
pub mod compare;
pub mod far;
pub mod fixture;
pub mod load;
pub mod local;
pub mod million;
pub mod random;
