//! Sets the settings of the cluster that the configuration of this node declares, each time the node begins to lead.
//!
//! As in etcd, the values of the leader apply. An administrator can change them until the next election.

use std::time::Duration;

use concord_kv::cluster::Compaction;

use crate::{Concord, Config, Error, Readiness};

/// The interval between two checks whether this node leads.
const LOOK: Duration = Duration::from_millis(250);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(10);

/// The declared settings. `None`: no change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Declared {
    keep_history: Option<Compaction>,
    store_bytes_max: Option<u64>,
}

impl Declared {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            keep_history: config.keep_history,
            store_bytes_max: config.store_bytes_max,
        }
    }

    /// Runs until it is aborted, unless nothing is declared.
    pub(super) async fn keep(self, concord: Concord) {
        let mut done_in = None;
        while self.keep_history.is_some() || self.store_bytes_max.is_some() {
            let status = concord.service().node().status();
            let leads = status.leader == Some(status.node_id);
            if leads && done_in != Some(status.term) && concord.readiness_of(&status) == Readiness::Ready {
                match self.set(&concord).await {
                    Ok(()) => done_in = Some(status.term),
                    Err(error) => {
                        tracing::warn!(%error, "cannot set cluster.keep_history or cluster.store_bytes_max");
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    async fn set(self, concord: &Concord) -> Result<(), Error> {
        let mut settings = *concord.settings().await?;
        if let Some(history) = self
            .keep_history
            .filter(|history| *history != settings.compaction)
        {
            settings.compaction = history;
            concord.configure(settings).await?;
        }
        if self.store_bytes_max.is_some() {
            concord.set_store_limit(self.store_bytes_max).await?;
        }
        Ok(())
    }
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
        let declared = Declared::of(&config);
        let db = Concord::open(config).await.unwrap();
        declared.set(&db).await.unwrap();
        assert_eq!(db.settings().await.unwrap().compaction, all);
        // Equal settings are not written again.
        let revision = db.revision();
        declared.set(&db).await.unwrap();
        assert_eq!(db.revision(), revision);
        db.shutdown().await.unwrap();
    }
}
