//! What a data directory declares and records, and what each process may do with it (I30, I34, ADR 143).
//!
//! ```text
//!   a node starts ─▶ Ownership ─▶ program.json, running.json
//!                                          │
//!   an Opener ──▶ Survey ──────────────────┴─┬─ own:  the node, with what the directory declares
//!                                            ├─ read: the node on a disk that keeps its writes in memory
//!                                            └─ neither
//! ```
//!
//! Not here: the socket of a shared directory, and the search for its owner (`concord-handle`). The formats are in
//! `docs/internals/shared-directory.md`.

mod access;
mod applied;
mod backup_folder;
mod choice;
mod copy;
mod fence;
mod guests;
mod locks;
mod manifest;
mod overlay;
mod ownership;
mod presence;
mod reader;
mod recorded;
mod rule;
pub mod server;
mod settings_file;
mod stamps;
mod survey;
mod unused;

pub use self::access::{LastOwner, Refusal};
pub use self::applied::lacking_safeguards;
pub use self::backup_folder::accept_backup_folder;
pub use self::copy::accept_move;
pub use self::guests::GuestDeclaration;
pub use self::locks::{GuestLock, HeldFile, is_locked};
pub use self::manifest::{ProgramState, forget_cluster, program_state};
pub use self::ownership::open;
pub use self::presence::check_other_views;
pub use self::reader::{Fingerprint, Time};
pub use self::settings_file::{SETTINGS_FILE, settings_id};
pub use self::stamps::STAMPS;
pub use self::survey::Survey;
pub use crate::configuration::settings::opener::Opener;
pub use crate::configuration::settings::role::Role;
pub use crate::os::boot_id;
