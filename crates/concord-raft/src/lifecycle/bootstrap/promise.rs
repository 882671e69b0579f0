//! The promise that prevents two clusters from forming (I14). Each seed durably promises to be initialised by one
//! initiator, with one set of members, into one cluster.
//!
//! This is sufficient for the following reasons:
//!
//! - A cluster is initialised only after *all* its members have promised it.
//! - A node holds one promise. It replaces it only by a later round of the same initiator, which has then not
//!   initialised the earlier round and never will.
//! - A node gives up a promise only if one of its members belongs to another cluster, so that it can never be complete.
//!   Founders from DNS also give it up if the initiator has, or is gone (`decision/founder.rs`).
//!
//! Two clusters therefore never share a member, whatever is restarted, repeated or reordered.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::NodeId;
use parking_lot::RwLock;

use crate::consensus::message::admin::{PromiseRequest, Seat};
use crate::consensus::message::{self, Refusal};
use crate::limits;
use crate::ports::Disk;
use crate::storage::identity::{self, PROMISE};
use crate::storage::small_file::{self, Kind};
use crate::storage_error::StorageError;

const KIND: Kind = Kind {
    magic: *b"CNCRDprm",
    version: 1,
    bytes_max: limits::SMALL_FILE_BYTES,
};

/// The state of a node when it is asked for a promise.
#[derive(Clone, Debug)]
pub(crate) struct Candidate<'a> {
    /// The node's own identity and address.
    pub(crate) seat: &'a Seat,
    /// The node's cluster, if it belongs to one.
    pub(crate) cluster_id: Option<u128>,
    /// The configured seeds in sorted order, if there are any.
    pub(crate) seeds: Option<&'a [String]>,
    /// The promise that the node already holds.
    pub(crate) held: Option<&'a PromiseRequest>,
}

/// The result for an acceptable promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The promise is new and must first be stored.
    New,
    /// The node already holds this promise.
    Known,
}

/// Checks whether a node may make the requested promise. Changes nothing.
pub(crate) fn check(candidate: &Candidate<'_>, asked: &PromiseRequest) -> Result<Verdict, Refusal> {
    if let Some(cluster_id) = candidate.cluster_id {
        return if cluster_id == asked.cluster_id {
            Ok(Verdict::Known)
        } else {
            Err(Refusal::for_good(format!(
                "node {} belongs to cluster {cluster_id:032x} already; start the others with --join",
                candidate.seat.node_id
            )))
        };
    }
    check_members(candidate.seat, asked)?;
    let Some(seeds) = candidate.seeds else {
        return Err(Refusal::for_now(format!(
            "node {} was not started with seeds yet, or with the same peers.expect",
            candidate.seat.node_id
        )));
    };
    let asked_seeds = addresses(&asked.members);
    if seeds != asked_seeds {
        return Err(Refusal::for_good(format!(
            "node {} was started with the seeds {}, node {} with {}; give all the same list",
            candidate.seat.node_id,
            seeds.join(", "),
            asked.initiator,
            asked_seeds.join(", ")
        )));
    }
    match candidate.held {
        None => Ok(Verdict::New),
        Some(held) if held == asked => Ok(Verdict::Known),
        Some(held)
            if initiator_store(held) == initiator_store(asked) && held.initiator == asked.initiator =>
        {
            if asked.round > held.round {
                Ok(Verdict::New)
            } else {
                Err(Refusal::for_now(
                    "a later round of the same initiator is in progress",
                ))
            }
        }
        Some(held) => Err(Refusal::for_good(format!(
            "node {} has promised itself to node {}, which may have formed cluster {:032x} with it; if that \
             cluster does not exist, stop all seeds, clear their empty data directories and start again",
            candidate.seat.node_id, held.initiator, held.cluster_id
        ))),
    }
}

fn check_members(me: &Seat, asked: &PromiseRequest) -> Result<(), Refusal> {
    if let Err(reason) = check_distinct(&asked.members) {
        return Err(Refusal::for_good(reason));
    }
    if initiator_store(asked).is_none() {
        return Err(Refusal::for_good("the initiator is not one of the members"));
    }
    if !asked.members.contains(me) {
        // The initiator saw this node with an earlier identity, and must ask again.
        return Err(Refusal::for_now(format!(
            "the initiator has outdated data about node {}",
            me.node_id
        )));
    }
    let first = addresses(&asked.members).into_iter().next();
    let initiator = asked
        .members
        .iter()
        .find(|seat| seat.node_id == asked.initiator)
        .map(|seat| seat.peer.address.clone());
    if asked.members.len() > 1 && first != initiator {
        return Err(Refusal::for_good(
            "only the first seed of the sorted list initiates",
        ));
    }
    Ok(())
}

/// Rejects members that share an id, an address or a data directory.
pub(crate) fn check_distinct(members: &[Seat]) -> Result<(), String> {
    for (at, seat) in members.iter().enumerate() {
        for other in members.iter().skip(at + 1) {
            let (one, two) = (&seat.peer.address, &other.peer.address);
            if seat.node_id == other.node_id {
                let id = seat.node_id;
                return Err(format!(
                    "the seeds {one} and {two} both have node id {id}; give each its own"
                ));
            }
            if one == two {
                return Err(format!("the seed {one} is named twice"));
            }
            if seat.peer.store_id == other.peer.store_id {
                return Err(format!(
                    "the seeds {one} and {two} have copies of one data directory; clear one of them"
                ));
            }
        }
    }
    Ok(())
}

/// Returns the addresses of members in sorted order.
pub(crate) fn addresses(members: &[Seat]) -> Vec<String> {
    let mut addresses: Vec<String> = members.iter().map(|seat| seat.peer.address.clone()).collect();
    addresses.sort();
    addresses
}

fn initiator_store(promise: &PromiseRequest) -> Option<u128> {
    let seat = promise
        .members
        .iter()
        .find(|seat| seat.node_id == promise.initiator)?;
    Some(seat.peer.store_id)
}

/// The promise of this node, if there is one. Stored in the file `promise` in the data directory.
#[derive(Debug)]
pub(crate) struct PromiseBook {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    held: RwLock<Option<PromiseRequest>>,
}

impl PromiseBook {
    /// Reads the promise from the data directory. Blocks.
    pub(crate) fn open(root: &Path, disk: Arc<dyn Disk>) -> Result<Self, StorageError> {
        let path = root.join(PROMISE);
        let held = match read(&*disk, &path) {
            Err(error @ StorageError::Corrupt { .. }) if is_kept(&*disk, root) => {
                tracing::warn!(%error, "the file is not needed any more and can be removed");
                None
            }
            held => held?,
        };
        Ok(Self {
            path,
            disk,
            held: RwLock::new(held),
        })
    }

    /// Returns the stored promise.
    pub(crate) fn held(&self) -> Option<PromiseRequest> {
        self.held.read().clone()
    }

    /// Checks a promise and stores it durably if it is acceptable. Blocks. A lock makes check and storage one step,
    /// also for concurrent requests.
    pub(crate) fn promise(
        &self,
        seat: &Seat,
        cluster_id: Option<u128>,
        seeds: Option<&[String]>,
        asked: &PromiseRequest,
    ) -> Result<(), Refusal> {
        let mut held = self.held.write();
        let candidate = Candidate {
            seat,
            cluster_id,
            seeds,
            held: held.as_ref(),
        };
        if check(&candidate, asked)? == Verdict::New {
            self.write(asked)
                .map_err(|error| Refusal::for_now(error.to_string()))?;
            *held = Some(asked.clone());
        }
        Ok(())
    }

    /// Gives up a promise that can never be complete, unless the node holds another one by now. Blocks.
    pub(crate) fn release(&self, void: &PromiseRequest) -> Result<(), StorageError> {
        let mut held = self.held.write();
        if held.as_ref() == Some(void) {
            let removed = self.disk.remove(&self.path);
            removed.map_err(|source| StorageError::io("remove", &self.path, 0, source))?;
            *held = None;
            small_file::sync_parent(&*self.disk, &self.path)?;
        }
        Ok(())
    }

    fn write(&self, promise: &PromiseRequest) -> Result<(), StorageError> {
        let body = message::encode(message::Kind::Promise, promise);
        small_file::write(&*self.disk, &self.path, KIND, &body)
    }

    /// Returns the cluster of the stored promise if it matches `cluster_id` and has this node as a member.
    pub(crate) fn expects(&self, cluster_id: Option<u128>, node_id: NodeId, store_id: u128) -> Option<u128> {
        let held = self.held.read();
        let held = held.as_ref()?;
        let is_member = held
            .members
            .iter()
            .any(|seat| seat.node_id == node_id && seat.peer.store_id == store_id);
        (is_member && cluster_id.is_none_or(|id| id == held.cluster_id)).then_some(held.cluster_id)
    }
}

/// Reads the promise from a file, if the file exists.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<PromiseRequest>, StorageError> {
    let Some(body) = small_file::read(disk, path, KIND)? else {
        return Ok(None);
    };
    let promise = message::decode(&body.into());
    promise
        .map(Some)
        .map_err(|error| StorageError::corrupt(path, 0, error.to_string()))
}

/// Returns whether the promised cluster exists. A node that belongs to a cluster makes no more promises.
fn is_kept(disk: &dyn Disk, root: &Path) -> bool {
    let identity = identity::read_identity(disk, root);
    identity.is_ok_and(|identity| identity.is_some_and(|identity| identity.cluster_id.is_some()))
}

#[cfg(test)]
mod tests;
