//! The traits through which this crate reaches the outside world: disk, other nodes, clock and randomness.
//!
//! In production they are implemented by the operating system and `concord-net`. The simulator implements them with
//! memory, one seed and virtual time. No other code in this crate uses a file, a socket, the wall clock or a random
//! source. Timers and tasks come from tokio, which the simulator can pause.

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::{NodeId, Timestamp};
use futures::future::{BoxFuture, FutureExt as _, ready};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::key_id::KeyId;

/// All ports of one node.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Access to files.
    pub disk: Arc<dyn Disk>,
    /// Connections to other nodes.
    pub transport: Arc<dyn Transport>,
    /// The wall clock, used for timestamps only.
    pub clock: Arc<dyn Clock>,
    /// The source of random ids.
    pub entropy: Arc<dyn Entropy>,
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a file for reading and writing. Fails if the file exists.
    Create,
}

/// The file system operations that the log, snapshots and identity need. All calls block.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates a directory and its parents, accessible to the current user only (0700).
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Opens a file. New files get the permissions 0600.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Returns whether a file exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Renames a file within one file system and replaces the target. Durable after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Does the same, but fails with `AlreadyExists` if the target exists. Of concurrent calls, at most one succeeds.
    fn rename_new(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a file. Durable after [`Disk::sync_dir`].
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Takes an exclusive lock, which is released when the returned guard is dropped or the process ends.
    ///
    /// Fails with `WouldBlock` if another process or guard holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;
    /// Returns how many bytes this process can still write on the file system of `path`, or `None` if that is
    /// unknown.
    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        None
    }
    /// Asks the system to forget its cached copy of a file, so that the next read reaches the disk. It is a hint.
    fn drop_cached(&self, _path: &Path) {}
    /// Asks the file system to overwrite data in place in files created in `directory` from now on.
    ///
    /// This matters on copy-on-write file systems. It is a hint: the caller does not learn whether it took effect.
    fn overwrite_in_place(&self, _directory: &Path) {}
    /// Returns whether a write would not complete now. Only a simulated disk knows that. It cannot block the runtime of
    /// [`Host::Task`](crate::log::Host::Task), so the log waits in its place. Nor does a caller then sync its own write.
    fn is_stalled(&self) -> bool {
        false
    }
    /// Returns how long a sync of a simulated disk takes. The log of [`Host::Task`](crate::log::Host::Task) waits for it.
    #[doc(hidden)]
    fn sync_delay(&self) -> Duration {
        Duration::ZERO
    }
}

/// A held lock file. Dropping it releases the lock.
pub trait DiskLock: Debug + Send + Sync {}

/// Immutable bytes with random access, such as a file or an object in a bucket. All calls block.
pub trait ReadAt: Debug + Send + Sync {
    /// Returns the total size in bytes.
    fn size_bytes(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset` and returns the number of bytes read, which is smaller only at the end.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Returns the time of the last write, if it is known.
    fn written_at(&self) -> Option<Timestamp> {
        None
    }
    /// Returns the key with which the stored bytes are encrypted, if this reader decrypts them.
    fn key_id(&self) -> Option<KeyId> {
        None
    }
}

impl ReadAt for Box<dyn DiskFile> {
    fn size_bytes(&self) -> io::Result<u64> {
        self.as_ref().len()
    }

    fn written_at(&self) -> Option<Timestamp> {
        self.as_ref().written_at()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.as_ref().read_at(buffer, offset)
    }
}

/// An open file with positioned I/O. All calls block.
pub trait DiskFile: Debug + Send + Sync {
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `buffer` from `offset` and returns the number of bytes read, which is smaller only at the end.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `bytes` at `offset` and extends the file if necessary. Durable after [`DiskFile::sync_data`].
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes the written bytes and the length of the file durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Returns whether `path` still names this file. It does not after the file was deleted, moved or replaced.
    fn is_at(&self, _path: &Path) -> io::Result<bool> {
        Ok(true)
    }
    /// Returns whether the file is known to have no name any more. A moved one still has a name.
    #[doc(hidden)]
    fn is_deleted(&self) -> bool {
        false
    }
    /// Returns the time of the last write, if it is known.
    fn written_at(&self) -> Option<Timestamp> {
        None
    }
}

/// The wall clock. It only provides timestamps for proposals; all waits use tokio's monotonic timers.
pub trait Clock: Debug + Send + Sync + 'static {
    /// Returns the milliseconds since the Unix epoch. The value may jump forwards or backwards.
    fn now(&self) -> Timestamp;
    /// Returns a monotonic time that also advances while the machine sleeps.
    ///
    /// `None` means that the node uses tokio's timers, which may stop during sleep.
    fn uptime(&self) -> Option<Duration> {
        None
    }
    /// Returns whether a test skips time at this moment. Such a gap between entries is no outage, so it extends no lease.
    fn is_skipping(&self) -> bool {
        false
    }
}

/// A source of randomness that is strong enough for ids.
pub trait Entropy: Debug + Send + Sync + 'static {
    /// Fills `bytes` with random data.
    fn fill(&self, bytes: &mut [u8]);
}

/// The address of a peer, and the identity that the peer must prove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The expected node id. `None` while only the address is known (seeds, `--join`).
    pub node_id: Option<NodeId>,
    /// `host:port` of the peer's listener for other nodes.
    pub address: String,
}

/// Suggests cluster members that a new node may ask to let it join.
///
/// Suggestions may be out of date or wrong. A node becomes a member only through the cluster's log, and it joins only
/// the cluster that it was configured to join (I14).
pub trait Discovery: Debug + Send + Sync + 'static {
    /// Returns the members heard of recently, those most likely to answer first.
    fn members(&self) -> Vec<Suggestion>;
    /// Returns why there may be no suggestion, and what to check. An operator reads it while the node waits for one.
    fn obstacle(&self) -> Option<String> {
        None
    }
    /// Returns how many new nodes form a cluster if they find none. `None`: this node must not form one.
    fn expected_members(&self) -> Option<usize> {
        None
    }
    /// Returns the peer addresses of the new nodes that should form the cluster, in sorted order, once they are known.
    fn first_members(&self) -> Option<Vec<String>> {
        None
    }
}

/// A cluster member found by discovery. The information is not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suggestion {
    /// The id of the member's cluster.
    pub cluster_id: u128,
    /// The member's node id in that cluster.
    pub node_id: NodeId,
    /// `host:port` of the member's listener for other nodes.
    pub address: String,
}

/// A kind of traffic. Each lane has its own connection, so that one kind never waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Votes, heartbeats and other small requests.
    Control,
    /// Log replication.
    Append,
    /// Snapshot transfer.
    Snapshot,
    /// Requests to the leader: proposals, read indexes and administration.
    Forward,
}

/// Why a peer could not be reached or did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransportError {
    /// No connection could be made. The request was not delivered.
    #[error("peer {address} is unreachable: {reason}")]
    Unreachable {
        /// The address of the peer.
        address: String,
        /// The cause, as text.
        reason: String,
    },
    /// The peer rejected the handshake: wrong secret, cluster, node or protocol. The request was not delivered.
    #[error("peer {address} refused the connection: {reason}")]
    Refused {
        /// The address of the peer.
        address: String,
        /// The cause, as text.
        reason: String,
    },
    /// The connection ended after the request was sent. The request may have been delivered.
    #[error("connection to {address} ended before the answer")]
    Interrupted {
        /// The address of the peer.
        address: String,
    },
    /// The peer did not answer in time. The request may have been delivered.
    #[error("no answer from {address} within {waited_ms} ms")]
    Timeout {
        /// The address of the peer.
        address: String,
        /// How long the caller waited, in milliseconds.
        waited_ms: u64,
    },
    /// The message is larger than the frame limit. It was not sent.
    #[error("message is {size_bytes} bytes, limit is {limit_bytes}")]
    TooLarge {
        /// The size of the message.
        size_bytes: usize,
        /// The largest allowed size.
        limit_bytes: usize,
    },
}

/// A bidirectional, ordered and bounded stream of messages with one peer.
///
/// The stream ends when either half ends. A message that was sent may or may not have arrived.
#[derive(Debug)]
pub struct Duplex {
    /// Messages to the peer. Sending waits while the peer is slow.
    pub sender: mpsc::Sender<Bytes>,
    /// Messages from the peer, in order.
    pub receiver: mpsc::Receiver<Bytes>,
}

/// Sends messages to peers. The transport does not interpret them; this crate defines their format (`message`).
pub trait Transport: Debug + Send + Sync + 'static {
    /// Sends a request and waits for the answer.
    ///
    /// All calls to one peer on one lane share a connection. Answers may arrive out of order.
    fn call(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Opens a message stream on a connection of its own. The transport ends a stream on which no bytes move. It does not
    /// limit the time of a message.
    fn open(&self, peer: &PeerAddress, lane: Lane) -> BoxFuture<'static, Result<Duplex, TransportError>>;

    /// Returns whether the peer's machine answers that no process listens at the address. `false` if that is unknown,
    /// for example because the machine does not answer.
    fn is_gone(&self, peer: &PeerAddress) -> BoxFuture<'static, bool> {
        let _ = peer;
        ready(false).boxed()
    }

    /// Returns all addresses of `host:port`, each with that port. By default, a name is its own only address.
    fn resolve(&self, name: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        ready(Ok(vec![name.to_owned()])).boxed()
    }

    /// Does the same, but may return the last known addresses while DNS is slow or fails.
    fn resolve_or_recall(&self, name: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        self.resolve(name)
    }
}

/// The identity of a peer, proven by the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The node id; never 0.
    pub node_id: NodeId,
    /// The random id of the peer's data directory. It distinguishes a member's directory from a wiped or foreign one.
    pub store_id: u128,
    /// The cluster id. `None` while the node belongs to no cluster (bootstrap, join).
    pub cluster_id: Option<u128>,
}

impl PeerIdentity {
    /// Returns whether the peer belongs to this cluster, or to one that a recovery has put in its place.
    pub fn descends_from(&self, cluster_id: u128) -> bool {
        self.cluster_id
            .is_some_and(|own| own == cluster_id || crate::cluster_id::replaces(own, cluster_id))
    }
}

/// Handles requests from peers. The node implements it, and the transport calls it.
pub trait Inbound: Send + Sync + 'static {
    /// Decides whether a peer that has proven the cluster secret may connect. Runs before any message of the peer is
    /// read.
    ///
    /// # Errors
    ///
    /// Returns the reason if the peer must not talk to this node. The text may be sent to the peer.
    fn admit(&self, peer: &PeerIdentity, lane: Lane) -> Result<(), String>;
    /// Answers one request. The input is untrusted.
    fn call(self: Arc<Self>, peer: PeerIdentity, lane: Lane, request: Bytes) -> BoxFuture<'static, Bytes>;
    /// Serves one stream until either half ends.
    fn stream(self: Arc<Self>, peer: PeerIdentity, lane: Lane, duplex: Duplex) -> BoxFuture<'static, ()>;
    /// Returns a future that runs the work for an admitted connection, including its calls or its stream. The node can
    /// run it with its own [tasks](crate::tasks), which saves switches between threads.
    fn host(&self, lane: Lane, connection: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let _ = lane;
        connection
    }
    /// Reports that further bytes of an incomplete message have arrived on a stream. Its first bytes arrived at `since`.
    /// On a slow link, this may be the only sign of the leader.
    fn receiving(&self, lane: Lane, since: Instant) {
        let _ = (lane, since);
    }
    /// Returns the `host:port` of each peer that this node knows of, voters first. A transport compares their hosts with
    /// wildcard names in certificates. The list admits no peer.
    fn peer_addresses(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns the current identity of this node. It changes once, when the node joins or forms a cluster.
    fn identity(&self) -> PeerIdentity;
}
