//! The integration tests of this crate. They are one program, because each program takes seconds to compile and link.

mod backup_files;
mod cluster;
mod crash_images;
mod format_compat;
mod log_suite;
mod snapshot_files;
