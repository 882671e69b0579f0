//! Turns a survivor's data directory into a new cluster, when the quorum is lost for good.
//!
//! A survivor has its newest snapshot and its log. Recovery keeps all of both, including entries that the survivor
//! does not know to be committed. Nodes that are gone may have acknowledged such an entry, so it must not be lost. No
//! client was told that such an entry was rejected. Only writes that never reached this node may be lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::{LogIndex, NodeId, Revision, Term, Timestamp};
use concord_core::machine::Machine;

use super::OfflineError;
use super::loss::{Loss, Remains};
use super::readonly::ReadOnly;
use super::rebuilt::Rebuilt;
use super::replace_state::Exchange;
use super::successor::{Succession, Successor};
use crate::cluster_id::{Lineage, Origin};
use crate::consensus::message::choice::FinishedChoice;
use crate::consensus::message::profile::RecoveredFrom;
use crate::lifecycle::bootstrap::{choice_marks, markers};
use crate::phase::next_start::{Choice, ChoiceAttempt};
use crate::ports::{Disk, DiskLock, Entropy, PeerIdentity};
use crate::storage::identity::{self, DataDirectory, IDENTITY, LOG, RECOVERING};
use crate::storage::log;
use crate::storage_error::StorageError;
use crate::types::{LogId, Vote, log_id};

/// The data that a survivor has, and the facts that show what may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivorFacts {
    /// The identity of the survivor's node.
    pub identity: PeerIdentity,
    /// The members that the survivor knows, with their addresses.
    pub members: Vec<(NodeId, String)>,
    /// The last entry in its newest snapshot.
    pub snapshot: Option<LogIndex>,
    /// The last entry that it knows to be committed. Other members may have known of later ones.
    pub committed: Option<LogIndex>,
    /// The last entry that it has. The log of the new cluster continues after it.
    pub last: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The number of entries after the last one that is known to be committed. They are kept, because each of them
    /// may have been acknowledged.
    pub unconfirmed_entries: u64,
    /// The number of requests in these entries.
    pub unconfirmed_requests: u64,
    /// The revision of the data, with the revisions that were skipped so far.
    pub revision: Revision,
    /// The latest term that this node knows. If it is later than `term`, another leader may have accepted writes that
    /// never reached this node.
    pub latest_term: Term,
}

/// The result of [`Survivor::force_new_cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forced {
    /// The only member of the new cluster.
    pub identity: PeerIdentity,
    /// The directory that keeps the previous contents.
    pub saved: PathBuf,
}

/// A survivor's data directory, read and locked. Only [`Survivor::force_new_cluster`] changes it.
pub struct Survivor<M: Machine> {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    machine: M,
    applied: LogId,
    facts: SurvivorFacts,
    /// Whether the revision of the new cluster is decided.
    has_skipped: bool,
    _lock: Arc<dyn DiskLock>,
}

impl<M: Machine> std::fmt::Debug for Survivor<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Survivor")
            .field("root", &self.root)
            .field("facts", &self.facts)
            .finish_non_exhaustive()
    }
}

impl<M: Machine> Survivor<M> {
    /// Reads all data of a stopped node and verifies every byte.
    ///
    /// # Errors
    ///
    /// [`StorageError::Locked`] while a node runs in the directory, [`OfflineError::NoMember`] if it holds no
    /// member's data, [`StorageError::HalfRecovered`] if it needs [`resume_recovery`], or the storage error if the data
    /// is damaged.
    pub fn open(root: &Path, disk: Arc<dyn Disk>) -> Result<Self, OfflineError> {
        let root = &identity::node_files(root, &*disk);
        let lock = lock(root, &*disk)?;
        Self::open_locked(root, disk, lock)
    }

    pub(super) fn open_locked(
        root: &Path,
        disk: Arc<dyn Disk>,
        lock: Arc<dyn DiskLock>,
    ) -> Result<Self, OfflineError> {
        let identity = identity::read_identity(&*disk, root)?.ok_or_else(|| no_member(root))?;
        let cluster_id = identity.cluster_id.ok_or_else(|| no_member(root))?;
        let reading: Arc<dyn Disk> = Arc::new(ReadOnly(Arc::clone(&disk)));
        let log = log::survey(&root.join(LOG), identity.store_id, &reading)?;
        let mut rebuilt = Rebuilt::<M>::from_snapshot(root, &reading, Some(cluster_id))?;
        rebuilt.replay(root, &log)?;
        Self::new(root, disk, lock, identity, rebuilt, (log.vote, log.committed))
    }

    /// Reads the data of a stopped node up to its first damage. Also returns what is lost.
    ///
    /// # Errors
    ///
    /// As [`Survivor::open`], and [`OfflineError::NothingIntact`] instead of an error that reports damage.
    pub fn open_up_to_damage(root: &Path, disk: Arc<dyn Disk>) -> Result<(Self, Loss), OfflineError> {
        let root = &identity::node_files(root, &*disk);
        let lock = lock(root, &*disk)?;
        let Remains {
            rebuilt,
            log,
            loss,
            identity,
        } = Remains::<M>::read(root, Arc::clone(&disk))?;
        if loss.intact.is_none() {
            let (directory, loss) = (root.to_path_buf(), Box::new(loss));
            return Err(OfflineError::NothingIntact { directory, loss });
        }
        let identity = identity.ok_or_else(|| no_member(root))?;
        let survivor = Self::new(root, disk, lock, identity, rebuilt, (log.vote, log.committed))?;
        Ok((survivor, loss))
    }

    fn new(
        root: &Path,
        disk: Arc<dyn Disk>,
        lock: Arc<dyn DiskLock>,
        identity: PeerIdentity,
        rebuilt: Rebuilt<M>,
        (vote, committed): (Option<Vote>, Option<LogId>),
    ) -> Result<Self, OfflineError> {
        let applied = rebuilt.applied.ok_or_else(|| no_member(root))?;
        let latest_term = vote.map_or(0, |vote| vote.leader_id.term);
        let facts = SurvivorFacts {
            identity,
            members: rebuilt.members(),
            snapshot: rebuilt.snapshot.map(|id| LogIndex::new(id.index)),
            committed: committed.map(|id| LogIndex::new(id.index)),
            last: LogIndex::new(applied.index),
            term: Term::new(applied.leader_id.term),
            unconfirmed_entries: rebuilt.unconfirmed_entries,
            unconfirmed_requests: rebuilt.unconfirmed_requests,
            revision: M::revision_of(&rebuilt.machine.view()),
            latest_term: Term::new(latest_term.max(applied.leader_id.term)),
        };
        Ok(Self {
            root: root.to_path_buf(),
            disk,
            machine: rebuilt.machine,
            applied,
            facts,
            has_skipped: false,
            _lock: lock,
        })
    }

    /// Lets the new cluster start this number of revisions later: see [`Machine::skip_revisions`]. With 0, it keeps
    /// the revision and the history, and issues the fencing tokens of lost writes again.
    pub fn skip_revisions(&mut self, count: u64) {
        self.machine.skip_revisions(count);
        self.note_skipped();
    }

    /// Lets the new cluster start at an [unused revision](concord_core::restore::unused_revision). This is the default:
    /// call it to see the revision in [`Survivor::facts`].
    pub fn skip_lost_revisions(&mut self, now: Timestamp) {
        super::skip_lost_revisions(&mut self.machine, now);
        self.note_skipped();
    }

    fn note_skipped(&mut self) {
        self.has_skipped = true;
        self.facts.revision = M::revision_of(&self.machine.view());
    }

    /// Returns the state, and its last entry.
    pub(super) fn into_state(self) -> (M, LogIndex) {
        (self.machine, self.facts.last)
    }

    /// Returns the state after the last entry.
    pub fn view(&self) -> M::View {
        self.machine.view()
    }

    /// Returns the data that the survivor has, and the facts that show what may be lost.
    pub const fn facts(&self) -> &SurvivorFacts {
        &self.facts
    }

    /// Turns the directory into that of a new cluster with one member. The cluster id and the store id are new, so
    /// that no member of the old cluster accepts the node as one of its own. The previous contents are kept in a
    /// subdirectory.
    ///
    /// # Errors
    ///
    /// The storage error. The previous contents then still exist, and no node starts with a mixture. Open the
    /// directory again to continue.
    pub fn force_new_cluster(self, now: Timestamp, entropy: &dyn Entropy) -> Result<Forced, OfflineError> {
        self.replace_cluster(Origin::RecoveredOffline, None, now, entropy)
    }

    fn replace_cluster(
        self,
        origin: Origin,
        choice: Option<(Choice, ChoiceAttempt)>,
        now: Timestamp,
        entropy: &dyn Entropy,
    ) -> Result<Forced, OfflineError> {
        let (former, last) = (self.facts.identity.cluster_id, self.applied.into());
        let (choice, attempt) = choice.unzip();
        let definitions = M::definitions_of(&self.machine.view());
        let successor = Successor {
            succession: Succession::Recovery {
                former,
                origin,
                least_revision: (!self.has_skipped).then_some(self.facts.revision),
                choice,
            },
            machine: self.machine,
            // The term of the next leader must be later than any term that the old cluster's members have sent to this
            // node.
            applied: log_id(self.facts.latest_term.get(), self.applied.index),
            node_id: self.facts.identity.node_id,
        };
        let mark = |identity: &PeerIdentity| {
            let (disk, store_id) = (&*self.disk, identity.store_id);
            if let Some((attempt, cluster_id)) = attempt.zip(identity.cluster_id) {
                let finished = FinishedChoice {
                    cluster_id,
                    last,
                    definitions,
                    attempt,
                };
                choice_marks::write_finished(disk, &self.root, store_id, &finished)?;
            }
            former.map_or(Ok(()), |cluster_id| {
                markers::write_recovered_from(disk, &self.root, store_id, RecoveredFrom { cluster_id, last })
            })
        };
        successor.write((&self.root, &self.disk), now, entropy, mark)
    }
}

/// Recovers the cluster in the directory of a node that has just stopped for that purpose.
pub(crate) fn recover_running<M: Machine>(
    directory: &DataDirectory,
    choice: Option<(Choice, ChoiceAttempt)>,
    now: Timestamp,
    entropy: &dyn Entropy,
) -> Result<Forced, OfflineError> {
    let survivor = Survivor::<M>::open_locked(directory.root(), directory.shared_disk(), directory.lock())?;
    survivor.replace_cluster(Origin::RecoveredOnline, choice, now, entropy)
}

/// Does the same as [`resume_recovery`], but only if a running node has begun the recovery. No operator is there to
/// complete that one. Returns whether it has.
///
/// # Errors
///
/// As [`resume_recovery`].
pub fn resume_own_recovery(root: &Path, disk: &dyn Disk, now: Timestamp) -> Result<bool, OfflineError> {
    let new = identity::node_files(root, disk).join(RECOVERING);
    let cluster_id = identity::read_identity(disk, &new)?.and_then(|identity| identity.cluster_id);
    if cluster_id.is_none_or(|id| Lineage::of(id).origin != Origin::RecoveredOnline) {
        return Ok(false);
    }
    resume_recovery(root, disk, now).map(|_| true)
}

/// Completes a recovery that was interrupted after it had written the new state: see [`StorageError::HalfRecovered`].
///
/// # Errors
///
/// [`StorageError::Locked`] while the recovery still runs, [`OfflineError::NoMember`] if there is no such recovery, or
/// the storage error. The call can then be repeated.
pub fn resume_recovery(root: &Path, disk: &dyn Disk, now: Timestamp) -> Result<Forced, OfflineError> {
    let root = &identity::node_files(root, disk);
    let _lock = lock(root, disk)?;
    if !identity::is_recovering(disk, root)? {
        return Err(no_member(root));
    }
    let identity = identity::read_identity(disk, &root.join(RECOVERING))?.ok_or_else(|| no_member(root))?;
    let saved = Exchange { root, disk }.finish(now)?;
    Ok(Forced { identity, saved })
}

/// Locks a directory, if it is a data directory. The lock would otherwise leave a file in it.
fn lock(root: &Path, disk: &dyn Disk) -> Result<Arc<dyn DiskLock>, OfflineError> {
    let path = root.join(IDENTITY);
    let exists = disk.exists(&path);
    if !exists.map_err(|e| StorageError::io("look for", &path, 0, e))?
        && !identity::is_recovering(disk, root)?
    {
        return Err(no_member(root));
    }
    Ok(identity::lock(disk, root)?.into())
}

fn no_member(root: &Path) -> OfflineError {
    let directory = root.to_path_buf();
    OfflineError::NoMember { directory }
}
