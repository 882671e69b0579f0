//! The node of a start that has not returned yet.
//!
//! Such a node may already have opened the cluster record, and acknowledged writes. So a process that gives its start up
//! must shut that node down.

use tokio::sync::watch;

use super::Config;
use crate::lifecycle::local::{LocalNode, WeakNode};

/// Shared by all copies of one configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct Starting(watch::Sender<Option<WeakNode>>);

impl Starting {
    pub(crate) fn set(&self, node: &LocalNode) {
        self.0.send_replace(Some(node.downgrade()));
    }
}

impl Config {
    /// Returns a future that completes when the node of this configuration has read its log, and runs.
    #[doc(hidden)]
    pub fn starting_node(&mut self) -> impl Future<Output = LocalNode> + use<> {
        let starting = self.starting.insert(Starting::default()).clone();
        async move {
            let mut latest = starting.0.subscribe();
            loop {
                if let Some(node) = latest.borrow_and_update().as_ref().and_then(WeakNode::upgrade) {
                    return node;
                }
                // This future has a sender, so the channel stays open.
                drop(latest.changed().await);
            }
        }
    }
}
