//! The node ids of removed members, which are never used again.
//!
//! A removed node that returns with its old log could otherwise count towards a quorum twice. Each node records
//! removals durably when it applies them. The node that admits a joining node sends it the list. The replicated
//! membership has no field for removed members. Forgotten members are not recorded here: see [`Record`].
//!
//! File `removed` in the data directory; layout in `docs/internals/log-format.md`.

mod record;

pub(crate) use record::{Listed, Record};

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::NodeId;
use parking_lot::{RwLock, RwLockUpgradableReadGuard};

use crate::codec::Decoder;
use crate::limits;
use crate::mutants::mutant;
use crate::ports::Disk;
use crate::storage::small_file::{self, Kind};
use crate::storage_error::StorageError;
use crate::types::Membership;

const KIND: Kind = Kind {
    magic: *b"CNCRDrmv",
    version: 1,
    bytes_max: limits::REMOVED_FILE_BYTES,
};
pub(crate) const FILE: &str = "removed";

/// The removed node ids that this node knows.
#[derive(Debug)]
pub(crate) struct RemovedIds {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    removed: RwLock<BTreeSet<u64>>,
}

impl RemovedIds {
    /// Reads the ids from the data directory. Blocks.
    pub(crate) fn open(root: &Path, disk: Arc<dyn Disk>) -> Result<Self, StorageError> {
        let path = root.join(FILE);
        let removed = match small_file::read(&*disk, &path, KIND)? {
            Some(body) => decode(&body).map_err(|what| StorageError::corrupt(&path, 0, what))?,
            None => BTreeSet::new(),
        };
        Ok(Self {
            path,
            disk,
            removed: RwLock::new(removed),
        })
    }

    /// Records the members that are in `before` but neither in `after` nor in the record. Durable when it returns.
    /// Blocks only if there is something to record.
    pub(crate) fn observe(
        &self,
        before: &Membership,
        after: &Membership,
        record: &Record,
    ) -> Result<(), StorageError> {
        let gone = before
            .nodes()
            .map(|(id, _)| *id)
            .filter(|id| after.get_node(id).is_none())
            .filter(|id| record.get(*id).is_none() || mutant!("forgotten-member-counts-as-removed"));
        self.note(gone)
    }

    /// Records removed node ids. Durable when it returns.
    pub(crate) fn note(&self, ids: impl IntoIterator<Item = u64>) -> Result<(), StorageError> {
        // Others can read the ids while the file is written, which takes longer the more there are.
        let removed = self.removed.upgradable_read();
        let new: Vec<u64> = ids.into_iter().filter(|id| !removed.contains(id)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let mut grown = removed.clone();
        grown.extend(new);
        small_file::write(&*self.disk, &self.path, KIND, &encode(&grown))?;
        *RwLockUpgradableReadGuard::upgrade(removed) = grown;
        Ok(())
    }

    /// Writes the file again if it is damaged. Returns the damage. Blocks.
    pub(crate) fn rewrite(&self) -> Result<Option<StorageError>, StorageError> {
        let removed = self.removed.upgradable_read();
        match small_file::read(&*self.disk, &self.path, KIND) {
            Err(damage @ StorageError::Corrupt { .. }) => {
                small_file::write(&*self.disk, &self.path, KIND, &encode(&removed)).map(|()| Some(damage))
            }
            read => read.map(|_| None),
        }
    }

    /// Whether a member with this id was removed.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.read().contains(&node.get())
    }

    /// Returns all removed node ids.
    pub(crate) fn removed(&self) -> BTreeSet<u64> {
        self.removed.read().clone()
    }
}

fn encode(removed: &BTreeSet<u64>) -> Vec<u8> {
    removed.iter().flat_map(|id| id.to_le_bytes()).collect()
}

fn decode(body: &[u8]) -> Result<BTreeSet<u64>, &'static str> {
    let mut decoder = Decoder::new(body);
    let mut removed = BTreeSet::new();
    for _ in 0..body.len() / 8 {
        removed.insert(decoder.u64()?);
    }
    decoder.end()?;
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sim_disk::SimDisk;
    use crate::types::Peer;

    fn membership(ids: &[u64]) -> Membership {
        let nodes = ids.iter().map(|id| (*id, Peer::default())).collect::<Vec<_>>();
        Membership::new(
            vec![ids.iter().copied().collect()],
            nodes.into_iter().collect::<std::collections::BTreeMap<_, _>>(),
        )
        .unwrap()
    }

    #[test]
    fn removals_outlive_a_restart_and_additions_are_none() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let root = Path::new("/data");
        disk.create_dir_all(root).unwrap();
        let removed_ids = RemovedIds::open(root, Arc::clone(&disk)).unwrap();
        removed_ids
            .observe(&membership(&[1, 2]), &membership(&[1, 2, 3]), &Record::default())
            .unwrap();
        assert!(removed_ids.removed().is_empty());
        removed_ids
            .observe(&membership(&[1, 2, 3]), &membership(&[1, 3]), &Record::default())
            .unwrap();
        drop(removed_ids);
        let removed_ids = RemovedIds::open(root, disk).unwrap();
        assert!(removed_ids.is_removed(NodeId::new(2)));
        assert!(!removed_ids.is_removed(NodeId::new(3)));
    }

    /// An autoscaler that gives each node a new id removes hundreds of thousands of them in a year.
    #[test]
    fn the_list_of_removed_members_can_grow() {
        const EARLIER_LIMIT: u64 = 131_072;
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let root = Path::new("/data");
        disk.create_dir_all(root).unwrap();
        let removed_ids = RemovedIds::open(root, Arc::clone(&disk)).unwrap();
        removed_ids.note(1..=EARLIER_LIMIT).unwrap();
        let (gone, rest) = (EARLIER_LIMIT + 1, EARLIER_LIMIT + 2);
        removed_ids
            .observe(
                &membership(&[gone, rest]),
                &membership(&[rest]),
                &Record::default(),
            )
            .unwrap();
        drop(removed_ids);
        let removed_ids = RemovedIds::open(root, disk).unwrap();
        assert_eq!(removed_ids.removed().len() as u64, EARLIER_LIMIT + 1);
        assert!(removed_ids.is_removed(NodeId::new(gone)) && !removed_ids.is_removed(NodeId::new(rest)));
    }
}
