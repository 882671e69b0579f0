//! The process of a node: it opens the disk of its seat, starts the node and its clients, and joins the cluster.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use concord_checks::random::Random;
use concord_raft::config::{NodeConfig, StartMode};
use concord_raft::error::{ErrorKind, StartError};
use concord_raft::identity::DataDirectory;
use concord_raft::node::Node;
use concord_raft::ports::Ports;
use concord_raft::repair::{self, RepairError, Settings};

use super::Slot;
use crate::network::Network;
use crate::trace::Trace;
use crate::watchers;
use crate::workload::{Clients, StoreLike};

/// The data directory of every node.
pub(super) const ROOT: &str = "/data";

/// The process of a node from its start to its end.
pub(super) struct Incarnation<M: StoreLike> {
    pub(super) number: usize,
    pub(super) incarnation: u64,
    pub(super) config: NodeConfig,
    pub(super) ports: Ports,
    pub(super) mode: StartMode,
    pub(super) network: Network,
    pub(super) slot: Arc<Mutex<Slot<M>>>,
    /// Whether the disk may have damage, or an outdated directory.
    pub(super) is_damaged: bool,
    /// Set when the node gives its data up.
    pub(super) has_lost_data: Arc<AtomicBool>,
    pub(super) trace: Trace,
    pub(super) clients: Clients,
    /// The number of its clients that send requests for single keys.
    pub(super) plain_clients: usize,
    pub(super) random: Random,
}

impl<M: StoreLike> Incarnation<M> {
    pub(super) async fn run(self) {
        let slot = Arc::clone(&self.slot);
        if let Err(failure) = self.start().await {
            slot.lock()
                .expect("no task panics while it holds its slot")
                .failure = Some(failure);
        }
    }

    /// Opens the node, and repairs its directory as `concord_kv` does.
    async fn open(&self) -> Result<Node<M>, StartError> {
        let (root, disk) = (Path::new(ROOT), &self.ports.disk);
        let may_repair = |error: &StartError| {
            self.is_damaged
                && (error.kind() == ErrorKind::Corrupt || matches!(error, StartError::Directory { .. }))
        };
        let mut opened = self.open_as_is().await;
        if opened.as_ref().is_err_and(may_repair) && repair::rewrite(root, disk)? {
            self.trace.mark("damaged files rewritten");
            opened = self.open_as_is().await;
        }
        let damage = match opened {
            Err(damage) if may_repair(&damage) => damage,
            opened => return opened,
        };
        self.has_lost_data.store(true, Ordering::Relaxed);
        self.trace
            .note(format_args!("node {} sets its data aside: {damage}", self.number));
        let settings = Settings {
            node_id: self.config.node_id,
            knows_others: true,
        };
        match repair::set_aside_with(settings, root, disk, &*self.ports.entropy) {
            Ok(_) => self.trace.mark("damaged data set aside"),
            Err(error) => {
                let mut slot = self.slot.lock().expect("no task panics while it holds its slot");
                slot.keeps_its_copy = matches!(error, RepairError::OnlyCopy { .. });
                let reason = format!("{error}, after {damage}");
                return Err(StartError::Corrupt { reason });
            }
        }
        self.open_as_is().await
    }

    async fn open_as_is(&self) -> Result<Node<M>, StartError> {
        let (disk, entropy) = (Arc::clone(&self.ports.disk), &*self.ports.entropy);
        let directory = DataDirectory::open(Path::new(ROOT), self.config.node_id, disk, entropy)?;
        Node::<M>::start(self.config.clone(), directory.returning(true), self.ports.clone()).await
    }

    async fn start(mut self) -> Result<(), String> {
        let node = self.open().await.map_err(|error| format!("start: {error}"))?;
        self.network.attach(self.number, node.inbound());
        self.slot
            .lock()
            .expect("no task panics while it holds its slot")
            .node = Some(node.clone());
        watchers::start(&self.clients.watches, self.number, &node, self.random.fork());
        let process = (self.number, self.incarnation);
        self.clients
            .start(&node, process, self.plain_clients, self.random);
        node.form(self.mode)
            .await
            .map_err(|error| format!("form: {error}"))?;
        self.slot
            .lock()
            .expect("no task panics while it holds its slot")
            .formed = true;
        Ok(())
    }
}
