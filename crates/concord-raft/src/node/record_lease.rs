//! Keeps a cluster with `cluster.takeover_after` serving while one of its nodes cannot renew the lease in time.

use std::sync::Arc;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use tokio::time::Instant;

use super::Inner;
use crate::consensus::message::admin::MembershipChange;
use crate::phase::Phase;

/// Transfers leadership when a renewal of the record is overdue, before the lease of the followers ends. Runs until the node
/// stops.
///
/// A leader does not know which voter reaches the archive location, so each one gets the time for one request.
pub(super) async fn hand_over<M: Machine>(inner: Arc<Inner<M>>) {
    let engine = &inner.engine;
    let Some((lease, after)) = engine.lifecycle.lease().zip(inner.formation.rules.takeover_after) else {
        return;
    };
    let mut leads_since = Instant::now();
    while engine.stop.reason().is_none() {
        inner.pause(inner.config.timing.election_max / 4).await;
        let is_member = engine.lifecycle.read(|state| state.phase == Phase::Member);
        if !is_member || engine.quorum_silence(&engine.metrics()).is_none() {
            leads_since = Instant::now();
        }
        // A renewal is due when 55 % of the time are left.
        if lease.left() > after * 2 / 5 || leads_since.elapsed() < after / 3 {
            continue;
        }
        let (own, membership) = (engine.node_id.get(), engine.membership());
        let voters = membership
            .voter_ids()
            .filter(|id| *id != own && engine.versions.is_answering(*id));
        if let Some(next) = voters.min_by_key(|id| id.wrapping_sub(own)) {
            let moved = inner
                .members
                .serve(MembershipChange::Transfer(Some(NodeId::new(next))))
                .await;
            if moved.is_ok() {
                tracing::warn!("cannot renew the cluster record: transferred leadership to node {next}");
                leads_since = Instant::now();
            }
        }
    }
}

impl<M: Machine> Inner<M> {
    /// Returns why the life cycle keeps clients away. If the lease has ended and the location has not failed, as after a pause
    /// of the process, it first waits a moment for the renewal.
    pub(super) async fn held_after_renewal(&self, deadline: Instant) -> Option<String> {
        let (lifecycle, timing) = (&self.engine.lifecycle, self.config.timing);
        let deadline = deadline.min(Instant::now() + timing.election_max * 2);
        while lifecycle.has_lease_ended()
            && lifecycle.read(|state| state.phase == Phase::Member)
            && !self.formation.epochs.has_location_failed()
            && Instant::now() + timing.heartbeat < deadline
        {
            self.pause(timing.heartbeat).await;
            if self.engine.stop.reason().is_some() {
                break;
            }
        }
        lifecycle.held()
    }
}
