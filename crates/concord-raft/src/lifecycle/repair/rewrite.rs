//! Replaces damaged files whose content is certain or not needed. The node stays the same member, so it must keep its vote
//! and every entry that it has acknowledged (I13).
//!
//! | damaged | replaced by |
//! | --- | --- |
//! | a part of the log that the snapshot covers, or that has no data | a log with the vote and the later entries |
//! | the snapshot | the log, if it still has all entries since the cluster was formed |
//! | the identity | the ids in the log, in the membership, and in the snapshot or the promise |

use std::sync::Arc;

use super::findings::{Findings, unless_damaged};
use crate::consensus::adapter::copy_detector;
use crate::generation;
use crate::lifecycle::bootstrap::promise;
use crate::ports::PeerIdentity;
use crate::storage::identity::{IDENTITY, LOG, PROMISE, RejoinState, SNAPSHOTS, Stored};
use crate::storage::log;
use crate::storage::removed_ids::RemovedIds;
use crate::storage::small_file::sync_directory;
use crate::storage_error::StorageError;
use crate::types::{LogId, Vote};

/// Checks everything first. Returns `false`, and changes nothing, if something may be lost.
pub(super) fn run(found: &Findings<'_>) -> Result<bool, StorageError> {
    let (root, disk) = (found.root, found.disk);
    let stored = match &found.stored {
        Some(stored) => Some(stored.clone()),
        None => identity_of(found)?,
    };
    let Some(stored) = stored.filter(|stored| stored.identity.cluster_id.is_some()) else {
        return Ok(false);
    };
    let directory_id = stored.identity.store_id;
    let is_current = unless_damaged(copy_detector::read_marker(&**disk, root, directory_id))? == Some(None);
    if !is_current || unless_damaged(RemovedIds::open(root, Arc::clone(disk)))?.is_none() {
        return Ok(false);
    }
    let snapshot = match &found.snapshot {
        Some(file) if Some(file.header().cluster_id) != stored.identity.cluster_id => return Ok(false),
        Some(file) => unless_damaged(file.verify())?.map(|()| file.header().last_log_id),
        None => found.snapshots.is_empty().then_some(None),
    };
    let survey = unless_damaged(log::survey(&root.join(LOG), directory_id, disk))?;
    let is_whole = survey
        .zip(snapshot)
        .is_some_and(|(log, snapshot)| log.purged <= snapshot);
    if !is_whole && !rewrite_log(found, &stored.identity, snapshot)? {
        return Ok(false);
    }
    if found.stored.is_none() {
        stored.write(&**disk, root)?;
    }
    Ok(true)
}

/// Rewrites the log so that it continues the snapshot. `None`: the snapshot is damaged, and is removed.
fn rewrite_log(
    found: &Findings<'_>,
    identity: &PeerIdentity,
    snapshot: Option<Option<LogId>>,
) -> Result<bool, StorageError> {
    let (root, disk) = (found.root, &**found.disk);
    let Some(continuation) = found.log.continuation(snapshot.flatten()) else {
        return Ok(false);
    };
    if snapshot.is_none() && !has_entries_of_snapshot(found) {
        return Ok(false);
    }
    let Some(vote) = vote_of(found, identity, snapshot.flatten()) else {
        return Ok(false);
    };
    let place = (&*root.join(LOG), disk);
    found.log.rewrite(place, identity.store_id, vote, &continuation)?;
    if snapshot.is_none() {
        for path in &found.snapshots {
            disk.remove(path)
                .map_err(|e| StorageError::io("remove", path, 0, e))?;
        }
        sync_directory(disk, &root.join(SNAPSHOTS))?;
    }
    Ok(true)
}

/// Returns whether the log has the last entry of the newest snapshot, which the name of its file states. A snapshot from the
/// leader can be ahead of the log.
fn has_entries_of_snapshot(found: &Findings<'_>) -> bool {
    let last = found.snapshots.last().and_then(|path| {
        let (term, index) = path.file_stem()?.to_str()?.split_once('-')?;
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        Some(crate::types::log_id(number(term)?, number(index)?))
    });
    last.is_some_and(|last| found.log.log_id(last.index) == Some(last))
}

/// Returns the vote to keep, or `None` if the node may have cast a later one that matters.
fn vote_of(found: &Findings<'_>, identity: &PeerIdentity, snapshot: Option<LogId>) -> Option<Option<Vote>> {
    let log = &found.log;
    if !log.is_vote_lost() {
        return Some(log.vote);
    }
    // No other node counts on the votes of the only member. Its next term must only follow those of its entries.
    let own = identity.node_id.get();
    let is_alone = found.membership.as_ref()?.nodes().all(|(id, _)| *id == own);
    let last = log.last.and_then(|index| log.log_id(index)).max(snapshot);
    let term = last
        .map(|last| last.leader_id.term)
        .max(log.vote.map(|vote| vote.leader_id.term));
    is_alone.then(|| term.map(|term| Vote::new(term, own)))
}

/// Returns the content of a damaged identity file, if other files state all of it. A missing file may mean that someone has
/// copied the other files from another node.
fn identity_of(found: &Findings<'_>) -> Result<Option<Stored>, StorageError> {
    let (disk, path) = (&**found.disk, found.root.join(IDENTITY));
    let exists = disk
        .exists(&path)
        .map_err(|e| StorageError::io("look for", &path, 0, e))?;
    let (true, Some(directory_id), Some((node_id, store_id))) = (exists, found.directory_id, found.member())
    else {
        return Ok(None);
    };
    let promised = unless_damaged(promise::read(disk, &found.root.join(PROMISE)))?.flatten();
    let promised =
        promised.filter(|promise| promise.members.iter().any(|seat| seat.peer.store_id == store_id));
    let in_snapshot = found.snapshot.as_ref().map(|file| file.header().cluster_id);
    let generation = generation::of(store_id);
    Ok(Some(Stored {
        identity: PeerIdentity {
            node_id,
            store_id: directory_id,
            cluster_id: in_snapshot.or(promised.map(|promise| promise.cluster_id)),
        },
        returns_to: None,
        rejoin_state: (generation > 0).then(|| RejoinState {
            generation,
            was_voter: found.is_voter(node_id),
            ..RejoinState::default()
        }),
    }))
}
