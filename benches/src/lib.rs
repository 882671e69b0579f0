//! The load generator, and the comparisons with other servers. The benchmarks of `cargo bench` are in `concord-criterion`.

#[cfg(feature = "generator")]
pub mod capacity;
#[cfg(feature = "generator")]
pub mod compare;
#[cfg(feature = "generator")]
pub mod far;
#[cfg(feature = "generator")]
pub mod features;
#[cfg(feature = "generator")]
pub mod instructions;
#[cfg(feature = "generator")]
pub mod load;
#[cfg(feature = "generator")]
pub mod past;
#[cfg(feature = "generator")]
pub mod writers;

pub use concord_criterion::{fixture, random};
