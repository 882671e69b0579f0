//! Sets the settings of the cluster that the configuration of this node declares, each time the node begins to lead.
//!
//! As in etcd, the values of the leader apply. An administrator can change them until the next election. With
//! `store_within_memory`, the leader also sets them when the memory of the smallest voter changes.

use std::time::Duration;

use concord_core::settings::{Compaction, SettingsChange};
use concord_core::{Command, ReadView, Revision};
use concord_raft::tasks::spawn_alone;
use tokio::time::Instant;

use crate::configuration::config::Config;
use crate::error::Error;
use crate::lifecycle::local::{LocalNode, Readiness, WeakNode};
use crate::requests::compression::CompressionMode;

/// The interval between two checks whether this node leads.
const LOOK: Duration = Duration::from_millis(250);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(10);

/// The declared settings. `None`: no change.
#[derive(Clone, Copy, Debug)]
struct Declared {
    keep_history: Option<Compaction>,
    store_bytes_max: Option<u64>,
    store_within_memory: bool,
    /// The interval at which the leader compacts, and the number of revisions that it keeps.
    compaction: Option<(Duration, u64)>,
}

/// Starts the task, unless nothing is declared. It ends with the node.
pub(crate) fn start(node: &LocalNode, config: &Config) {
    let declared = Declared::of(config);
    if declared.keep_history.is_none() && declared.store_bytes_max.is_none() && !declared.store_within_memory
    {
        return;
    }
    let (mut stopped, node) = (node.service().node().stopped(), node.downgrade());
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            () = declared.keep(node) => {}
        }
    });
}

impl Declared {
    fn of(config: &Config) -> Self {
        let mut keep_history = config.keep_history;
        let compaction = config
            .compaction_interval
            .and_then(|interval| Some((interval, keep_history.as_mut()?.keep_revisions.take()?)));
        Self {
            keep_history,
            store_bytes_max: config.store_bytes_max,
            store_within_memory: config.store_within_memory,
            compaction,
        }
    }

    /// Returns the largest limit that the memory of the voters allows, if that matters.
    fn capacity(self, view: &ReadView) -> Option<u64> {
        view.capacities()
            .map(|(_, bytes)| bytes)
            .min()
            .filter(|_| self.store_within_memory)
    }

    async fn keep(self, weak: WeakNode) {
        let (mut done_in, mut compacted_at) = (None, Instant::now());
        while let Some(node) = weak.upgrade() {
            let (status, mut pause) = (node.service().node().status(), LOOK);
            let leads = status.leader == Some(status.node_id);
            let situation = (
                status.term,
                self.capacity(&node.service().node().published().view),
            );
            if leads && done_in != Some(situation) && node.readiness_of(&status) == Readiness::Ready {
                match self.set(&node).await {
                    Ok(()) => done_in = Some(situation),
                    Err(error) => {
                        tracing::warn!(%error, "cannot set cluster.keep_history or cluster.store_bytes_max");
                        pause = PAUSE;
                    }
                }
            }
            if let Some((interval, revisions)) = self.compaction
                && compacted_at.elapsed() >= interval
            {
                compacted_at = Instant::now();
                if leads && let Err(error) = compact(&node, revisions).await {
                    tracing::warn!(%error, "cannot compact the history; the next interval tries again");
                }
            }
            drop(node);
            tokio::time::sleep(pause).await;
        }
    }

    async fn set(self, node: &LocalNode) -> Result<(), Error> {
        let (service, plan) = (node.service(), node.read_plan());
        let settings = service
            .node()
            .read(&plan, Instant::now() + plan.timeout)
            .await?
            .view
            .settings();
        if let Some(history) = self
            .keep_history
            .filter(|history| *history != settings.compaction)
        {
            let change = SettingsChange::NONE.compaction(history);
            let request = service
                .settings_request(change, Instant::now() + plan.timeout)
                .await?;
            service
                .perform(node.caller(), request, CompressionMode::Configured, plan.timeout)
                .await?;
        }
        self.set_limit(node).await
    }

    async fn set_limit(self, node: &LocalNode) -> Result<(), Error> {
        let latest = node.service().node().published();
        let size = latest.view.size();
        let configured = size.limit_bytes.filter(|_| size.limited_by.is_none());
        let mut limit = self.store_bytes_max.or(configured);
        if let Some((wanted, capacity)) = limit.zip(self.capacity(&latest.view))
            && wanted > capacity
        {
            tracing::warn!(
                "lowered the limit of the store from {} MiB to {} MiB, which the memory of the smallest voter holds",
                wanted >> 20,
                capacity >> 20
            );
            limit = None;
        }
        if limit != configured {
            node.set_store_limit(limit).await?;
        }
        Ok(())
    }
}

/// Compacts the history to this number of revisions.
async fn compact(node: &LocalNode, revisions: u64) -> Result<(), Error> {
    let service = node.service();
    let revision = Revision::new(service.revision().get().saturating_sub(revisions));
    if revision > service.node().published().view.compact_revision() {
        let (command, timeout) = (Command::Compact { revision }, node.read_plan().timeout);
        service
            .perform(node.caller(), command, CompressionMode::Configured, timeout)
            .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_declared_history_replaces_that_of_the_cluster() {
        let all = Compaction {
            keep_ms: None,
            keep_revisions: None,
            keep_bytes: None,
        };
        let mut config = Config::temporary();
        config.keep_history = Some(all);
        let node = crate::open(config).await.unwrap();
        let mut views = node.service().node().views();
        while views.load().view.settings().compaction != all {
            let changed = tokio::time::timeout(Duration::from_secs(60), views.changed());
            assert!(changed.await.is_ok());
        }
        // Equal settings are not written again.
        let revision = node.service().revision();
        let declared = Declared {
            keep_history: Some(all),
            ..Declared::of(&Config::temporary())
        };
        declared.set(&node).await.unwrap();
        assert_eq!(node.service().revision(), revision);
        node.shutdown().await.unwrap();
    }
}
