//! Benchmarks and the load generator.

#[cfg(feature = "generator")]
pub mod capacity;
#[cfg(feature = "generator")]
pub mod compare;
#[cfg(feature = "generator")]
pub mod far;
pub mod fixture;
#[cfg(feature = "generator")]
pub mod instructions;
#[cfg(feature = "generator")]
pub mod load;
#[cfg(feature = "generator")]
pub mod local;
#[cfg(feature = "generator")]
pub mod past;
pub mod random;
#[cfg(feature = "generator")]
pub mod writers;
