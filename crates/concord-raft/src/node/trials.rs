//! Tries what a cluster needs on a bad day: a commit, and a new connection. The layer above reports the results.

use std::time::Duration;

use concord_core::batch::Batch;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use openraft::metrics::RaftMetrics;
use tokio::time::{Instant, timeout, timeout_at};

use super::Node;
use super::report::committed;
use crate::ports::{Lane, PeerAddress};
use crate::status::MemberStatus;
use crate::types::TypeConfig;

/// The result of [`Node::try_commit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitTrial {
    /// Why writes through this leader do not complete. `None`: it commits.
    pub failure: Option<String>,
    /// The members that answer the leader and lack entries, but have stored none during the trial.
    pub stuck: Vec<NodeId>,
}

impl<M: Machine> Node<M> {
    /// Waits up to `wait` until the leader commits the end of its log, and the members store it. If everything is
    /// committed and `appends` is set, it first appends an entry without requests, which changes no revision. It
    /// appends none to a full disk. Returns `None` if this node does not lead throughout.
    pub async fn try_commit(&self, appends: bool, wait: Duration) -> Option<CommitTrial> {
        let (engine, deadline) = (&self.inner.engine, Instant::now() + wait);
        let (term, before) = (engine.leading_since()?, self.status());
        if let Some(reason) = engine.lifecycle.held() {
            let (failure, stuck) = (Some(reason), Vec::new());
            return Some(CommitTrial { failure, stuck });
        }
        let mut end = before.last_index.get();
        if appends && before.commit_index >= before.last_index && !before.disk_full {
            let batch = Batch {
                proposed_at: M::clock_of(&self.published().view),
                groups: Vec::new(),
            };
            end += 1;
            // The commit index shows the outcome.
            drop(timeout_at(deadline, engine.append_in(term, &batch)).await);
        }
        let is_awaited =
            |member: &&MemberStatus| member.node_id != before.node_id && member.answers == Some(true);
        let awaited: Vec<&MemberStatus> = before.members.iter().filter(is_awaited).collect();
        let has_moved = |member: &MemberStatus, metrics: &RaftMetrics<TypeConfig<M>>| {
            let progress = metrics.replication.as_ref();
            let matched = progress.and_then(|all| all.get(&member.node_id.get()));
            // Without an entry, the member was removed or this node no longer leads.
            matched.is_none_or(|matched| {
                let matched = matched.map(|id| id.index);
                matched >= Some(end) || matched > member.matched.map(|index| index.get())
            })
        };
        let has_committed = |metrics: &RaftMetrics<TypeConfig<M>>| {
            committed::<M>(metrics).get() >= end.min(before.commit_index.get() + 1)
        };
        let done = engine.until(|metrics| {
            has_committed(metrics) && awaited.iter().all(|member| has_moved(member, metrics))
        });
        // The metrics below show how far it has come.
        let _ = timeout_at(deadline, done).await;
        let metrics = engine.metrics();
        let stuck = awaited.iter().filter(|member| !has_moved(member, &metrics));
        (engine.leading_since() == Some(term)).then(|| CommitTrial {
            failure: (!has_committed(&metrics)).then(|| {
                let entry = before.commit_index.get() + 1;
                format!(
                    "it has not committed log entry {entry} within {} ms",
                    wait.as_millis()
                )
            }),
            stuck: stuck.map(|member| member.node_id).collect(),
        })
    }

    /// Opens a new connection to a member, with the present certificates and secrets, and closes it.
    ///
    /// # Errors
    ///
    /// Returns why the connection has failed.
    pub async fn try_connection(&self, member: &MemberStatus, wait: Duration) -> Result<(), String> {
        let peer = PeerAddress {
            node_id: Some(member.node_id),
            address: member.address.clone(),
        };
        // Only members are admitted to this lane, and its streams carry no messages.
        match timeout(wait, self.inner.members.transport().open(&peer, Lane::Control)).await {
            Ok(opened) => opened.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err(format!(
                "no connection to {} within {} ms",
                peer.address,
                wait.as_millis()
            )),
        }
    }

    /// Reads the cluster record, if the settings name one.
    ///
    /// # Errors
    ///
    /// Returns why the next instance could not use it.
    pub async fn try_record(&self) -> Result<(), String> {
        self.inner.formation.try_record().await
    }
}
