//! Keeps the history for the watches of etcd's clients, which expect no automatic compaction.
//!
//! After a reconnection, such a client continues behind its last event, however old that is. Many give up if it is
//! compacted. So a watch removes the default bounds of age and revisions, and leaves that of bytes. A client that
//! compacts removes that one too, if the store has a limit. Bounds that an operator has chosen stay.

use std::sync::Arc;

use concord_core::settings::{Compaction, Settings, SettingsChange};
use concord_kv::interface::Caller;
use concord_kv::{Concord, Error};
use concord_raft::tasks::spawn_alone;
use tokio::sync::Mutex;

/// What a watch leaves of the default bounds.
const ONLY_BYTES: Compaction = Compaction {
    keep_ms: None,
    keep_revisions: None,
    ..Settings::INITIAL.compaction
};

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
        spawn_alone(async move {
            if let Err(error) = remove_default_bounds(&node).await {
                tracing::debug!(%error, "cannot change the settings of the history for clients of etcd");
            }
            drop(turn);
        });
    }

    /// Removes all default bounds, because a client compacts. After a failure, the next compaction tries again.
    pub(crate) async fn leave_to_client(&self, concord: &Concord) {
        let _turn = self.0.lock().await;
        if let Err(error) = remove_bound_of_bytes(&concord.on_behalf_of(Caller::Embedder)).await {
            tracing::debug!(%error, "cannot change the settings of the history for clients of etcd");
        }
    }
}

fn has_default_bounds(settings: &Settings) -> bool {
    settings.compaction == Settings::INITIAL.compaction
}

async fn remove_default_bounds(node: &Concord) -> Result<(), Error> {
    // The view of this node may lack a change by an operator.
    let settings = node.settings().await?.into_inner();
    if has_default_bounds(&settings) && replace_bounds(node, settings.compaction, ONLY_BYTES).await? {
        tracing::info!("a client of etcd watches keys: from now on, only its size limits the history");
    }
    Ok(())
}

async fn remove_bound_of_bytes(node: &Concord) -> Result<(), Error> {
    let settings = node.settings().await?.into_inner();
    let has_limit = node
        .service()
        .node()
        .published()
        .view
        .size()
        .limit_bytes
        .is_some();
    let none = Compaction {
        keep_bytes: None,
        ..ONLY_BYTES
    };
    if has_limit
        && (has_default_bounds(&settings) || settings.compaction == ONLY_BYTES)
        && replace_bounds(node, settings.compaction, none).await?
    {
        tracing::info!(
            "a client of etcd compacts: from now on, Concord compacts only when the store is nearly full"
        );
    }
    Ok(())
}

/// Replaces the bounds of the history, unless an operator has changed them since the read. Returns whether they are `new`.
async fn replace_bounds(node: &Concord, read: Compaction, new: Compaction) -> Result<bool, Error> {
    let change = SettingsChange::NONE.compaction(new).if_compaction(read);
    let (settings, _) = node.change_settings(change, None, node.request_timeout()).await?;
    Ok(settings.compaction == new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn settings_that_an_operator_changes_after_the_read_stay() {
        let db = Concord::open(concord_kv::Config::temporary()).await.unwrap();
        let read = Settings::INITIAL.compaction;
        let mut chosen = Settings::INITIAL;
        chosen.compaction.keep_bytes = Some(1 << 30);
        db.configure(chosen).await.unwrap();
        assert!(!replace_bounds(&db, read, ONLY_BYTES).await.unwrap());
        assert_eq!(db.settings().await.unwrap().into_inner(), chosen);

        (chosen.value_bytes_max, chosen.compaction) = (9, read);
        db.configure(chosen).await.unwrap();
        assert!(replace_bounds(&db, read, ONLY_BYTES).await.unwrap());
        let after = db.settings().await.unwrap();
        assert_eq!((after.value_bytes_max, after.compaction), (9, ONLY_BYTES));
        db.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_client_that_compacts_removes_only_default_bounds() {
        let db = Concord::open(concord_kv::Config::temporary()).await.unwrap();
        db.set_store_limit(Some(1 << 30)).await.unwrap();
        let [none, chosen] = [None, Some(1 << 24)].map(|keep_bytes| Compaction {
            keep_bytes,
            ..ONLY_BYTES
        });
        for (compaction, after) in [
            (Settings::INITIAL.compaction, none),
            (ONLY_BYTES, none),
            (chosen, chosen),
        ] {
            db.configure(Settings {
                compaction,
                ..Settings::INITIAL
            })
            .await
            .unwrap();
            History::default().leave_to_client(&db).await;
            assert_eq!(db.settings().await.unwrap().compaction, after);
        }
        db.shutdown().await.unwrap();
    }
}
