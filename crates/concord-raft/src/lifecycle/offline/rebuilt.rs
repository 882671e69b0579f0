//! Rebuilds a machine from a snapshot and log entries, without a node.

use std::path::Path;
use std::sync::Arc;

use concord_core::batch::Batch;
use concord_core::ids::{LogIndex, NodeId, Term};
use concord_core::machine::{Machine, Meta};

use crate::consensus::adapter::state_machine::recover;
use crate::consensus::versions;
use crate::ports::Disk;
use crate::storage::identity::{self, LOG, SNAPSHOTS};
use crate::storage::log::{Host, Survey};
use crate::storage::snapshot_store::SnapshotStore;
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId, Membership, Payload};

/// A machine that is being rebuilt.
pub(super) struct Rebuilt<M> {
    pub(super) machine: M,
    pub(super) applied: Option<LogId>,
    /// The last entry of the snapshot.
    pub(super) snapshot: Option<LogId>,
    /// The cluster that the snapshot names.
    pub(super) cluster_id: Option<u128>,
    pub(super) membership: Membership,
    pub(super) unconfirmed_entries: u64,
    pub(super) unconfirmed_requests: u64,
}

impl<M: Machine> Rebuilt<M> {
    /// Begins before the first entry.
    pub(super) fn empty() -> Self {
        Self {
            machine: M::empty(),
            applied: None,
            snapshot: None,
            cluster_id: None,
            membership: Membership::default(),
            unconfirmed_entries: 0,
            unconfirmed_requests: 0,
        }
    }

    /// Begins with the newest snapshot, if there is one. It must belong to the cluster, if that is known.
    pub(super) fn from_snapshot(
        root: &Path,
        disk: &Arc<dyn Disk>,
        cluster_id: Option<u128>,
    ) -> Result<Self, StorageError> {
        // A folder such as `damaged` lacks this one if its node had no snapshot. The replay notices a missing snapshot.
        let folder = root.join(SNAPSHOTS);
        if !identity::has_files(&**disk, &folder)? {
            return Ok(Self::empty());
        }
        let store = SnapshotStore::as_is(&folder, Arc::clone(disk));
        let Some(file) = store.newest()? else {
            return Ok(Self::empty());
        };
        let header = file.header();
        if let Some(expected) = cluster_id.filter(|expected| *expected != header.cluster_id) {
            return Err(StorageError::Foreign {
                file: file.path().to_path_buf(),
                found: header.cluster_id,
                expected,
            });
        }
        Ok(Self {
            machine: recover::restore::<M>(&file, Host::Thread, M::NEWEST)?,
            applied: header.last_log_id,
            snapshot: header.last_log_id,
            cluster_id: Some(header.cluster_id),
            membership: header.membership.membership().clone(),
            ..Self::empty()
        })
    }

    /// Returns the log index of the entry to apply next.
    pub(super) fn next_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index.saturating_add(1))
    }

    /// Applies all entries that an intact log has after the snapshot.
    pub(super) fn replay(&mut self, root: &Path, log: &Survey) -> Result<(), StorageError> {
        let (first, end) = (self.next_index(), log.last.map_or(0, |last| last.index + 1));
        if first >= end {
            return Ok(());
        }
        let start = log.reader.readable().start;
        if start > first {
            let what = format!("entry {first} and later ones are neither in the log nor in a snapshot");
            return Err(StorageError::corrupt(&root.join(LOG), 0, what));
        }
        for piece in log
            .reader
            .pieces_blocking(first.saturating_sub(1).max(start)..end)
        {
            for entry in piece? {
                if entry.log_id.index >= first {
                    self.apply(root, entry, log.committed)?;
                } else if self.is_replaced(entry.log_id) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns whether the snapshot replaces a log that has this entry at the end of the snapshot. The node has then
    /// received the snapshot, and has stopped before it removed the entries of a former leader.
    pub(super) fn is_replaced(&self, in_log: LogId) -> bool {
        self.snapshot != Some(in_log)
    }

    /// Applies the next entry. `committed` is the last entry that is known to be committed.
    pub(super) fn apply(
        &mut self,
        root: &Path,
        entry: Entry,
        committed: Option<LogId>,
    ) -> Result<(), StorageError> {
        let log_id = entry.log_id;
        let batch = batch_of(root, &entry)?;
        self.applied = Some(log_id);
        if committed.is_none_or(|committed| log_id.index > committed.index) {
            self.unconfirmed_entries += 1;
            self.unconfirmed_requests += batch.as_ref().map_or(0, requests);
        }
        if let Payload::Membership(membership) = entry.payload {
            self.membership = membership;
        }
        let Some(batch) = batch else { return Ok(()) };
        let meta = Meta {
            index: LogIndex::new(log_id.index),
            term: Term::new(log_id.leader_id.term),
        };
        drop(self.machine.apply(meta, &batch));
        match versions::newer(&self.machine, M::NEWEST) {
            None => Ok(()),
            Some(needs) => Err(StorageError::NewerMachine {
                file: root.join(LOG),
                what: format!("the log after entry {}", log_id.index),
                needs,
                known: M::NEWEST,
            }),
        }
    }

    pub(super) fn members(&self) -> Vec<(NodeId, String)> {
        let nodes = self.membership.nodes();
        nodes
            .map(|(id, peer)| (NodeId::new(*id), peer.address.clone()))
            .collect()
    }
}

/// Decodes the batch of an entry, if it has one.
pub(super) fn batch_of(root: &Path, entry: &Entry) -> Result<Option<Batch>, StorageError> {
    let Payload::Normal(batch) = &entry.payload else {
        return Ok(None);
    };
    Batch::decode(batch.bytes()).map(Some).map_err(|error| {
        let what = format!("entry {} cannot be read: {error}", entry.log_id.index);
        StorageError::corrupt(&root.join(LOG), 0, what)
    })
}

/// Returns the number of requests in a batch.
pub(super) fn requests(batch: &Batch) -> u64 {
    batch.groups.iter().map(|group| group.requests.len() as u64).sum()
}
