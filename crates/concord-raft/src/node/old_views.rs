//! The methods of a node for [old views](crate::storage::old_views).

use concord_core::machine::Machine;
use tokio::sync::watch;

use super::Node;
use crate::storage::old_views::{OldChunks, Yields};

impl<M: Machine> Node<M> {
    /// Returns the snapshot chunks of a recent view, for a reader that may be slow. The caller must drop the view. `work`
    /// is the subject of an error's sentence, such as "the backup".
    #[doc(hidden)]
    pub fn old_chunks(&self, work: &'static str, view: &M::View) -> OldChunks {
        let engine = &self.inner.engine;
        let plan = engine.snapshots.plan_for(M::size_of(view));
        engine.old_views.read::<M>(work, view, Yields::Reader, plan)
    }

    /// Returns for how long the oldest living view has been outdated. `None`: only the latest view is alive.
    #[doc(hidden)]
    pub fn oldest_view_age(&self) -> Option<std::time::Duration> {
        self.inner.engine.old_views.ages.oldest()
    }

    /// Returns a receiver of the memory that only snapshots, checksums and [`Self::old_chunks`] keep.
    #[doc(hidden)]
    pub fn old_views_bytes(&self) -> watch::Receiver<u64> {
        self.inner.engine.old_views.subscribe()
    }
}
