//! Upgrades the cluster to a newer machine version. Each node asks the others which version they support, and the
//! leader raises the cluster to the newest version that all of them support.
//!
//! The leader asks again before every raise and blocks membership changes meanwhile, so that no node can join between
//! the answers and the entry. A node that returns with an older binary, in spite of its answer, stops at that entry
//! (I24). So does a replica that was silent for [`REPLICA_PATIENCE`]: the leader does not wait for it any longer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{NodeId, Revision, SessionId};
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Inner, Node};
use crate::consensus::interface::Consensus as _;
use crate::consensus::message::admin::VersionsKnown;
use crate::consensus::proposer::ProposeError;
use crate::consensus::versions;
use crate::mutants::mutant;
use crate::types::{CommittedLeaderId, LogId, Peer};

/// How long a raise may take before the leader starts again with the questions.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);
/// The factor by which a node asks less often when no upgrade is pending.
const IDLE: u32 = 5;

/// How long a silent replica holds the cluster back. This covers its restart with the new release.
const REPLICA_PATIENCE: Duration = Duration::from_secs(60);

/// The revision of an empty store.
const FIRST_REVISION: Revision = Revision::new(1);

/// The conditions under which a node asked the others. If they change, it asks again immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Scene {
    leads: bool,
    membership: Option<LogId>,
}

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let engine = &inner.engine;
    tokio::select! {
        biased;
        _ = engine.stop.stopped() => return,
        () = inner.formation.formed() => {}
    }
    while engine.stop.reason().is_none() {
        let scene = inner.scene();
        inner.look_around(scene).await;
        // Not only the leader: during an upgrade, an operator reads the releases of the members on any node.
        let pause = inner.config.timing.election_max * if inner.may_go_on() { 1 } else { IDLE };
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            goes_on = engine.until_server(|metrics| {
                let leads = metrics.state == openraft::ServerState::Leader;
                Scene { leads, membership: *metrics.membership_config.log_id() } != scene
            }) => if !goes_on { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

impl<M: Machine> Node<M> {
    /// Returns the machine version that an existing cluster had, if this node has raised it since its start.
    #[doc(hidden)]
    pub fn raised_from(&self) -> Option<MachineVersion> {
        let engine = &self.inner.engine;
        let before = *engine.versions.raised_from.get()?;
        (before < engine.cluster_version().version).then_some(before)
    }
}

impl<M: Machine> Inner<M> {
    fn scene(&self) -> Scene {
        let metrics = self.engine.server_metrics();
        Scene {
            leads: metrics.state == openraft::ServerState::Leader,
            membership: *metrics.membership_config.log_id(),
        }
    }

    /// Returns whether this node supports a newer machine version than the cluster uses.
    fn may_go_on(&self) -> bool {
        self.engine.cluster_version().version < self.engine.versions.own().machine
    }

    /// Returns whether this node knows of no write to its cluster.
    fn is_new(&self) -> bool {
        M::revision_of(&self.engine.views().load().view) <= FIRST_REVISION
    }

    /// Rejects a request that needs a newer machine version than the cluster uses. If the cluster is about to be upgraded, the
    /// request waits for that.
    pub(super) async fn check_version(
        &self,
        needs: MachineVersion,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        if needs <= self.engine.cluster_version().version {
            return Ok(());
        }
        if needs <= self.engine.versions.own().machine && !self.keeps_version() {
            let end = deadline.min(Instant::now() + RAISE_TIMEOUT);
            tokio::select! {
                biased;
                _ = self.engine.stop.stopped() => return Err(ProposeError::ShuttingDown),
                // The version tells the outcome.
                _ = timeout_at(end, self.imminent_upgrade(needs)) => {}
            }
        }
        let cluster = self.engine.cluster_version().version;
        if needs <= cluster {
            return Ok(());
        }
        Err(ProposeError::NotYet {
            needs,
            cluster,
            held_back_by: self.held_back_by(cluster),
        })
    }

    /// Returns whether this node leaves the machine version as it is. A new store has none to keep.
    fn keeps_version(&self) -> bool {
        self.formation.rules.keeps_machine_version && !self.expects_first_upgrade()
    }

    /// Returns whether the cluster is new, and has yet to leave the first machine version.
    pub(super) fn expects_first_upgrade(&self) -> bool {
        self.engine.versions.own().machine > MachineVersion::BASE
            && self.engine.cluster_version().version == MachineVersion::BASE
            && self.is_new()
    }

    /// Delays the first writes of a cluster until its first upgrade. Otherwise they would be applied by the oldest rules,
    /// for example without a time in the history. A founder may have stopped, so half of the time is left for the write.
    pub(super) async fn wait_for_first_upgrade(&self, deadline: Instant) {
        let mut views = self.engine.views();
        let upgraded = async { while self.expects_first_upgrade() && views.changed().await {} };
        let wait = RAISE_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()) / 2);
        tokio::select! {
            biased;
            _ = self.engine.stop.stopped() => {}
            _ = timeout(wait, upgraded) => {}
        }
    }

    /// Waits until the cluster has this machine version, while it is new or no member holds it back.
    async fn imminent_upgrade(&self, to: MachineVersion) {
        let mut views = self.engine.views();
        loop {
            let cluster = self.engine.cluster_version().version;
            let is_imminent = cluster < to && (self.is_new() || self.held_back_by(cluster).is_empty());
            if !is_imminent || !views.changed().await {
                return;
            }
        }
    }

    async fn look_around(&self, scene: Scene) {
        if scene.membership.is_none() {
            return;
        }
        if self.ask_others().await.is_none() || !scene.leads || !self.is_confirmed().await {
            return;
        }
        if self.keeps_version() {
            return;
        }
        // I24: no node may join between the answers and the raise.
        let _still = self.members.hold().await;
        let Some(term) = self.engine.leading_since() else {
            return;
        };
        if let Some(to) = self.ask_others().await {
            self.raise(to, term).await;
        }
    }

    /// Waits until this leader has applied an entry of its term. Before that, a quorum may not have answered it, or its
    /// vote may not be on disk, and it accepts no entry for this term.
    async fn is_confirmed(&self) -> bool {
        let confirmed = self.engine.until(|metrics| {
            let applied_term = metrics.last_applied.map(|id| id.leader_id.term);
            metrics.last_quorum_acked.is_some() && applied_term == Some(metrics.current_term)
        });
        matches!(timeout(RAISE_TIMEOUT, confirmed).await, Ok(true))
    }

    /// Asks all other members for their versions. Returns the newest version that all support if it is newer than the
    /// cluster's.
    async fn ask_others(&self) -> Option<MachineVersion> {
        let others = self.others();
        let answers = self.ask(&others).await;
        // The life cycle refuses an old member, but does not survey by itself while the cluster has a leader.
        if answers.values().any(VersionsKnown::is_old_peer) {
            self.server.driver.request_round();
        }
        let ids: BTreeSet<u64> = others.keys().copied().collect();
        let counts =
            |(id, peer): &(&u64, &Peer)| answers.contains_key(id) || !self.is_lost_replica(**id, peer);
        let counted = others.iter().filter(counts).map(|(id, _)| *id).collect();
        let own = self.engine.versions.own().machine;
        let known = if mutant!("cluster-is-raised-too-early") {
            Some(own)
        } else {
            versions::known_by_all(own, &counted, &answers)
        };
        self.engine.versions.heard(ids, answers);
        known.filter(|known| *known > self.engine.cluster_version().version)
    }

    /// Returns whether this node leads, and has not heard from this replica for a long time.
    fn is_lost_replica(&self, id: u64, peer: &Peer) -> bool {
        peer.is_replica() && self.engine.silence_of(&self.engine.metrics(), id) >= REPLICA_PATIENCE
    }

    fn others(&self) -> BTreeMap<u64, Peer> {
        let membership = self.engine.membership();
        let own = self.engine.node_id.get();
        let others = membership.nodes().filter(|(id, _)| **id != own);
        others.map(|(id, peer)| (*id, peer.clone())).collect()
    }

    async fn ask(&self, others: &BTreeMap<u64, Peer>) -> BTreeMap<u64, VersionsKnown> {
        let (transport, own) = (self.members.transport(), self.engine.versions.own());
        let asked = others.iter().map(|(id, peer)| async move {
            let began = tokio::time::Instant::now();
            let known = versions::ask(&**transport, NodeId::new(*id), peer, own).await?;
            self.engine.versions.answered_after(*id, began.elapsed());
            Some((*id, known))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Raises the cluster to a machine version. This bypasses the proposer, which would forward the request to the
    /// next leader; that leader may have let an older node join.
    async fn raise(&self, to: MachineVersion, term: CommittedLeaderId) {
        let Some(request) = M::raise(to) else {
            return;
        };
        let session = SessionId::new(self.formation.draw());
        // Every new cluster starts with a raise, which is not worth an `info` line.
        let is_new = self.is_new();
        if !self.expects_first_upgrade() {
            let before = self.engine.cluster_version().version;
            self.engine.versions.raised_from.get_or_init(|| before);
        }
        let raised = timeout(RAISE_TIMEOUT, self.engine.request_in(term, session, request));
        match raised.await {
            Ok(Ok(_)) if is_new => tracing::debug!("the new cluster has machine version {to}"),
            Ok(Ok(_)) => {
                tracing::info!("upgraded the cluster to machine version {to}: all members support it");
            }
            Ok(Err(_)) | Err(_) if is_new => {
                tracing::debug!("the new cluster does not have machine version {to} yet: retrying");
            }
            Ok(Err(_)) | Err(_) => {
                tracing::info!("cannot upgrade the cluster to machine version {to} yet: retrying");
            }
        }
    }
}
