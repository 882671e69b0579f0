//! The methods of a node for its life cycle, and the calls by which a cluster finds its lost members.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;
use futures::FutureExt as _;
use futures::future::join_all;
use openraft::ServerState;

use super::{Inner, Node};
use crate::backups::backup::BackupRepository;
use crate::config::StartMode;
use crate::consensus::interface::Published;
use crate::consensus::read::ReadError;
use crate::error::{MembershipError, StartError};
use crate::lifecycle::bootstrap;
use crate::lifecycle::choice::{self, ChoicePlan};
use crate::lifecycle::decision::{NextStart, Restart};
use crate::lifecycle::recovery::{self, RecoveryPlan};
use crate::phase::Progress;

/// The longest pause between two calls to a silent member.
const CALL_PAUSE_MAX: Duration = Duration::from_millis(500);

impl<M: Machine> Node<M> {
    /// Tells the node how it was started, before it answers peers. With `None` it waits until a cluster adds it.
    ///
    /// `has_writes` returns whether a state has writes of clients. A member without any gives its cluster up if it
    /// belongs in another one. Without this call it never does.
    pub fn prepare(&self, mode: Option<StartMode>, has_writes: fn(&M::View) -> bool) {
        self.inner.formation.prepare(mode, has_writes);
    }

    /// Makes the decisions that must precede the first client: a sole voter checks that it belongs in no other cluster,
    /// and a node with [`StartMode::Alone`] forms its own. Takes a few seconds at most. Call it between [`Node::prepare`]
    /// and [`Node::form`], when peers can reach the node.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Refused`] if the node cannot form its cluster, and
    /// [`StopReason::Restart`](crate::StopReason::Restart) if it must be shut down and started again.
    pub async fn begin(&self) -> Result<(), StartError> {
        self.inner.server.driver.begin().await
    }

    /// Sets the check for [`StartRules::members_only`](crate::config::StartRules::members_only). It gets the state, the
    /// id of the cluster and a peer address, and returns whether an operator has announced a member there. Only the first
    /// call has an effect.
    pub fn admit_by(&self, is_announced: fn(&M::View, u128, &str) -> bool) {
        self.inner.server.is_announced.get_or_init(|| is_announced);
    }

    /// Keeps the node from forming a new cluster while this location has a backup or an archive with data, or cannot be
    /// read. Call it before the node answers peers. Only the first call has an effect.
    pub fn form_no_cluster_beside(&self, backups: BackupRepository) {
        self.inner.formation.backup_check.backups.get_or_init(|| backups);
    }

    /// Names the location of the continuous archive, whose writes a recovery must not lose. Only the first call has an effect.
    #[doc(hidden)]
    pub fn archive_in(&self, backups: BackupRepository) {
        self.inner.formation.archive.get_or_init(|| backups);
    }

    /// Sets the check for [`RecoveryPlan::requires_tokens`]. Only the first call has an effect.
    pub fn require_tokens_by(&self, requires_tokens: fn(&M::View) -> bool) {
        self.inner
            .formation
            .requires_tokens
            .get_or_init(|| requires_tokens);
    }

    /// Returns whether the data directory has caught up with its cluster at least once. Before, the node answers no read.
    pub fn has_caught_up(&self) -> bool {
        let engine = &self.inner.engine;
        engine.lifecycle.progress() > Progress::New || engine.sole_voter.decides()
    }

    /// Returns the applied state, also while the node serves no client. For the backup of an administrator.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::NotServing`] while the node has no data in memory.
    #[doc(hidden)]
    pub fn read_applied(&self) -> Result<Arc<Published<M::View>>, ReadError> {
        let latest = self.published();
        if M::has_data(&latest.view) {
            return Ok(latest);
        }
        let reason = "this node is replacing its state, and has no data in memory".to_owned();
        Err(ReadError::NotServing { reason })
    }

    /// Stops the node with [`StopReason::Restart`](crate::StopReason::Restart), so that its owner starts it again with
    /// other settings. The directory stays as it is.
    pub fn restart(&self, reason: String) {
        let next = NextStart::Unchanged;
        self.inner.formation.restart(Restart { reason, next });
    }

    /// Asks all nodes that this one reaches, and returns how they would recover their cluster. Changes nothing.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError::Invalid`] while a quorum answers, if no node has data, and during another recovery.
    pub async fn plan_recovery(&self) -> Result<RecoveryPlan, MembershipError> {
        recovery::plan(&self.inner.formation, &self.inner.members)
            .boxed()
            .await
    }

    /// Begins to replace a cluster that has lost its quorum by one with the newest log among the nodes of a plan.
    /// Returns the plan as it was carried out.
    ///
    /// That node stops with [`StopReason::Restart`](crate::StopReason::Restart), and its shutdown writes the new cluster.
    /// The other nodes stop in the same way when they find the new cluster, and join it at their next start.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError::Invalid`] if nothing was changed, and [`MembershipError::OutcomeUnknown`] if the node
    /// with the newest log has not answered the last request.
    pub async fn recover(&self, plan: RecoveryPlan) -> Result<RecoveryPlan, MembershipError> {
        recovery::carry_out(&self.inner.formation, plan).boxed().await
    }

    /// Asks all nodes that this one reaches, and compares their clusters. Changes nothing.
    #[doc(hidden)]
    pub async fn plan_choice(&self) -> Result<ChoicePlan, MembershipError> {
        choice::plan(&self.inner.formation, &self.inner.members)
            .boxed()
            .await
    }

    /// Begins to recover the cluster `keep`, and to make the nodes of all other clusters of a plan join it. Does nothing if
    /// that has begun already. `confirmed` is the `plan` that the operator was shown for that cluster.
    ///
    /// Returns the id for [`Node::continues`]. Errors and restarts are those of [`Node::recover`].
    #[doc(hidden)]
    pub async fn choose(
        &self,
        plan: ChoicePlan,
        keep: u128,
        confirmed: Option<&str>,
    ) -> Result<u128, MembershipError> {
        choice::carry_out(&self.inner.formation, plan, keep, confirmed)
            .boxed()
            .await
    }

    /// Returns whether the cluster of this node is the result of choosing this one.
    #[doc(hidden)]
    pub fn continues(&self, chosen: u128) -> bool {
        self.inner.formation.continues(chosen)
    }
}

/// Calls the addresses of silent members while this node leads, and those of the other voters while it is a voter without
/// a leader. A node that has lost its data learns from the call where its cluster is. Messages of consensus cannot tell it,
/// because only the lost directory accepts them.
pub(super) async fn call_silent_members<M: Machine>(inner: Arc<Inner<M>>) {
    let (engine, timing) = (&inner.engine, inner.config.timing);
    let votes_among_others = || {
        engine.until_server(|now| {
            now.state != ServerState::Learner && now.membership_config.nodes().count() > 1
        })
    };
    while engine.stop.reason().is_none() && votes_among_others().await {
        let metrics = engine.metrics();
        let is_silent = |id: u64| match metrics.state == ServerState::Leader {
            true => engine.silence_of(&metrics, id) >= timing.heartbeat * 3,
            false => {
                engine.silence() >= timing.election_min
                    && metrics.membership_config.voter_ids().any(|voter| voter == id)
            }
        };
        let silent = metrics
            .membership_config
            .nodes()
            .filter(|(id, peer)| **id != engine.node_id.get() && !peer.is_replica() && is_silent(**id));
        let transport = &**inner.members.transport();
        let calls =
            silent.map(|(_, peer)| bootstrap::describe(transport, &peer.address, inner.formation.seat()));
        // A machine that is off must not delay the calls to the others. The answers are not needed.
        let calls = tokio::time::timeout(timing.election_max, join_all(calls.collect::<Vec<_>>()));
        let _ = futures::join!(calls, inner.pause(timing.election_min.min(CALL_PAUSE_MAX)));
    }
}
