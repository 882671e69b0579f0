//! Writes the data directory of a new cluster that starts with existing state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use concord_core::machine::Machine;

use crate::config::LogConfig;
use crate::ports::{Disk, Entropy, PeerIdentity};
use crate::storage::identity::{self, LOG, SNAPSHOTS};
use crate::storage::log::{self, Host, LogOptions};
use crate::storage::snapshot_store::{SnapshotHeader, SnapshotStore};
use crate::storage_error::StorageError;
use crate::types::{LogId, Membership, Peer, StoredMembership, Vote};

/// Draws the identity of a new member of a new cluster. `cluster_id` makes the id of the cluster from random bits.
pub(super) fn draw(
    node_id: Option<concord_core::ids::NodeId>,
    entropy: &dyn Entropy,
    cluster_id: impl FnOnce(u128) -> u128,
) -> PeerIdentity {
    let cluster_id = cluster_id(identity::random_id(entropy));
    PeerIdentity {
        cluster_id: Some(cluster_id),
        ..identity::draw(node_id, entropy)
    }
}

/// Where the log of a new cluster begins.
pub(super) struct Beginning {
    /// The log continues after this entry.
    pub(super) applied: LogId,
    /// The first election uses a later term than this one.
    pub(super) term: u64,
    pub(super) members: Membership,
    /// The entry that counts as the last change of the members.
    pub(super) members_at: LogId,
}

/// Does the same as [`write_beginning`] for a cluster with one member.
pub(super) fn write_state<M: Machine>(
    root: &Path,
    disk: &Arc<dyn Disk>,
    identity: &PeerIdentity,
    applied: LogId,
    view: &M::View,
) -> Result<(), StorageError> {
    let beginning = Beginning {
        applied,
        term: applied.leader_id.term,
        members: only_member(identity)?,
        members_at: applied,
    };
    write_beginning::<M>(root, disk, identity, beginning, view)
}

/// Writes the log and the snapshot durably. The caller writes the identity when everything is in its place.
pub(super) fn write_beginning<M: Machine>(
    root: &Path,
    disk: &Arc<dyn Disk>,
    identity: &PeerIdentity,
    Beginning {
        applied,
        term,
        members,
        members_at,
    }: Beginning,
    view: &M::View,
) -> Result<(), StorageError> {
    let store = SnapshotStore::open(&root.join(SNAPSHOTS), Arc::clone(disk))?;
    let mut writer = store.create(SnapshotHeader {
        cluster_id: identity.cluster_id.unwrap_or_default(),
        last_log_id: Some(applied),
        membership: StoredMembership::new(Some(members_at), members),
    })?;
    for chunk in M::snapshot(view) {
        writer.write(&chunk)?;
    }
    writer.finish()?;
    let segment_bytes = LogConfig::default().segment_bytes;
    let mut options = LogOptions::new(identity.store_id, segment_bytes);
    // Without further threads, the steps have one order, which the simulator needs.
    options.host = Host::Task;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .map_err(|e| StorageError::io("start a runtime for", root, 0, e))?;
    runtime.block_on(async {
        let (mut log, mut handle) = log::open(&root.join(LOG), options, Arc::clone(disk))?;
        log.set_vote(Vote::new(term, identity.node_id.get())).await?;
        log.purge_upto(applied).await?;
        drop(log);
        handle.closed().await;
        Ok::<(), StorageError>(())
    })?;
    disk.sync_dir(root)
        .map_err(|e| StorageError::io("sync directory", root, 0, e))
}

/// Returns the membership of the new cluster. The address is empty: the node announces it when it starts.
fn only_member(identity: &PeerIdentity) -> Result<Membership, StorageError> {
    let id = identity.node_id.get();
    let peer = Peer {
        address: String::new(),
        store_id: identity.store_id,
    };
    let members = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, peer)]));
    members.map_err(|error| StorageError::Misuse {
        what: error.to_string(),
    })
}
