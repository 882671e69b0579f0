//! The addresses of the nodes, and the name server that each node asks.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::future::{BoxFuture, pending, ready};

use super::Network;

/// The name that has the addresses of all running nodes.
pub(crate) const ALL_NODES: &str = "nodes:1";

/// Returns the address of a node.
pub(crate) fn address_of(node: usize) -> String {
    format!("node-{node}:1")
}

pub(super) fn node_at(address: &str) -> Option<usize> {
    address.strip_circumfix("node-", ":1")?.parse().ok()
}

/// How a name server answers for [`ALL_NODES`].
#[derive(Clone, Debug)]
pub(crate) enum NameServer {
    /// With all running nodes.
    Whole,
    /// With these nodes, whether or not they run: an old answer, or a part of a long one.
    Cached(Vec<usize>),
    Silent,
}

#[derive(Default)]
pub(super) struct Names {
    /// By the node that asks. The others get whole answers.
    servers: BTreeMap<usize, NameServer>,
    /// The machines that are off.
    off: BTreeSet<usize>,
}

impl Names {
    pub(super) fn is_off(&self, node: usize) -> bool {
        self.off.contains(&node)
    }
}

impl Network {
    pub(crate) fn set_name_server(&self, node: usize, server: NameServer) {
        self.with(|net| net.names.servers.insert(node, server));
    }

    /// Makes the machine of an ended process give no sign that nothing listens there.
    pub(crate) fn switch_off(&self, node: usize) {
        self.with(|net| net.names.off.insert(node));
    }

    pub(super) fn look_up(
        &self,
        asker: usize,
        name: &str,
    ) -> BoxFuture<'static, std::io::Result<Vec<String>>> {
        if name != ALL_NODES {
            return ready(Ok(vec![name.to_owned()])).boxed();
        }
        let nodes = self.with(|net| match net.names.servers.get(&asker) {
            Some(NameServer::Whole) | None => Some(
                (0..net.nodes.len())
                    .filter(|node| net.nodes[*node].is_some())
                    .collect(),
            ),
            Some(NameServer::Cached(nodes)) => Some(nodes.clone()),
            Some(NameServer::Silent) => None,
        });
        match nodes {
            Some(nodes) => ready(Ok(nodes.into_iter().map(address_of).collect())).boxed(),
            None => pending().boxed(),
        }
    }
}
