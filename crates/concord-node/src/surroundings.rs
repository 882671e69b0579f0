//! What a node uses of its machine: the disk, the network, the clock, randomness, memory and threads.
//!
//! A test or the simulator replaces some of them, and passes the result to [`open_with`](crate::open_with). Not covered:
//! the time of backups, buckets, certificates, the audit log, logins, traces and the compression of large values,
//! which always use the operating system.

use std::fmt::{Debug, Display};
use std::sync::Arc;

use concord_raft::log::Host;
use concord_raft::os::{BackupDisk, OsClock, OsDisk, OsEntropy, usable_memory_bytes};
use concord_raft::ports::{Clock, Disk, Entropy, Inbound, Transport};
use concord_raft::{NodeConfig, StartError};

/// The surroundings of one node. Each default is the operating system.
pub trait Surroundings: Debug + Send + Sync + 'static {
    /// Returns the disk with the data directory.
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(OsDisk)
    }

    /// Returns the disk with the directory of backups and of the archive.
    fn backup_disk(&self) -> Arc<dyn Disk> {
        Arc::new(BackupDisk::default())
    }

    /// Returns the time between two writes to the archive. All its other intervals are multiples of it.
    fn archive_tick(&self) -> std::time::Duration {
        std::time::Duration::from_secs(1)
    }

    /// Returns how much of its log the node keeps for an archive that lags.
    fn archive_backlog_bytes(&self) -> u64 {
        1 << 30
    }

    /// Returns the wall clock.
    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(OsClock)
    }

    /// Returns the source of ids and secrets.
    fn entropy(&self) -> Arc<dyn Entropy> {
        Arc::new(OsEntropy)
    }

    /// Returns how much memory the process may use, if that is known.
    fn memory_bytes(&self) -> Option<u64> {
        usable_memory_bytes()
    }

    /// Returns where blocking work runs.
    fn host(&self) -> Host {
        Host::Thread
    }

    /// Returns whether the node listens for peers on a socket. If not, it receives their messages through
    /// [`Step::Started`].
    fn has_sockets(&self) -> bool {
        true
    }

    /// Returns the transport to other nodes. `own` uses the sockets of the node, if it has any.
    fn transport(&self, own: Arc<dyn Transport>) -> Arc<dyn Transport> {
        own
    }

    /// Learns that the node has the lock of its directory, and has not opened its log yet.
    ///
    /// # Errors
    ///
    /// Which other process uses the directory although the lock was free. The node then does not start.
    fn take_directory(&self) -> Result<(), String> {
        Ok(())
    }

    /// Changes settings of consensus that the configuration of a node does not have.
    fn adjust(&self, _settings: &mut NodeConfig) {}

    /// Learns how far the start of the node has come.
    fn reached(&self, _step: Step<'_>) {}
}

/// A step in the start of a node.
pub enum Step<'a> {
    /// The node cannot use its data directory for this reason, and tries to repair it.
    FoundDamage(&'a dyn Display),
    /// The node has rewritten damaged files that had lost nothing.
    Rewritten,
    /// The node gives its data up, to get all of it from its cluster.
    SetsAside,
    /// The node has kept its damaged data after all, because it may be the only copy.
    KeptOnlyCopy,
    /// The node runs, and this handler accepts the messages of its peers.
    Started(Arc<dyn Inbound>),
    /// The node belongs to a cluster, or an attempt to form or join one has failed.
    Formed(Result<(), &'a StartError>),
}

impl Debug for Step<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Step").finish_non_exhaustive()
    }
}

/// The operating system.
#[derive(Debug)]
pub(crate) struct System;

impl Surroundings for System {}
