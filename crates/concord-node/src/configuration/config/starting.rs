//! The node of a start that has not returned yet.
//!
//! Such a node may already have opened the cluster record, and acknowledged writes. So a process that gives its start up
//! must shut that node down.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Config;
use crate::lifecycle::local::{LocalNode, WeakNode};

/// Shared by all copies of one configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct Starting(Arc<Mutex<Option<WeakNode>>>);

impl Starting {
    pub(crate) fn set(&self, node: &LocalNode) {
        *self.0.lock() = Some(node.downgrade());
    }
}

impl Config {
    /// Returns a function that finds the node which this configuration starts. It finds none while the log is read.
    #[doc(hidden)]
    pub fn starting_node(&mut self) -> impl Fn() -> Option<LocalNode> + use<> {
        let starting = self.starting.insert(Starting::default()).clone();
        move || starting.0.lock().as_ref()?.upgrade()
    }
}
