//! Repairs a data directory that keeps its node from starting (see [`concord_raft::repair`]), or says what it has lost.

use std::sync::Arc;

use concord_core::Store;
use concord_raft::repair::{self, RepairError, Settings};
use concord_raft::{StartError, StopReason, StorageError, offline};
use futures::FutureExt as _;

use super::{OpenError, OpenErrorKind, blocking};
use crate::configuration::config::{Config, Start};
use crate::lifecycle::local::LocalNode;
use crate::surroundings::{Step, Surroundings};

/// Opens a node. If its data is damaged or outdated, repairs the directory first.
pub(super) async fn open(config: &Config, around: &Arc<dyn Surroundings>) -> Result<LocalNode, OpenError> {
    let mut opened = open_node(config, around).boxed().await;
    if let Err(damage) = &opened
        && may_repair(config, damage)
        && rewrite(config, around, damage).await
    {
        opened = open_node(config, around).boxed().await;
    }
    let damage = match opened {
        Ok(concord) => return Ok(concord),
        Err(damage) => damage,
    };
    let mut may_be_only_copy = !knows_others(config);
    if may_repair(config, &damage) && config.peers.is_some() {
        match set_aside(config, around, &damage).await {
            Some(Ok(())) => return open_node(config, around).boxed().await,
            Some(Err(RepairError::Storage(StorageError::Locked { .. }))) | None => return Err(damage),
            Some(Err(error)) => {
                tracing::error!(%error, "this node cannot replace its data by that of its cluster");
                if matches!(error, RepairError::OnlyCopy { .. }) {
                    around.reached(Step::KeptOnlyCopy);
                    may_be_only_copy = true;
                }
            }
        }
    }
    Err(with_loss(config, around, damage, may_be_only_copy).await)
}

/// Opens a node, and again if the life cycle gives it another identity: once for the cluster, and once for the node id.
async fn open_node(config: &Config, around: &Arc<dyn Surroundings>) -> Result<LocalNode, OpenError> {
    let mut restarts = 0..2;
    loop {
        match super::open_node(config, around).boxed().await {
            Err(OpenError::Start(StartError::Stopped(StopReason::Restart { .. })))
                if restarts.next().is_some() => {}
            opened => return opened,
        }
    }
}

fn may_repair(config: &Config, error: &OpenError) -> bool {
    // The directory is open at this point, so only its mark can be the reason.
    let is_outdated = matches!(error, OpenError::Start(StartError::Directory { .. }));
    config.replace_damaged && (error.kind() == OpenErrorKind::Corrupt || is_outdated)
}

/// Returns whether the settings name other members, or a way to find them.
fn knows_others(config: &Config) -> bool {
    let Some(peers) = &config.peers else {
        return false;
    };
    let own = peers.advertise.as_ref().unwrap_or(&peers.listen);
    if let Start::Seeds(seeds) = &peers.start {
        return seeds.iter().any(|seed| seed != own);
    }
    !matches!(&peers.start, Start::Alone | Start::Wait)
        && !matches!(&peers.start, Start::Join(member) if member == own)
}

/// Rewrites the damaged files if they have lost nothing. Returns whether the node may start now.
async fn rewrite(config: &Config, around: &Arc<dyn Surroundings>, damage: &OpenError) -> bool {
    let (root, disk) = (config.data_dir.clone(), around.disk());
    around.reached(Step::FoundDamage(damage));
    match blocking(around, move || repair::rewrite(&root, &disk)).await {
        Ok(Ok(true)) => {
            tracing::error!(
                ?damage,
                "this node found damage, but its files have lost nothing: it starts again with rewritten files. Check the disk"
            );
            around.reached(Step::Rewritten);
            true
        }
        Ok(Err(error)) => {
            tracing::error!(error = %error.with_cause(), "cannot rewrite the damaged files of this node");
            false
        }
        Ok(Ok(false)) | Err(_) => false,
    }
}

/// Sets the data aside. Returns `None` if the runtime is shutting down.
async fn set_aside(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    damage: &OpenError,
) -> Option<Result<(), RepairError>> {
    around.reached(Step::SetsAside);
    let (root, disk, entropy) = (config.data_dir.clone(), around.disk(), around.entropy());
    let settings = Settings {
        node_id: config.node_id,
        knows_others: knows_others(config),
    };
    let moving = blocking(around, move || {
        repair::set_aside_with(settings, &root, &disk, &*entropy)
    });
    Some(moving.await.ok()?.map(|saved| {
        tracing::error!(
            ?damage,
            saved = %saved.display(),
            "this node cannot use its data: it keeps the files, and gets all data from its cluster again. Check the disk"
        );
    }))
}

/// Adds what is lost, and what to do, to an error that reports damage.
async fn with_loss(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    mut damage: OpenError,
    may_be_only_copy: bool,
) -> OpenError {
    let (OpenError::Storage(StorageError::Corrupt { what: text, .. })
    | OpenError::Start(StartError::Corrupt { reason: text })) = &mut damage
    else {
        return damage;
    };
    let (root, disk) = (config.data_dir.clone(), around.disk());
    // The error names the damage even if the rest of the directory cannot be read.
    if let Ok(Ok(loss)) = blocking(around, move || offline::loss::<Store>(&root, disk)).await {
        let remedy = match (may_be_only_copy, loss.intact) {
            (false, _) => "The other members may have all data: see docs/operations/damaged-data.md",
            (true, Some(_)) => {
                "If this is the only node, restore a backup, or keep the intact data with `concord recover \
                 --force-new-cluster --up-to-damage`. Otherwise see docs/operations/damaged-data.md"
            }
            (true, None) => {
                "If this is the only node, restore a backup. Otherwise see docs/operations/damaged-data.md"
            }
        };
        *text = format!("{text}. In this directory, {loss}. {remedy}");
    }
    damage
}
