//! The integration tests of this crate whose nodes run in the test's process: every interface, and buckets. The tests of
//! the program `concord` are in `processes.rs`.

mod api_suite;
mod operations;
#[expect(dead_code, reason = "only a few of these tests start the program")]
mod process;
#[cfg(feature = "s3")]
mod s3;
mod workers;
