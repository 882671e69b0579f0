//! Keeps the history for the watches of etcd's clients, which expect no automatic compaction.
//!
//! After a reconnection, such a client continues behind its last event, however old that is. Many give up if it is
//! compacted. So a watch removes the default bounds of age and revisions, and leaves that of bytes. Bounds that an
//! operator has chosen stay.

use std::sync::Arc;

use concord_core::settings::{Compaction, Settings};
use concord_kv::interface::Caller;
use concord_kv::{Concord, Error};
use tokio::sync::Mutex;

/// Changes the settings of the history, one attempt at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<()>>);

impl History {
    /// Removes the default bounds in the background, if the cluster has them. After a failure, the next watch tries again.
    pub(super) fn keep(&self, concord: &Concord) {
        let latest = concord.service().node().published();
        if !has_default_bounds(&latest.view.settings()) {
            return;
        }
        let Ok(turn) = Arc::clone(&self.0).try_lock_owned() else {
            return;
        };
        let node = concord.on_behalf_of(Caller::Embedder);
        tokio::spawn(async move {
            if let Err(error) = remove_default_bounds(&node).await {
                tracing::debug!(%error, "cannot change the settings of the history for clients of etcd");
            }
            drop(turn);
        });
    }
}

fn has_default_bounds(settings: &Settings) -> bool {
    settings.compaction == Settings::INITIAL.compaction
}

async fn remove_default_bounds(node: &Concord) -> Result<(), Error> {
    // The view of this node may lack a change by an operator.
    let mut settings = node.settings().await?.into_inner();
    if has_default_bounds(&settings) {
        settings.compaction = Compaction {
            keep_ms: None,
            keep_revisions: None,
            ..settings.compaction
        };
        node.configure(settings).await?;
        tracing::info!("a client of etcd watches keys: from now on, only its size limits the history");
    }
    Ok(())
}
