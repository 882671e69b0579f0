//! Bugs and delays for the processes of the test of histories. Only the tests of this crate contain them.
//!
//! The simulator has no shared directory, so these are no mutants. The races last microseconds. Delays therefore widen
//! them, with a bug and without one.

use std::fs::{self, File};
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use concord_node::directory::STAMPS;
use serde::{Deserialize, Serialize};

const DELAY: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) enum Bug {
    ClearAfterPublishing,
    GrantWithoutComparison,
    KeepStampsAtTakeover,
}

/// How a process behaves as an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) enum Behaviour {
    Correct,
    Faulty(Bug),
}

/// Empty in the process of any other test.
pub(super) static BEHAVIOUR: OnceLock<Behaviour> = OnceLock::new();

pub(super) fn has(bug: Bug) -> bool {
    BEHAVIOUR.get() == Some(&Behaviour::Faulty(bug))
}

/// Runs between a read and its grant.
pub(super) async fn delay_answer() {
    if BEHAVIOUR.get().is_some() {
        // tidy-allow(sleep): it widens a race, and nothing relies on its length
        tokio::time::sleep(DELAY).await;
    }
}

/// Runs before a publication clears its stamps.
pub(super) fn before_clearing(publish: &dyn Fn()) {
    if has(Bug::ClearAfterPublishing) {
        publish();
    }
    if BEHAVIOUR.get().is_some() {
        // tidy-allow(sleep): it widens a race, and nothing relies on its length
        std::thread::sleep(DELAY);
    }
}

/// Runs before a node starts. A file under another name keeps its stamps for those who have it open.
pub(in crate::concord) fn before_takeover(directory: &Path) {
    if !has(Bug::KeepStampsAtTakeover) {
        return;
    }
    let path = directory.join(STAMPS);
    let Ok(file) = File::open(&path) else { return };
    // Python would notice a file without any name.
    fs::rename(&path, path.with_extension("kept")).unwrap();
    file.lock().unwrap();
    std::mem::forget(file);
}
