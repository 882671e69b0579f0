//! The process of a node: it opens the disk of its seat, starts the node and its clients, and joins the cluster.

use std::path::Path;
use std::sync::{Arc, Mutex};

use concord_checks::random::Random;
use concord_raft::config::{NodeConfig, StartMode};
use concord_raft::error::{ErrorKind, StartError};
use concord_raft::identity::DataDirectory;
use concord_raft::node::Node;
use concord_raft::ports::Ports;
use concord_raft::repair;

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
    /// Whether the disk may have damage.
    pub(super) is_damaged: bool,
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

    /// Opens the node. If its data is damaged, it returns to its cluster as a new member, as in `concord_kv`.
    async fn open(&self) -> Result<Node<M>, StartError> {
        match self.open_as_is().await {
            Err(damage) if self.is_damaged && damage.kind() == ErrorKind::Corrupt => {
                let (disk, entropy) = (&self.ports.disk, &*self.ports.entropy);
                if let Err(error) = repair::set_aside(Path::new(ROOT), disk, entropy) {
                    let reason = format!("{error}, after {damage}");
                    return Err(StartError::Corrupt { reason });
                }
                self.trace.mark("damaged data set aside");
                self.trace
                    .note(format_args!("node {} set its data aside: {damage}", self.number));
                self.open_as_is().await
            }
            opened => opened,
        }
    }

    async fn open_as_is(&self) -> Result<Node<M>, StartError> {
        let disk = Arc::clone(&self.ports.disk);
        let directory = DataDirectory::open(Path::new(ROOT), None, disk, &*self.ports.entropy)?;
        Node::<M>::start(self.config.clone(), directory, self.ports.clone()).await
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
