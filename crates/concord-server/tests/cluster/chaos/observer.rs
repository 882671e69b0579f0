//! Asks all nodes which of them leads. No two nodes may lead the same term (I8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use concord_remote::http::Client;
use parking_lot::Mutex;

use crate::process::status;

const EVERY: Duration = Duration::from_millis(100);

/// The leaders that were seen, by term. Nodes are indexes.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaders(Arc<Mutex<BTreeMap<u64, usize>>>);

impl Leaders {
    /// Returns the leader of the newest term.
    pub(super) fn newest(&self) -> Option<usize> {
        self.0.lock().last_key_value().map(|(_, node)| *node)
    }

    /// Returns the number of terms with a leader.
    pub(super) fn terms(&self) -> u64 {
        self.0.lock().len() as u64
    }

    /// Looks at one node until the task is aborted.
    pub(super) async fn observe(self, client: Client, node: usize) {
        loop {
            if let Ok(status) = status(&client).await
                && status["role"] == "leader"
            {
                let term = status["term"].as_u64().unwrap();
                let leader = *self.0.lock().entry(term).or_insert(node);
                assert_eq!(leader, node, "I8: two nodes lead term {term}");
            }
            // tidy-allow(sleep): nodes do not report elections by themselves.
            tokio::time::sleep(EVERY).await;
        }
    }
}
