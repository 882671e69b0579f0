//! Checks of a replica directly after each batch that it applies. They also read the change log and the tokens.

use std::any::Any;
use std::sync::Arc;

use concord_auth::Policy;
use concord_checks::guards::Rights;
use concord_checks::leases;
use concord_checks::watches::Watches;
use concord_core::ids::{LogIndex, Revision};
use concord_core::{Machine as _, Store, invariants};
use concord_raft::{AppliedEntry, Observer, SnapshotTaken, Standing};
use parking_lot::Mutex;

use crate::panics;

/// How many entries a store applies between two checks of its invariants.
const CHECKED_EVERY: u64 = 64;

/// The observer of one process.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) seat: usize,
    pub(crate) watches: Watches,
    pub(crate) rights: Arc<Mutex<Rights>>,
    /// The previous batch, and the revision after it.
    pub(crate) previous: Mutex<Option<(LogIndex, Revision)>>,
}

impl Applied {
    fn look(&self, store: &Store) -> Result<(), String> {
        let view = store.view();
        let previous = self.previous.lock().replace((view.applied(), view.revision()));
        // After a gap, the node may have installed a snapshot.
        if let Some((_, before)) = previous.filter(|(batch, _)| batch.get() + 1 == view.applied().get()) {
            leases::look_at_batch(&view, before)?;
        }
        if view.applied().get().is_multiple_of(CHECKED_EVERY) {
            invariants::check(store).map_err(|violation| violation.to_string())?;
        }
        self.rights
            .lock()
            .look(view.revision().get(), view.policy_revision(), || {
                let tokens = Policy::of(&view)
                    .tokens(None, 1_000)
                    .expect("the policy is intact");
                tokens.iter().map(|token| token.id.to_string()).collect()
            });
        self.watches.look(self.seat, &view)
    }
}

impl Observer for Applied {
    fn entry(&self, _: &AppliedEntry) {}

    fn snapshot(&self, _: &SnapshotTaken) {}

    fn standing(&self, _: Standing) {}

    fn machine(&self, machine: &dyn Any) {
        let store = machine.downcast_ref().expect("a node replicates a store");
        if let Err(violation) = self.look(store) {
            panics::violated(format!("{violation}, after entry {}", store.view().applied()));
        }
    }
}
