//! Reads the settings of the `concord` program: those of the node, its listeners and its log.
//!
//! ```text
//!   defaults, a TOML file, CONCORD_* variables, flags ─▶ Loader ─▶ Values, with the source of each setting
//! ```
//!
//! Not here: the table of settings and TOML (`concord-node`), and the start of the node (`concord-server`).

mod load;
mod reference;
mod sources;

mod directory;
#[cfg(test)]
mod tests;

pub use self::directory::DirectorySettings;
pub(crate) use self::directory::note_own_file;
pub use self::load::{Loaded, Loader};
pub(crate) use self::load::{Overrides, node_of};
pub(crate) use self::reference::reference;
pub(crate) use self::sources::{bucket, environment, loader};
