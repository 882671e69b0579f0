//! A data directory for tests and trials that is removed with the last handle of the store.

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};

/// A directory that is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Temporary(PathBuf);

impl Temporary {
    /// Picks an unused name in the directory for temporary files. The node creates the directory itself.
    pub(crate) fn new() -> Self {
        let random = RandomState::new().hash_one(std::process::id());
        Self(std::env::temp_dir().join(format!("concord-{random:016x}")))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // On failure the directory stays, and the system cleans it up like other temporary files.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
