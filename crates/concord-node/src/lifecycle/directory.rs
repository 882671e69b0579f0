//! What a data directory records about its program, and what other processes may do with it (I30, ADR 113).
//!
//! ```text
//!   a program starts ──▶ Custody ──▶ program.json, running.json
//!                                          │
//!   a command or a guest ──▶ Survey ──▶ Access ─┬─ own:  the node, with the settings of the program
//!                                               ├─ read: the node on a disk that keeps its writes in memory
//!                                               └─ neither
//! ```
//!
//! Not here: the socket of a shared directory, and the search for its owner (`concord-handle`). The formats are in
//! `docs/internals/shared-directory.md`.

mod access;
mod custody;
mod fence;
mod locks;
mod needs;
mod overlay;
mod presence;
mod reader;
mod record;
mod survey;

pub use self::access::{LastOwner, Opener, Refusal};
pub use self::custody::open;
pub use self::locks::{GuestLock, is_locked};
pub use self::presence::check_other_views;
pub use self::reader::{Fingerprint, Time};
pub use self::record::{ProgramState, forget_cluster, program_state};
pub use self::survey::Survey;
pub use crate::os::boot_id;
