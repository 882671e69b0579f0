//! Invalidates the stamps that a killed owner has left. Every node does that, with `shared` or without (ADR 149).
//!
//! Not here: what a stamp is, and who gets one (`concord-handle`).

use std::path::Path;

use crate::os;

/// The file of stamps in a data directory.
pub const STAMPS: &str = "stamps";

/// I6: empties the file, because clients have it open. The caller has the lock of the directory, and has applied nothing.
pub(super) fn invalidate(data_dir: &Path) {
    let path = data_dir.join(STAMPS);
    // If this fails, clients still see that the file has lost the lock of its owner.
    drop(os::truncate(&path));
    drop(std::fs::remove_file(path));
}
