//! The data directory: the identity that it belongs to, and the lock that limits it to one process.
//!
//! ```text
//! LOCK          held by the process that has the directory open
//! identity      node, store and (once it belongs to one) cluster id
//! log/          the write-ahead log
//! snapshots/    snapshot files
//! damaged/      the damaged or outdated data that this node had before its last return
//! restoring     while a restore creates the directory from a backup, or an adoption from the data of etcd
//! recovering/   the new state, while a recovery replaces the old one
//! ```
//!
//! The store id is random and is created with the directory. After a disk was wiped, the node therefore has a new
//! store id and is not mistaken for the former member (I13). The cluster id is written once (I14). The formats are in
//! `docs/internals/log-format.md`.

pub(crate) mod set_aside;
mod stored;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::NodeId;
use parking_lot::{Mutex, RwLock};

pub(crate) use self::stored::{RejoinState, Stored};
use crate::config::StartRules;
use crate::ports::{Disk, DiskLock, Entropy, OpenMode, PeerIdentity};
use crate::storage::small_file;
use crate::storage_error::StorageError;
use crate::{cluster_id, generation};

pub(crate) const LOCK: &str = "LOCK";
pub(crate) const IDENTITY: &str = "identity";
pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOTS: &str = "snapshots";
/// The promise of a founder, the terms that this node has seen, and the marker of an outdated copy. Higher layers write them.
pub(crate) const PROMISE: &str = "promise";
pub(crate) const TERMS: &str = "terms";
pub(crate) const OUTDATED: &str = "outdated";
/// The subdirectory with the data of a damaged member.
pub(crate) const DAMAGED: &str = "damaged";
/// How the name of a subdirectory begins whose data is from before a takeover, and is kept for good.
pub(crate) const EARLIER_EPOCH: &str = "earlier-epoch-";
/// The same for the data of a cluster that an operator has given up.
pub(crate) const GIVEN_UP: &str = "given-up-";
pub(crate) const RESTORING: &str = "restoring";
/// The subdirectory in which a recovery writes the new state.
pub(crate) const RECOVERING: &str = "recovering";
/// The data of etcd, before and after its adoption.
const ETCD: [&str; 4] = ["member/snap", "member/wal", "member/wal.tmp", "member.etcd"];

/// The subdirectory with the files of a node that runs in the place of etcd.
const UNDER_ETCD: &str = "member/concord";

/// Returns the directory with the identity, the log and the snapshots: `member/concord` if the data directory has that,
/// and otherwise the data directory itself.
pub fn node_files(data_dir: &Path, disk: &dyn Disk) -> PathBuf {
    let nested = data_dir.join(UNDER_ETCD);
    // A directory that this user may not read must not look like an empty store.
    let is_nested = disk.exists(&nested).unwrap_or_else(|error| {
        let has_parent = || {
            nested
                .parent()
                .is_some_and(|parent| disk.exists(parent).unwrap_or(false))
        };
        error.kind() != io::ErrorKind::NotADirectory && has_parent()
    });
    if is_nested { nested } else { data_dir.to_path_buf() }
}

/// The identity of this node, shared by all parts that need it. It does not change once the node belongs to a cluster.
#[derive(Debug)]
pub struct Identity(RwLock<PeerIdentity>);

impl Identity {
    /// Returns the current identity.
    pub fn current(&self) -> PeerIdentity {
        *self.0.read()
    }
}

/// An open data directory. It is locked until this value is dropped and the log in it is closed.
#[derive(Debug)]
pub struct DataDirectory {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    identity: Arc<Identity>,
    /// The content of the identity file. Locked while the file is written.
    stored: Mutex<Stored>,
    may_return: bool,
    rules: StartRules,
    lock: Arc<dyn DiskLock>,
}

impl DataDirectory {
    /// Opens the directory at `root` and creates it if it does not exist.
    ///
    /// `node_id` is the configured id. A new directory takes it, or a random id if it is `None`. The id of an
    /// existing directory must match it.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Locked`] if another process uses the directory, [`StorageError::OtherNode`] if the id
    /// does not match, [`StorageError::HalfRestored`] or [`StorageError::HalfRecovered`] after an interrupted restore
    /// or recovery, and [`StorageError::Corrupt`] if the identity is damaged, or missing although there is a log.
    pub fn open(
        root: &Path,
        node_id: Option<NodeId>,
        disk: Arc<dyn Disk>,
        entropy: &dyn Entropy,
    ) -> Result<Self, StorageError> {
        Self::open_or_create_as(root, node_id, None, disk, entropy)
    }

    /// Does the same, but a new directory without a configured id takes `first_id`. An existing one may have another id.
    ///
    /// # Errors
    ///
    /// As [`DataDirectory::open`].
    pub fn open_or_create_as(
        root: &Path,
        node_id: Option<NodeId>,
        first_id: Option<NodeId>,
        disk: Arc<dyn Disk>,
        entropy: &dyn Entropy,
    ) -> Result<Self, StorageError> {
        let root = &node_files(root, &*disk);
        check_not_of_etcd(&*disk, root)?;
        disk.create_dir_all(root)
            .map_err(|e| StorageError::io("create directory", root, 0, e))?;
        let lock = lock(&*disk, root)?;
        let mut stored = match read_stored(&*disk, root)? {
            Some(stored) => {
                end_restore(&*disk, root)?;
                stored
            }
            None => create_identity(&*disk, root, node_id.or(first_id), entropy)?,
        };
        let identity = stored.among_peers();
        if let Some(configured) = node_id
            && configured != identity.node_id
        {
            let (found, configured) = (identity.node_id.get(), configured.get());
            return Err(StorageError::OtherNode {
                directory: root.to_path_buf(),
                found,
                configured,
            });
        }
        set_aside::move_old_files(root, &*disk, &mut stored)?;
        for directory in [root.join(LOG), root.join(SNAPSHOTS)] {
            disk.create_dir_all(&directory)
                .map_err(|e| StorageError::io("create directory", &directory, 0, e))?;
        }
        disk.sync_dir(root)
            .map_err(|e| StorageError::io("sync directory", root, 0, e))?;
        let identity = Arc::new(Identity(RwLock::new(identity)));
        Ok(Self {
            root: root.to_path_buf(),
            disk,
            identity,
            stored: Mutex::new(stored),
            may_return: false,
            rules: StartRules::default(),
            lock: Arc::from(lock),
        })
    }

    /// Sets whether a new directory takes the place of a member that has its node id and has lost its data: see
    /// [`crate::repair`]. By default, the cluster refuses such a node.
    #[must_use]
    pub fn returning(self, may_return: bool) -> Self {
        Self { may_return, ..self }
    }

    /// Sets the rules by which the node of this directory gets its cluster.
    #[must_use]
    pub fn with_rules(self, rules: StartRules) -> Self {
        Self { rules, ..self }
    }

    /// Makes a new directory that of a read replica, durably and permanently. Its node never votes. Call it before the
    /// node starts.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::NoReplica`] if a node that is no replica has already used the directory.
    pub fn for_replica(self) -> Result<Self, StorageError> {
        self.change(|stored| {
            if generation::is_replica(stored.identity.store_id) {
                return Ok(());
            }
            // The files of the log carry the id, and a node opens its log before it talks to peers.
            if stored.identity.cluster_id.is_some() || has_files(&*self.disk, &self.log())? {
                let directory = self.root.clone();
                return Err(StorageError::NoReplica { directory });
            }
            stored.identity.store_id = generation::of_replica(stored.identity.store_id);
            Ok(())
        })?;
        Ok(self)
    }

    /// Returns the identity that this directory belongs to.
    pub fn identity(&self) -> Arc<Identity> {
        Arc::clone(&self.identity)
    }

    /// Returns the lock of the directory, which is released when its last clone is dropped.
    pub(crate) fn lock(&self) -> Arc<dyn DiskLock> {
        Arc::clone(&self.lock)
    }

    pub(crate) const fn may_return(&self) -> bool {
        self.may_return
    }

    pub(crate) const fn rules(&self) -> &StartRules {
        &self.rules
    }

    /// Returns whether the node joins again if it finds at its start that it was removed.
    pub(crate) fn may_rejoin(&self) -> bool {
        generation::is_replica(self.identity.current().store_id) || self.rules.rejoins
    }

    pub(crate) fn shared_disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns the content of the identity file.
    pub(crate) fn stored(&self) -> Stored {
        self.stored.lock().clone()
    }

    /// Records durably that this node, which has no data, returns to a cluster as this member, at least in this generation.
    pub(crate) fn begin_return(
        &self,
        node_id: NodeId,
        cluster_id: u128,
        next: RejoinState,
    ) -> Result<(), StorageError> {
        self.change(|stored| {
            self.check_may_join(stored, cluster_id)?;
            if stored.identity.cluster_id.is_some() {
                return Ok(());
            }
            stored.identity.node_id = node_id;
            stored.returns_to.get_or_insert(cluster_id);
            let rejoin_state = stored.rejoin_state.get_or_insert_with(|| next.clone());
            rejoin_state.was_voter |= next.was_voter;
            if rejoin_state.generation < next.generation {
                (rejoin_state.generation, rejoin_state.has_predecessor) = (next.generation, false);
            }
            Ok(())
        })
    }

    /// Sets the data of a stopped node aside, so that its next start enters another cluster.
    pub(crate) fn leave_for(
        &self,
        cluster_id: u128,
        next: RejoinState,
        has_caught_up: bool,
        entropy: &dyn Entropy,
    ) -> Result<(), StorageError> {
        let successor = Stored {
            identity: draw(Some(self.identity.current().node_id), entropy),
            returns_to: Some(cluster_id),
            rejoin_state: Some(next),
        };
        if !has_caught_up && has_files(&*self.disk, &self.root.join(DAMAGED))? {
            return set_aside::replace_unused(&self.root, &*self.disk, successor);
        }
        set_aside::replace_identity(&self.root, &*self.disk, successor)
    }

    /// Does the same for a later epoch. If its files have more than that, they are kept for good. Returns where.
    pub(crate) fn leave_epoch(
        &self,
        next: RejoinState,
        has_more: bool,
        entropy: &dyn Entropy,
    ) -> Result<Option<PathBuf>, StorageError> {
        let store_id = self.identity.current().store_id;
        self.leave_for(ANY_CLUSTER, next, true, entropy)?;
        let keep = || keep_for_good(&*self.disk, &self.root.join(DAMAGED), EARLIER_EPOCH, store_id);
        has_more.then(keep).transpose()
    }

    /// Does the same for a cluster that an operator has chosen. The files are kept for good. Returns where.
    pub(crate) fn give_up_for(
        &self,
        cluster_id: u128,
        next: RejoinState,
        has_caught_up: bool,
        entropy: &dyn Entropy,
    ) -> Result<PathBuf, StorageError> {
        let store_id = self.identity.current().store_id;
        self.leave_for(cluster_id, next, has_caught_up, entropy)?;
        keep_for_good(&*self.disk, &self.root.join(DAMAGED), GIVEN_UP, store_id)
    }

    /// Deletes the data of a stopped member, so that its next start returns to its cluster in the next generation.
    pub(crate) fn discard(
        &self,
        was_voter: bool,
        addresses: Vec<String>,
        entropy: &dyn Entropy,
    ) -> Result<(), StorageError> {
        let own = self.identity.current();
        let mut identity = draw(Some(own.node_id), entropy);
        if generation::is_replica(own.store_id) {
            identity.store_id = generation::of_replica(identity.store_id);
        }
        let successor = Stored {
            identity,
            returns_to: Some(own.cluster_id.unwrap_or(ANY_CLUSTER)),
            rejoin_state: Some(RejoinState {
                generation: generation::after(own.store_id),
                was_voter,
                has_predecessor: true,
                has_old_files: true,
                addresses,
            }),
        };
        set_aside::discard(&self.root, &*self.disk, successor)
    }

    /// Writes the identity file again if it is damaged or missing. Returns the damage.
    pub(crate) fn rewrite_identity(&self) -> Result<Option<StorageError>, StorageError> {
        let stored = self.stored.lock();
        let missing = || StorageError::corrupt(&self.root.join(IDENTITY), 0, "the file is missing");
        match Stored::read(&*self.disk, &self.root).and_then(|found| found.ok_or_else(missing)) {
            Err(damage @ StorageError::Corrupt { .. }) => {
                stored.write(&*self.disk, &self.root).map(|()| Some(damage))
            }
            read => read.map(|_| None),
        }
    }

    /// Asks the system to read the files from the disk at the next time, and not from its cache.
    pub(crate) fn drop_cached(&self) {
        for directory in [self.root.clone(), self.log(), self.snapshots()] {
            for name in self.disk.list(&directory).unwrap_or_default() {
                self.disk.drop_cached(&directory.join(name));
            }
        }
    }

    fn change(
        &self,
        change: impl FnOnce(&mut Stored) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut stored = self.stored.lock();
        let mut changed = stored.clone();
        change(&mut changed)?;
        if changed != *stored {
            changed.write(&*self.disk, &self.root)?;
            *self.identity.0.write() = changed.among_peers();
            *stored = changed;
        }
        Ok(())
    }

    fn check_may_join(&self, stored: &Stored, cluster_id: u128) -> Result<(), StorageError> {
        let found = match stored.identity.cluster_id {
            Some(own) => Some(own).filter(|own| *own != cluster_id),
            None => stored
                .returns_to
                .filter(|only| !may_join(Some(*only), cluster_id)),
        };
        found.map_or(Ok(()), |found| {
            Err(StorageError::OtherCluster {
                directory: self.root.clone(),
                found,
                wanted: cluster_id,
            })
        })
    }

    /// Assigns the directory to a cluster, durably and permanently.
    ///
    /// Call it after the log was opened: from then on a missing log is treated as damage, not as a new node (I13).
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::OtherCluster`] if the directory belongs to another cluster (I14).
    pub fn join_cluster(&self, cluster_id: u128) -> Result<(), StorageError> {
        self.change(|stored| {
            self.check_may_join(stored, cluster_id)?;
            (stored.identity.cluster_id, stored.returns_to) = (Some(cluster_id), None);
            if let Some(rejoin_state) = &mut stored.rejoin_state {
                rejoin_state.addresses.clear();
            }
            Ok(())
        })
    }

    /// Returns the path of the directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of the log.
    pub fn log(&self) -> PathBuf {
        self.root.join(LOG)
    }

    /// Returns the path of the snapshots.
    pub fn snapshots(&self) -> PathBuf {
        self.root.join(SNAPSHOTS)
    }
}

/// Stands for any cluster that exists, if the damage has left no trace of the cluster.
pub(crate) const ANY_CLUSTER: u128 = u128::MAX;

/// Returns whether a node that returns to one cluster may join another one.
pub(crate) fn may_join(returns_to: Option<u128>, cluster_id: u128) -> bool {
    returns_to.is_none_or(|only| {
        only == ANY_CLUSTER || only == cluster_id || cluster_id::replaces(cluster_id, only)
    })
}

/// Locks a data directory.
pub(crate) fn lock(disk: &dyn Disk, root: &Path) -> Result<Box<dyn DiskLock>, StorageError> {
    disk.lock(&root.join(LOCK)).map_err(|error| {
        if error.kind() == io::ErrorKind::WouldBlock {
            StorageError::Locked {
                directory: root.to_path_buf(),
            }
        } else {
            StorageError::io("lock", &root.join(LOCK), 0, error)
        }
    })
}

/// Marks a directory that a restore creates, until it has an identity.
pub(crate) fn begin_restore(disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
    let path = root.join(RESTORING);
    disk.open(&path, OpenMode::Create)
        .and_then(|file| file.sync_data())
        .map_err(|e| StorageError::io("create", &path, 0, e))?;
    small_file::sync_parent(disk, &path)
}

/// Removes the mark of a restore from a directory that has an identity.
pub(crate) fn end_restore(disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
    let path = root.join(RESTORING);
    if is_restoring(disk, root)? {
        disk.remove(&path)
            .map_err(|e| StorageError::io("remove", &path, 0, e))?;
        small_file::sync_parent(disk, &path)?;
    }
    Ok(())
}

/// Returns whether a directory has the mark of a restore.
pub(crate) fn is_restoring(disk: &dyn Disk, root: &Path) -> Result<bool, StorageError> {
    exists(disk, &root.join(RESTORING))
}

/// Returns whether a recovery has written the new state of a directory, but has not put all of it in place.
pub(crate) fn is_recovering(disk: &dyn Disk, root: &Path) -> Result<bool, StorageError> {
    exists(disk, &root.join(RECOVERING).join(IDENTITY))
}

/// Returns a random 128-bit id, for a store, a cluster or a session.
pub(crate) fn random_id(entropy: &dyn Entropy) -> u128 {
    let mut id = [0; 16];
    entropy.fill(&mut id);
    u128::from_le_bytes(id)
}

/// Creates the identity of a new directory, with a random node id unless one is given.
pub(crate) fn draw(node_id: Option<NodeId>, entropy: &dyn Entropy) -> PeerIdentity {
    let store_id = random_id(entropy);
    let node_id = node_id.unwrap_or_else(|| {
        let mut id = [0; 8];
        entropy.fill(&mut id);
        // 53 bits: exact in JSON numbers. Never 0, which means "no node".
        NodeId::new((u64::from_le_bytes(id) >> 11).max(1))
    });
    PeerIdentity {
        node_id,
        store_id,
        cluster_id: None,
    }
}

/// Writes the identity of a directory.
pub(crate) fn write_identity(
    disk: &dyn Disk,
    root: &Path,
    identity: &PeerIdentity,
) -> Result<(), StorageError> {
    Stored::first(*identity).write(disk, root)
}

/// Reads the identity that the files of a directory carry. Returns `None` if the directory contains no data.
pub(crate) fn read_identity(disk: &dyn Disk, root: &Path) -> Result<Option<PeerIdentity>, StorageError> {
    Ok(read_stored(disk, root)?.map(|stored| stored.identity))
}

/// Does the same, and returns the whole content of the identity file.
pub(crate) fn read_stored(disk: &dyn Disk, root: &Path) -> Result<Option<Stored>, StorageError> {
    if is_recovering(disk, root)? {
        let directory = root.to_path_buf();
        return Err(StorageError::HalfRecovered { directory });
    }
    let path = root.join(IDENTITY);
    let Some(stored) = Stored::read(disk, root)? else {
        check_not_of_etcd(disk, root)?;
        if is_restoring(disk, root)? {
            return Err(StorageError::HalfRestored {
                directory: root.to_path_buf(),
            });
        }
        // A log without an identity belongs to a member that lost its id. With a new id it could vote twice (I13). If only
        // damaged data is left, the repair was interrupted, and a new node could form another cluster (I14).
        if has_data(disk, root)? {
            let what = "the file is missing, but the directory contains data";
            return Err(StorageError::corrupt(&path, 0, what));
        }
        return Ok(None);
    };
    Ok(Some(stored))
}

/// Refuses a directory that has data of etcd and none of a node. A node would serve it as an empty store.
fn check_not_of_etcd(disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
    // `member` can be a file, or unreadable.
    let is_of_etcd = ETCD
        .iter()
        .any(|name| disk.exists(&root.join(name)).unwrap_or(false));
    if is_of_etcd && !is_in_use(disk, root)? {
        let directory = root.to_path_buf();
        return Err(StorageError::OfEtcd { directory });
    }
    Ok(())
}

/// Returns whether a directory has an identity, or data that no interrupted restore has left.
pub(crate) fn is_in_use(disk: &dyn Disk, root: &Path) -> Result<bool, StorageError> {
    Ok(exists(disk, &root.join(IDENTITY))? || !is_restoring(disk, root)? && has_data(disk, root)?)
}

/// Returns whether a directory has a log, a snapshot or damaged data.
fn has_data(disk: &dyn Disk, root: &Path) -> Result<bool, StorageError> {
    let has = |name| has_files(disk, &root.join(name));
    Ok(has(LOG)? || has(SNAPSHOTS)? || has(DAMAGED)?)
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    disk.exists(path)
        .map_err(|e| StorageError::io("look for", path, 0, e))
}

/// Returns whether a directory exists and is not empty.
pub(crate) fn has_files(disk: &dyn Disk, directory: &Path) -> Result<bool, StorageError> {
    if !exists(disk, directory)? {
        return Ok(false);
    }
    let names = disk
        .list(directory)
        .map_err(|e| StorageError::io("list", directory, 0, e))?;
    Ok(!names.is_empty())
}

fn create_identity(
    disk: &dyn Disk,
    root: &Path,
    node_id: Option<NodeId>,
    entropy: &dyn Entropy,
) -> Result<Stored, StorageError> {
    let stored = Stored::first(draw(node_id, entropy));
    stored.write(disk, root)?;
    Ok(stored)
}

/// Gives the former files of a directory a name that no repair removes, and that the status reports.
pub(crate) fn keep_for_good(
    disk: &dyn Disk,
    saved: &Path,
    prefix: &str,
    store_id: u128,
) -> Result<PathBuf, StorageError> {
    let kept = saved.with_file_name(format!("{prefix}{:08x}", store_id & u128::from(u32::MAX)));
    let renamed = disk.rename(saved, &kept);
    renamed.map_err(|e| StorageError::io("rename", saved, 0, e))?;
    small_file::sync_parent(disk, &kept).map(|()| kept)
}
