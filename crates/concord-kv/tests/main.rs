//! The integration tests of this crate. They are one program, because each program takes seconds to compile and link.
//! Tests that need a process of their own are listed in `Cargo.toml`.

mod certificates;
mod from_archive;
mod memory;
mod metrics;
mod operated;
mod policy_changes;
mod readers;
mod recovery;
mod tenant_errors;
mod testing;
