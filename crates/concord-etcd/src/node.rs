//! The node that the services use, on behalf of the caller of each request.

pub(crate) mod alarms;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::view::ReadView;
use concord_kv::config::EtcdConfig;
use concord_kv::interface::Caller;
use concord_kv::limits::{ETCD_TOKEN_TTL, ETCD_WATCH_PROGRESS};
use concord_kv::{Concord, Error};
use concord_raft::ReadConsistency;
use concord_raft::stats::Counter;
use tokio::time::Instant;
use tonic::Extensions;

use crate::limits::RequestLimits;
use crate::pb::etcdserverpb::ResponseHeader;
use crate::watch::{History, Leadership};

/// The election timeout of a node without other settings.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The node behind all services. A service gets a handle only for the caller of a request, so no service can skip
/// authorization.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    concord: Concord,
    config: Arc<EtcdConfig>,
    /// The id of this member for the tools of etcd.
    member_id: Arc<AtomicU64>,
    token_ttl: Duration,
    leadership: Leadership,
    history: History,
    txn_steps: Arc<TxnSteps>,
    progress_interval: Duration,
}

/// The numbers of operations that transactions have performed, for the metrics.
#[derive(Debug, Default)]
pub(crate) struct TxnSteps {
    pub(crate) ranges: Counter,
    pub(crate) puts: Counter,
    pub(crate) deletes: Counter,
}

impl Node {
    pub(crate) fn new(concord: Concord) -> Self {
        Self {
            leadership: Leadership::new(concord.clone(), ELECTION_TIMEOUT),
            config: Arc::new(EtcdConfig::new("")),
            member_id: Arc::new(concord.node_id().get().into()),
            concord,
            history: History::default(),
            txn_steps: Arc::default(),
            token_ttl: ETCD_TOKEN_TTL,
            progress_interval: ETCD_WATCH_PROGRESS,
        }
    }

    /// Sets what the node says about itself.
    pub(crate) fn with_config(mut self, config: &EtcdConfig) -> Self {
        self.config = Arc::new(config.clone());
        self
    }

    pub(crate) fn config(&self) -> &EtcdConfig {
        &self.config
    }

    /// Returns the release of etcd that the node announces.
    pub(crate) fn version(&self) -> &str {
        &self.config.version
    }

    /// Returns the version that all members of a cluster of that release support.
    pub(crate) fn cluster_version(&self) -> String {
        let minor = self.version().rsplit_once('.').map_or("", |(minor, _)| minor);
        format!("{minor}.0")
    }

    /// Returns the id of this member for the tools of etcd.
    pub(crate) fn member_id(&self) -> u64 {
        self.member_id.load(Ordering::Relaxed)
    }

    pub(crate) fn set_member_id(&self, id: u64) {
        self.member_id.store(id, Ordering::Relaxed);
    }

    /// Reads the state that this node has applied, without authorization. Only for facts about the cluster itself.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&ReadView) -> T) -> T {
        look(&self.concord.service().node().published().view)
    }

    /// Sets how long the token of a login is valid.
    pub(crate) const fn with_token_ttl(mut self, ttl: Duration) -> Self {
        self.token_ttl = ttl;
        self
    }

    /// Returns how long the token of a login is valid.
    pub(crate) const fn token_ttl(&self) -> Duration {
        self.token_ttl
    }

    pub(crate) fn limits(&self) -> RequestLimits {
        RequestLimits::of(&self.config)
    }

    /// Sets the election timeout of the cluster.
    pub(crate) fn election_timeout(mut self, timeout: Duration) -> Self {
        self.leadership = Leadership::new(self.concord.clone(), timeout);
        self
    }

    /// Sets the interval of notifications to watches without events.
    pub(crate) const fn progress_every(mut self, interval: Duration) -> Self {
        self.progress_interval = interval;
        self
    }

    /// Returns the observer of the leader, for streams whose clients require one.
    pub(crate) const fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    pub(crate) fn txn_steps(&self) -> &TxnSteps {
        &self.txn_steps
    }

    /// Returns what keeps the history for watches.
    pub(crate) const fn history(&self) -> &History {
        &self.history
    }

    /// Returns the interval of notifications to watches without events.
    pub(crate) const fn progress_interval(&self) -> Duration {
        self.progress_interval
    }

    /// Returns a handle with the rights of the caller of a request. Authentication has put the [`Caller`] into the
    /// extensions of the request. Without it, the handle has no rights.
    pub(crate) fn of(&self, extensions: &Extensions) -> Concord {
        let caller = extensions.get::<Caller>().cloned().unwrap_or(Caller::Nobody);
        self.on_behalf_of(caller)
    }

    /// Returns a handle with the rights of an authenticated caller.
    pub(crate) fn on_behalf_of(&self, caller: Caller) -> Concord {
        self.concord.on_behalf_of(caller)
    }

    /// Returns a handle without a caller, which can only authenticate.
    pub(crate) fn unauthenticated(&self) -> Concord {
        self.concord.on_behalf_of(Caller::Nobody)
    }

    /// Returns the header of an answer that holds at `revision`.
    pub(crate) fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id(),
            member_id: self.member_id(),
            revision: signed(revision.get()),
            raft_term: self.concord.service().node().term().get(),
        }
    }

    /// Returns the ID of the cluster. 0: this node belongs to none yet.
    pub(crate) fn cluster_id(&self) -> u64 {
        self.concord.service().node().cluster_id().map_or(0, short)
    }
}

/// Waits until this node has applied what the leader has committed.
pub(crate) async fn catch_up(concord: &Concord) -> Result<(), Error> {
    let deadline = Instant::now() + concord.request_timeout();
    let read = concord.service().node().read(ReadConsistency::Leader, deadline);
    read.await.map(drop).map_err(Error::from)
}

/// Returns the id of the cluster as etcd has it: 64 bits, not 0.
pub(crate) fn short(id: u128) -> u64 {
    let low = u64::try_from(id & u128::from(u64::MAX)).unwrap_or_default();
    low.max(1)
}

/// Converts a number of the store to the signed form of the API. Both are positive.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use concord_kv::testing::Cluster;
    use concord_kv::{Config, PeerConfig, Secret};

    use super::*;

    /// The port opens before the node belongs to a cluster.
    #[tokio::test]
    async fn a_header_has_the_cluster_that_the_node_has_joined() {
        let cluster = Cluster::start(1).await.unwrap();
        let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process")).wait();
        let waiting = Concord::open(Config::temporary().peers(peers)).await.unwrap();
        let joining = Node::new(waiting.clone());
        let id_of = |node: &Node| node.header(Revision::EMPTY).cluster_id;
        assert_eq!(id_of(&joining), 0);
        let address = waiting.peer_address().unwrap();
        cluster.node(0).add_learner(&address).await.unwrap();
        waiting.wait_until_ready(Duration::from_secs(30)).await.unwrap();
        let id = id_of(&Node::new(cluster.node(0).clone()));
        assert!(id > 0);
        assert_eq!(id_of(&joining), id);
        waiting.shutdown().await.unwrap();
        cluster.stop().await.unwrap();
    }
}
