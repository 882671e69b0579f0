//! The handle: one type for a node in this process and for remote servers.
//!
//! Methods return builders, which run when awaited:
//!
//! ```no_run
//! use std::time::Duration;
//! use concord_kv::{Concord, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Concord::open(Config::at("./data")).await?;
//! db.put("session:7", "alice").ttl(Duration::from_secs(30)).await?;
//! let found = db.get("session:7").strong().await?;
//! assert_eq!(found.as_ref().and_then(|entry| entry.text()), Some("alice"));
//! db.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```text
//!   builder ─▶ call ─┬─▶ local ─▶ concord-node
//!                    └─▶ remote ─▶ concord-remote ─ HTTP ─▶ local::serve ─▶ local ─▶ concord-node
//! ```
//!
//! A server answers a call with the code that an embedded handle runs, so both give the same answers and errors.

// Rustdoc shows the groups of methods in this order.
mod read;
mod scan;
pub(crate) mod write;

mod bulk;
mod lease;
pub(crate) mod new_lease;
#[cfg(feature = "embedded")]
pub(crate) mod poll_series;
pub mod txn;

mod ensure_index;
mod index;
mod index_guard;
mod index_samples;
mod index_value;
mod query;
mod table_indexes;
mod table_lookup;
pub(crate) mod text_times;

mod changes;
mod subscription;
mod undo;
mod unfinished;
mod watch;
mod watcher;

#[cfg(feature = "embedded")]
mod node;
mod remote;
#[cfg(feature = "embedded")]
mod serving;
#[cfg(feature = "embedded")]
mod settings;

pub mod access;
pub(crate) mod admin;
pub(crate) mod backups;
mod clock;
mod cluster;
mod recovery;
pub mod tenants;

pub(crate) mod background;
mod call;
mod condition;
mod convert;
mod freshness;
mod job_calls;
mod operation;
pub(crate) mod request_memory;
pub(crate) mod retried;
pub(crate) mod spans;
mod turns;
mod weak;
pub(crate) mod write_id;

use std::fmt;
use std::time::Duration;

use concord_core::ids::Revision;

pub use self::bulk::{DeleteMany, GetMany, Item, PutMany, TouchMany};
pub use self::changes::{Changes, Removed, RevisionAt};
pub(crate) use self::clock::Now;
pub use self::condition::{Conditional, Only};
pub use self::convert::IntoValue;
pub use self::convert::ttl_millis;
pub use self::ensure_index::EnsureIndex;
pub use self::index::{CreateIndex, DropIndex, GetIndex, ListIndexes, Lookup, LookupPage, Reindex};
pub use self::index_value::IndexValue;
pub use self::lease::{
    GetLease, HeldLease, LeaseGrant, LeaseInfo, LeaseKeepAlive, LeaseRevoke, Leased, ListLeases, Revoked,
};
#[cfg(feature = "embedded")]
pub use self::local::serve::{Answered, answer_call};
pub use self::operation::Operation;
pub use self::query::{CountQuery, DeleteWhere, DeletedWhere, ExplainQuery, Query, QueryPage, RunQuery};
pub use self::read::{Exists, Get, GetDoc, GetSettings, GetTtl, History, HistoryEntries};
pub(crate) use self::read::{read_options, takes_plan};
pub use self::recovery::{Archived, ChooseCluster, RecoverCluster};
pub use self::scan::{Page, Scan};
#[cfg(feature = "embedded")]
use self::serving::local;
#[cfg(feature = "embedded")]
pub use self::serving::report;
#[cfg(feature = "embedded")]
pub(crate) use self::serving::shared;
pub use self::subscription::{
    AckSubscription, Acked, Consume, CreateSubscription, DeleteSubscription, GetSubscription,
    ListSubscriptions, ResetSubscription, SubscriptionInfo,
};
pub(crate) use self::turns::chains::{Chains, Member, Outcome, RowRead};
pub(crate) use self::turns::reservations::{Reservation, Reservations, writes_into};
pub(crate) use self::turns::{Turn, Turns};
pub use self::undo::{Point, Undo};
pub use self::watch::Watch;
pub use self::watcher::Watcher;
pub(crate) use self::write::unexpected_reply;
pub use self::write::{Compact, Configure, Delete, Increment, Put, Stores, Touch, Write, WriteKind};

use crate::error::Error;

/// A durable, strongly consistent key-value store: a node in this process (`Concord::open`), or remote servers
/// (`Concord::connect`). Both have the same operations, answers and errors.
///
/// The handle of an embedded node has all permissions. For one with the permissions of a token, see
/// [`Concord::as_principal`]. Clones share the node or the connections. A node runs until [`Concord::shutdown`], or
/// until the last clone is dropped and no interface serves it.
///
/// A node needs a tokio runtime that keeps running between calls. A process can contain several nodes.
///
/// Start with the ten [everyday methods](#everyday-methods). The other methods follow in groups:
///
/// | subject | groups |
/// | --- | --- |
/// | keys | [reads](#more-reads), [writes](#more-writes), [many keys](#many-keys-at-once), [leases](#leases), [compares and steps](#transactions-of-compares-and-steps) |
/// | search | [indexes](#indexes-that-a-program-requires), [queries](#queries) |
/// | history | [changes](#recent-changes), [subscriptions](#subscriptions), [undo](#undo) |
/// | start and stop | [a node](#an-embedded-node), [a shared directory](#a-shared-data-directory), [servers](#remote-servers), [shutdown](Concord::shutdown) |
/// | administration | [tokens and roles](#tokens-and-roles), [members](#members-of-the-cluster), [status and health](#status-and-health), [backups](#backups), [recovery](#recovery-of-the-cluster), [tenants](#tenants), [audit log](#audit-log) |
/// | work | [queues of jobs](#jobs), [the clock](#the-clock) |
/// | coordination | [barriers](#barriers), [elections](#elections), [rate limiters](#rate-limiters), [services](#service-discovery), [read-write locks](#read-write-locks), [semaphores](#semaphores), [sequences](#sequences) |
#[derive(Clone)]
pub struct Concord(Backend);

/// What answers the calls of a handle. An enum, so that a local read needs no allocation.
#[derive(Clone)]
enum Backend {
    #[cfg(feature = "embedded")]
    Local(local::Local),
    Remote(remote::Remote),
}

/// Chooses an expression by the backend of a handle.
macro_rules! by_backend {
    ($concord:expr, $local:pat => $here:expr, $remote:pat => $there:expr $(,)?) => {
        match &$concord.0 {
            #[cfg(feature = "embedded")]
            $crate::concord::Backend::Local($local) => $here,
            $crate::concord::Backend::Remote($remote) => $there,
        }
    };
}
use by_backend;

/// # Shutdown, and properties of the handle
impl Concord {
    /// Returns a handle to the same node that has the permissions of this token.
    ///
    /// Concord checks the token for each operation, with the permissions that it has at that moment. An operation
    /// fails with `unauthorized` if the token is unknown or has expired, and with `forbidden` if its permissions are
    /// not sufficient. Reads of many keys omit the keys that the token may not read.
    ///
    /// The handle that `Concord::open` returns has all permissions, because a program that embeds a node has access
    /// to its data anyway.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path()).with_auth()).await?;
    /// let token = db.create_token().role("viewer").await?;
    /// let reader = db.as_principal(token.secret.expose());
    /// reader.get("greeting").await?;
    /// assert!(reader.put("greeting", "no").await.is_err());
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn as_principal(&self, token: &str) -> Self {
        by_backend! { self,
            local => local.on_behalf_of(concord_node::authorizer::Caller::showing(token)).into(),
            remote => remote.with_token(token),
        }
    }

    /// Returns the revision that this node has applied. A remote handle returns the newest one that a server has
    /// reported to it. It includes the handle's own transactions. Does not wait or use the network.
    pub fn revision(&self) -> Revision {
        by_backend!(self.answering(), local => local.service().revision(), remote => remote.calls.revision())
    }

    /// Stops the node. A remote handle only ends its watches and connections: the servers continue.
    ///
    /// First, all guards, campaigns and registrations of the handle and its clones end. Then their leases are revoked,
    /// so that other clients need not wait. If the cluster does not answer within two seconds, the leases expire
    /// instead. A lease from [`Concord::lease`] is not revoked.
    ///
    /// The node reports that it is not ready, and continues to serve requests for the drain time of its interfaces.
    /// Then it ends watches, completes requests in flight, transfers leadership, closes the log, and delivers the
    /// last events to the program's callbacks. From then on the handle and its clones answer `shutting_down`. A
    /// second call waits for the first one.
    ///
    /// # Errors
    ///
    /// - `storage_failed` if the log could not be closed correctly. Acknowledged writes are safe.
    /// - `forbidden` or `unauthorized` for a handle from [`Concord::as_principal`] whose token lacks `admin`, unless it is
    ///   a remote handle. The node and all guards keep running. Just drop such a handle.
    pub async fn shutdown(&self) -> Result<(), Error> {
        #[cfg(feature = "embedded")]
        self.check_may_stop().await?;
        self.release_and_stop().await
    }

    /// Returns the default timeout of an operation.
    pub fn request_timeout(&self) -> Duration {
        by_backend!(self, local => local.request_timeout(), remote => remote.calls.timeout())
    }

    /// Makes [`Concord::revision`] include a commit of this handle. A follower has the reply before it applies the entry.
    #[cfg_attr(
        not(feature = "embedded"),
        expect(unused_variables, reason = "only a node waits")
    )]
    pub(crate) async fn catch_up(&self, commit: Revision, timeout: Duration) {
        by_backend! { self.answering(),
            local => if self.revision() < commit {
                use concord_core::options::{ReadConsistency, ReadPlan};
                let mut plan = ReadPlan::new(ReadConsistency::Eventual, timeout);
                plan.min_revision = Some(commit);
                // The commit has succeeded, even if this node is cut off now.
                drop(Box::pin(local.service().node().read(&plan, tokio::time::Instant::now() + timeout)).await);
            },
            remote => remote.calls.saw_commit(commit),
        }
    }

    /// Returns the handle that performs calls: this one, or that of the node which a guest has started. Leases, queues
    /// and other state stay with this handle.
    #[inline]
    fn answering(&self) -> &Self {
        by_backend!(self, _ => self, remote => remote.local().unwrap_or(self))
    }

    /// Returns whether [`Concord::shutdown`] has completed.
    pub(crate) fn is_stopped(&self) -> bool {
        by_backend!(self, local => local.running().is_stopped(), remote => remote.calls.is_closed())
    }

    /// Returns whether the handle uses remote servers.
    pub(crate) fn is_remote(&self) -> bool {
        by_backend!(self, _ => false, _ => true)
    }

    /// Returns random bytes for an id.
    pub(crate) fn random<const SIZE: usize>(&self) -> Result<[u8; SIZE], Error> {
        by_backend!(self, local => Ok(*local.service().random()), remote => remote.calls.random())
    }

    /// Returns the create revision of a key, and the revision that shows it, as far as this process knows it without
    /// a request. A remote handle knows no more than an empty store.
    #[cfg_attr(
        not(feature = "embedded"),
        expect(unused_variables, reason = "only a node knows keys")
    )]
    pub(crate) fn own_key(&self, key: &[u8]) -> (Option<Revision>, Revision) {
        by_backend! { self,
            local => {
                let (record, revision) = local.service().own_key(key);
                (record.map(|record| record.create_revision()), revision)
            },
            _ => (None, Revision::EMPTY),
        }
    }

    /// Returns a handle with all permissions, if this process has them.
    pub(crate) fn unrestricted(&self) -> Option<Self> {
        by_backend! { self,
            local => Some(local.on_behalf_of(concord_node::authorizer::Caller::Embedder).into()),
            _ => None,
        }
    }
}

impl fmt::Debug for Concord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Concord");
        by_backend! { self,
            local => shown.field("node_id", &local.running().node_id()),
            remote => shown.field("endpoints", &remote.calls.endpoints()),
        };
        shown.field("revision", &self.revision()).finish_non_exhaustive()
    }
}

/// Keeps the origin of the current request for the audit lines of work that continues in another task.
pub(crate) fn carried<F: Future>(work: F) -> impl Future<Output = F::Output> {
    #[cfg(feature = "embedded")]
    return concord_audit::carried(work);
    #[cfg(not(feature = "embedded"))]
    return work;
}
