//! `--force-new-cluster` on the data of a node.

use std::error::Error;
use std::sync::Arc;

use concord_core::Store;
use concord_kv::Config;
use concord_kv::interface::directory::check_other_views;
use concord_kv::interface::running_majority;
use concord_raft::StorageError;
use concord_raft::offline::{OfflineError, Survivor, SurvivorFacts, resume_recovery};
use concord_raft::os::{OsClock, OsDisk, OsEntropy};
use concord_raft::ports::Clock as _;

/// Makes the node the only member of a new cluster. A flag that stays in a unit changes nothing at the next start.
pub(super) fn new_cluster(config: &Config) -> Result<(), Box<dyn Error>> {
    let data_dir = &config.data_dir;
    // I30: the lock does not show a node that runs through another mount.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_time()
        .build()?
        .block_on(check_other_views(data_dir, true))?;
    let forced = match Survivor::<Store>::open(data_dir, Arc::new(OsDisk)) {
        Err(OfflineError::Storage(StorageError::HalfRecovered { .. })) => {
            resume_recovery(data_dir, &OsDisk, OsClock.now())?
        }
        Err(error) => return Err(error.into()),
        Ok(survivor) => {
            let facts = survivor.facts();
            if facts.members.iter().all(|(id, _)| *id == facts.identity.node_id) {
                tracing::warn!(
                    "--force-new-cluster changes nothing, because this node is the only member: remove it"
                );
                return Ok(());
            }
            check_cluster_is_lost(config, facts)?;
            survivor.force_new_cluster(OsClock.now(), &OsEntropy)?
        }
    };
    let saved = forced.saved.display();
    tracing::warn!(%saved, "this node is now the only member of a new cluster: remove --force-new-cluster");
    Ok(())
}

/// I14: the other members would continue beside the new cluster.
fn check_cluster_is_lost(config: &Config, facts: &SurvivorFacts) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let running = runtime.block_on(running_majority(config, facts));
    // A lookup in DNS may still run.
    runtime.shutdown_background();
    let Some(addresses) = running? else { return Ok(()) };
    let reason = format!(
        "the cluster of this node still has a majority, at {}. Remove the flag, or stop these members first. Nothing was \
         changed",
        addresses.join(", ")
    );
    Err(reason.into())
}
