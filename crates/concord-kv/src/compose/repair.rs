//! Decides whether a member with damaged data returns to its cluster as a new member (see [`concord_raft::repair`]), or
//! stops and says what it has lost.

use concord_core::Store;
use concord_raft::os::OsEntropy;
use concord_raft::{StartError, StorageError, offline, repair};

use super::{OpenError, OpenErrorKind, disk};
use crate::config::{Config, Start};

/// Returns whether the other members can replace the data that this error reports as damaged.
pub(super) fn is_possible(config: &Config, error: &OpenError) -> bool {
    // A new member needs a new id, which a fixed one does not allow.
    let is_allowed = config.replace_damaged && config.node_id.is_none();
    error.kind() == OpenErrorKind::Corrupt && is_allowed && knows_others(config)
}

/// Returns whether the settings name other members, or a way to find them.
fn knows_others(config: &Config) -> bool {
    let Some(peers) = &config.peers else {
        return false;
    };
    let own = peers.advertise.as_ref().unwrap_or(&peers.listen);
    match &peers.start {
        Start::Seeds(seeds) => seeds.iter().any(|seed| seed != own),
        Start::Join(member) => member != own,
        Start::Discover => true,
        Start::Alone | Start::Wait => false,
    }
}

/// Sets the damaged data aside. If that is not possible, returns the error that reported the damage.
pub(super) async fn set_aside(config: &Config, damage: OpenError) -> Result<(), OpenError> {
    let (root, disk) = (config.data_dir.clone(), disk(config));
    let moving = tokio::task::spawn_blocking(move || repair::set_aside(&root, &disk, &OsEntropy));
    match moving.await {
        Ok(Ok(saved)) => {
            tracing::error!(
                damage = ?damage,
                saved = %saved.display(),
                "the data of this node is damaged: it returns to its cluster as a new member, and its old data is kept"
            );
            Ok(())
        }
        Ok(Err(repair::RepairError::Storage(StorageError::Locked { .. }))) | Err(_) => Err(damage),
        Ok(Err(error)) => {
            tracing::error!(%error, "the damaged data of this node cannot be replaced by that of its cluster");
            Err(with_loss(config, damage).await)
        }
    }
}

/// Adds what is lost, and what to do, to an error that reports damage.
pub(super) async fn with_loss(config: &Config, mut damage: OpenError) -> OpenError {
    let (OpenError::Storage(StorageError::Corrupt { what: text, .. })
    | OpenError::Start(StartError::Corrupt { reason: text })) = &mut damage
    else {
        return damage;
    };
    let (root, disk) = (config.data_dir.clone(), disk(config));
    // The error names the damage even if the rest of the directory cannot be read.
    if let Ok(Ok(loss)) = tokio::task::spawn_blocking(move || offline::loss::<Store>(&root, disk)).await {
        let remedy = match (knows_others(config), loss.intact) {
            (true, _) => "The other members may have all data: see docs/operations.md, \"Damaged data\"",
            (false, Some(_)) => {
                "If this is the only node, restore a backup, or keep the intact data with `concord recover \
                 --force-new-cluster --up-to-damage`"
            }
            (false, None) => "If this is the only node, restore a backup",
        };
        *text = format!("{text}. In this directory, {loss}. {remedy}");
    }
    damage
}
