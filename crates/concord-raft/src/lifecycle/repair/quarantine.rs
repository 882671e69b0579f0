//! Decides whether the data of a damaged member may be set aside, and which identity its directory gets next.
//! [`set_aside`] moves the files.

use std::path::PathBuf;
use std::sync::Arc;

use concord_core::ids::NodeId;

use super::findings::{Findings, unless_damaged};
use super::{RepairError, Settings};
use crate::generation;
use crate::ports::Entropy;
use crate::storage::identity::{self, ANY_CLUSTER, DAMAGED, LOG, RejoinState, Stored, set_aside};
use crate::storage::removed_ids::RemovedIds;
use crate::storage_error::StorageError;

pub(super) fn run(
    found: &Findings<'_>,
    settings: Settings,
    entropy: &dyn Entropy,
) -> Result<PathBuf, RepairError> {
    let (root, disk) = (found.root, &**found.disk);
    let (directory, saved) = (root.to_path_buf(), root.join(DAMAGED));
    let is_returning = match &found.stored {
        Some(stored) if stored.identity.cluster_id.is_some() => false,
        Some(stored) if stored.returns_to.is_some() => true,
        Some(_) => return Err(RepairError::NoMember { directory }),
        None => has_no_data(found)? && identity::has_files(disk, &saved)?,
    };
    if is_returning {
        // The node has received nothing yet, so the data from before stays: it may still be needed.
        let mut stored = match &found.stored {
            Some(stored) => stored.clone(),
            None => successor(&Findings::read(&saved, found.disk)?, settings, entropy),
        };
        set_aside::move_old_files(root, disk, &mut stored)?;
        set_aside::clear(disk, root)?;
        stored.write(disk, root)?;
        return Ok(saved);
    }
    if !has_other_copy(found, settings)? {
        return Err(RepairError::OnlyCopy { directory });
    }
    set_aside::replace_identity(root, disk, successor(found, settings, entropy))?;
    Ok(saved)
}

/// Returns whether the directory certainly has neither an entry nor a snapshot.
fn has_no_data(found: &Findings<'_>) -> Result<bool, StorageError> {
    let is_read = found.directory_id.is_some() || !identity::has_files(&**found.disk, &found.root.join(LOG))?;
    Ok(is_read && found.log.is_blank() && found.snapshots.is_empty())
}

/// Returns whether the other voters are a majority, by the newest membership that is readable.
fn has_other_copy(found: &Findings<'_>, settings: Settings) -> Result<bool, StorageError> {
    let own = node_id(found, settings).map(NodeId::get);
    let Some(membership) = &found.membership else {
        // A member among others becomes the only one by a removal, and then elects itself.
        let removed_ids = unless_damaged(RemovedIds::open(found.root, Arc::clone(found.disk)))?;
        let none_removed = removed_ids.is_some_and(|removed_ids| removed_ids.removed().is_empty());
        let follows = found
            .log
            .vote
            .zip(own)
            .is_some_and(|(vote, own)| vote.leader_id.voted_for != own);
        return Ok(settings.knows_others && (none_removed || follows));
    };
    if found.stored.is_some() && found.member().is_none() {
        // The membership is from before this directory was added, so the node has not caught up yet.
        return Ok(true);
    }
    Ok(membership.get_joint_config().iter().all(|voters| {
        let is_voter = own.is_none_or(|own| voters.contains(&own));
        voters.len().saturating_sub(usize::from(is_voter)) * 2 > voters.len()
    }))
}

fn node_id(found: &Findings<'_>, settings: Settings) -> Option<NodeId> {
    let stored = found.stored.as_ref().map(|stored| stored.identity.node_id);
    stored.or(settings.node_id).or_else(|| Some(found.member()?.0))
}

/// Returns the identity of the next generation. If nothing states the node id, that is a new node with a random one.
fn successor(found: &Findings<'_>, settings: Settings, entropy: &dyn Entropy) -> Stored {
    let (own, stored) = (node_id(found, settings), found.stored.as_ref());
    let store_id = stored.map(|stored| stored.among_peers().store_id);
    let store_id = store_id.or_else(|| Some(found.member()?.1));
    let cluster_id = stored.and_then(|stored| stored.identity.cluster_id);
    let cluster_id = cluster_id.or_else(|| Some(found.snapshot.as_ref()?.header().cluster_id));
    let before = stored.and_then(|stored| stored.rejoin_state.as_ref());
    let rejoin_state = own.map(|own| {
        let members = found.membership.iter().flat_map(|membership| membership.nodes());
        let others = members.filter(|(id, peer)| **id != own.get() && !peer.address.is_empty());
        RejoinState {
            generation: store_id.map_or(1, generation::after),
            was_voter: found.is_voter(own) || before.is_some_and(|before| before.was_voter),
            has_predecessor: store_id.is_some(),
            has_old_files: false,
            addresses: others.map(|(_, peer)| peer.address.clone()).collect(),
        }
    });
    let mut identity = identity::draw(own, entropy);
    if store_id.is_some_and(generation::is_replica) {
        identity.store_id = generation::of_replica(identity.store_id);
    }
    Stored {
        identity,
        returns_to: Some(cluster_id.unwrap_or(ANY_CLUSTER)),
        rejoin_state,
    }
}
