//! The integration tests of this crate. They are one program, because each program takes seconds to compile and link.

mod api_suite;
mod cli;
mod cluster;
#[cfg(target_os = "linux")]
mod health;
mod links;
mod process;
mod released_names;
#[cfg(feature = "s3")]
mod s3;
