//! The integration tests that run the program `concord`: its command line, clusters of processes, and `health`.

mod cli;
mod cluster;
#[cfg(target_os = "linux")]
mod health;
mod links;
mod process;
mod workers;
