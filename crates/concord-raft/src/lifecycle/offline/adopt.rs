//! Creates the data directory of one member of a cluster that continues a stopped Raft cluster of another program.
//!
//! Each member converts its own data, including the entries that it does not know to be committed. The members can
//! therefore differ, and the first election selects the state that all of them continue with:
//!
//! ```text
//!   position   the log index of the snapshot grows with the term and the index of the member's last former entry
//!   election   the first membership needs the vote of every voter, so only the highest position can win
//!   transfer   no two positions are equal, so every other member receives the snapshot of the winner
//! ```
//!
//! By the rule of Raft, the highest position has every committed entry. A majority would suffice for that, but a member
//! that arrived later with a higher position could not give up its snapshot, which counts as committed.
//!
//! After a restore from a backup, no member has an entry, and a majority elects. The positions are then so close together
//! that the first leader can pass all of them: see `node/first_election.rs`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use concord_core::ids::{LogIndex, NodeId, Term};
use concord_core::machine::Machine;

use super::new_cluster::{self, Beginning};
use crate::consensus::adopted::{self, RESTORED};
use crate::limits::VOTERS_MAX;
use crate::ports::{Disk, PeerIdentity};
use crate::storage::identity::{self, LOG, SNAPSHOTS};
use crate::storage_error::StorageError;
use crate::types::{Membership, Peer, log_id};

/// A member of the former cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerMember {
    /// Its id, which it keeps.
    pub node_id: NodeId,
    /// The address at which its peers reach it.
    pub address: String,
    /// Whether it votes.
    pub is_voter: bool,
}

/// What one member knows about the former cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerCluster {
    /// The id of the cluster, which it keeps.
    pub cluster_id: u64,
    /// The id of this member.
    pub node_id: NodeId,
    /// All members after the last entry.
    pub members: Vec<FormerMember>,
    /// The term and the index of the last entry in the log of this member. Term 1 with index 0 says that the member was
    /// restored from a backup, and has had no leader since.
    pub last: (Term, LogIndex),
    /// The latest term that this member knows. Clients may know it, so the new cluster continues after it.
    pub term: Term,
}

impl FormerCluster {
    /// Each member needs the store ids of the others before it has met them, so they follow from the former ids.
    fn store_id(&self, node_id: NodeId) -> u128 {
        u128::from(self.cluster_id) << 64 | u128::from(node_id.get())
    }

    fn beginning(&self) -> Result<Beginning, String> {
        let voters = self.members.iter().filter(|member| member.is_voter);
        let voters: BTreeSet<u64> = voters.map(|member| member.node_id.get()).collect();
        if !(1..=VOTERS_MAX).contains(&voters.len()) {
            return Err(format!("{} voters, limit is 1 to {VOTERS_MAX}", voters.len()));
        }
        let (term, index) = (self.last.0.get(), self.last.1.get());
        let position = match (1..).zip(&voters).find(|(_, id)| **id == self.node_id.get()) {
            // The leader can lack entries that it has sent to a learner. No client was told of them.
            None => 1,
            Some(_) if voters.len() == 1 => index.saturating_add(2),
            Some((rank, _)) => adopted::position(term, index, rank)
                .ok_or_else(|| format!("term {term} or index {index} is too large"))?,
        };
        let is_restored = RESTORED.contains(&position);
        // The first leader completes this like any change of the voters: only the last set remains.
        let needed = voters.iter().filter(|_| voters.len() > 1 && !is_restored);
        let mut sets: Vec<BTreeSet<u64>> = needed.map(|id| BTreeSet::from([*id])).collect();
        sets.push(voters);
        let nodes = self.members.iter().map(|member| {
            let (address, store_id) = (member.address.clone(), self.store_id(member.node_id));
            (member.node_id.get(), Peer { address, store_id })
        });
        let nodes: std::collections::BTreeMap<u64, Peer> = nodes.collect();
        Ok(Beginning {
            applied: log_id(1, position),
            // The membership of a leader with a lower position must not count as an older one.
            members_at: log_id(1, if is_restored { RESTORED.start } else { position }),
            term: self.term.get().max(1),
            members: Membership::new(sets, nodes).map_err(|error| error.to_string())?,
        })
    }
}

/// How far the adoption of a directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adoption {
    /// The directory has no data of a node.
    NotBegun,
    /// An adoption was interrupted, and can be repeated.
    Interrupted,
    /// The directory has data of a node, adopted or not.
    InUse,
}

/// Returns how far the adoption of a directory has come. Changes nothing.
///
/// # Errors
///
/// If the directory cannot be read.
pub fn adoption(root: &Path, disk: &dyn Disk) -> Result<Adoption, StorageError> {
    let root = &identity::node_files(root, disk);
    Ok(if identity::is_in_use(disk, root)? {
        Adoption::InUse
    } else if identity::is_restoring(disk, root)? {
        Adoption::Interrupted
    } else {
        Adoption::NotBegun
    })
}

/// Writes the data directory of a member that starts with the state of `view`. `retire` must keep the former program from
/// using its data. It is called when the state is durable, and before a node can start with it.
///
/// # Errors
///
/// The storage error, or [`StorageError::Misuse`] if the directory is in use or the cluster is beyond the limits. No node
/// starts in the directory then, and the call can be repeated.
pub fn adopt<M: Machine>(
    root: &Path,
    former: &FormerCluster,
    view: &M::View,
    disk: &Arc<dyn Disk>,
    retire: impl FnOnce() -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let misuse = |reason: String| StorageError::Misuse {
        what: format!("cannot adopt {}: {reason}", root.display()),
    };
    let beginning = former.beginning().map_err(misuse)?;
    let _lock = identity::lock(&**disk, root)?;
    match adoption(root, &**disk)? {
        Adoption::InUse => return Err(misuse("it has the data of a node".to_owned())),
        Adoption::NotBegun => identity::begin_restore(&**disk, root)?,
        Adoption::Interrupted => {}
    }
    for directory in [root.join(LOG), root.join(SNAPSHOTS)] {
        super::replace_state::empty_directory(&**disk, &directory)?;
    }
    let identity = PeerIdentity {
        node_id: former.node_id,
        store_id: former.store_id(former.node_id),
        cluster_id: Some(former.cluster_id.into()),
    };
    new_cluster::write_beginning::<M>(root, disk, &identity, beginning, view)?;
    retire()?;
    identity::write_identity(&**disk, root, &identity)?;
    identity::end_restore(&**disk, root)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(node: u64, term: u64, index: u64) -> Result<u64, String> {
        let member = |id| FormerMember {
            node_id: NodeId::new(id),
            address: format!("host-{id}:2380"),
            is_voter: id < 4,
        };
        let former = FormerCluster {
            cluster_id: 7,
            node_id: NodeId::new(node),
            members: (1..=4).map(member).collect(),
            last: (Term::new(term), LogIndex::new(index)),
            term: Term::new(term),
        };
        Ok(former.beginning()?.applied.index)
    }

    #[test]
    fn positions_follow_the_rule_of_raft_and_are_never_equal() {
        let ascending = [
            (4, 9, 900),
            (1, 1, 0),
            (3, 1, 0),
            (3, 2, 5),
            (1, 2, 6),
            (2, 2, 6),
            (3, 2, 1 << 35),
            (1, 3, 7),
        ];
        let positions = ascending.map(|(node, term, index)| position(node, term, index).unwrap());
        assert!(positions.is_sorted_by(|one, next| one < next), "{positions:?}");
        assert!(position(3, (1 << 21) - 1, (1 << 36) - 1).unwrap() < crate::limits::NUMBER_MAX / 2);
        assert!(position(1, 1 << 21, 5).is_err() && position(1, 2, 1 << 36).is_err());
    }
}
