//! The state of a node at the time of a scrape.

use std::sync::Arc;

use concord_audit::AuditStatus;
use concord_core::Store;
use concord_core::view::{ReadView, Statistics};
use concord_net::NetStats;
use concord_net::gossip::GossipStats;
use concord_query::watch::WatcherStatus;
use concord_raft::NodeStatus;
use concord_raft::node::Node;
use concord_raft::stats::{LogStats, NodeStats};

use super::http::HttpMetrics;
use crate::error::Error;
use crate::lifecycle::local::{LocalNode, Readiness};
use crate::observability::metrics::{
    Largest, Process, QueueFigures, Queues, Requests, Services, TenantRequests,
};

/// The data from which the metric families are read.
pub(super) struct Reading {
    pub(super) concord: LocalNode,
    pub(super) status: NodeStatus,
    pub(super) is_ready: bool,
    pub(super) view: ReadView,
    pub(super) statistics: Statistics,
    pub(super) watchers: Vec<WatcherStatus>,
    pub(super) process: Process,
    pub(super) tenants: Arc<Largest>,
    pub(super) queues: Vec<QueueFigures>,
    pub(super) services: Services,
    pub(super) http: Option<Arc<dyn HttpMetrics>>,
    pub(super) peers: Vec<(&'static str, NetStats)>,
    pub(super) gossip: Option<GossipStats>,
}

impl std::fmt::Debug for Reading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reading").finish_non_exhaustive()
    }
}

impl Reading {
    /// Reads everything that needs no search. The caller must have the permission to read the status.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller does not have this permission.
    pub(super) fn take(concord: &LocalNode, http: Option<Arc<dyn HttpMetrics>>) -> Result<Self, Error> {
        let (status, seen) = concord.service().status(concord.caller())?;
        let view = seen.view().clone();
        Ok(Self {
            is_ready: concord.readiness_of(&status) == Readiness::Ready,
            status,
            statistics: view.statistics(),
            view,
            watchers: concord.service().open_watches(),
            process: Process::default(),
            tenants: Arc::default(),
            queues: Vec::new(),
            services: Services::default(),
            http,
            peers: concord.running().peer_stats(),
            gossip: concord.running().gossip_stats(),
            concord: concord.clone(),
        })
    }

    /// Returns the start time of the node, in seconds since 1970.
    pub(super) fn started(&self) -> f64 {
        let started = self.concord.running().started_at();
        let since = started.duration_since(std::time::UNIX_EPOCH);
        since.unwrap_or_default().as_secs_f64()
    }

    /// Reads the values that need a search: those of the tenants, of the queues, of the services and of the process.
    pub(super) fn look_through(&mut self) {
        self.process = Process::look(self.concord.running().data_dir());
        self.tenants = self.tenant_requests().stored(&self.view);
        self.queues = Queues::of(&self.view, self.concord.service().wall_clock()).into_measured();
        self.services = Services::of(&self.view);
    }

    pub(super) fn requests(&self) -> &Requests {
        self.concord.service().requests()
    }

    pub(super) fn tenant_requests(&self) -> &TenantRequests {
        self.concord.service().tenant_requests()
    }

    pub(super) fn raft(&self) -> &Node<Store> {
        self.concord.service().node()
    }

    pub(super) fn audit(&self) -> AuditStatus {
        self.concord.service().audit().status()
    }

    pub(super) fn node(&self) -> &NodeStats {
        self.raft().stats()
    }

    pub(super) fn log(&self) -> &LogStats {
        self.raft().log_stats()
    }
}
