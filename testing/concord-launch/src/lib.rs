//! Only for Concord's own tests and tools: programs use the feature `testing` of `concord-kv`. Starts nodes as child
//! processes on this machine, for tests, benchmarks and `cargo xtask`.
//!
//! Not here: clients and readiness. This crate depends on no other crate of Concord, so that `xtask` builds quickly.

mod host;
mod process;
mod seat;

pub use rustix::process::{Pid, Signal};

pub use self::host::{end_of_log, free_address, open_log, write_private};
pub use self::process::{Process, isolated};
pub use self::seat::{Form, SECRET_FILE, Seat};
