//! Follows openraft. It publishes the leader and the addresses of members, and detects the end of openraft, of the
//! log, or of this node's membership.
//!
//! It only watches metrics that change with votes and memberships. Metrics that change with every entry would slow
//! down the write path.

use std::collections::BTreeMap;
use std::sync::Arc;

use concord_core::ids::{NodeId, Term};
use concord_core::machine::Machine;
use openraft::ServerState;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use super::Engine;
use crate::consensus::interface::{LeaderRef, Leadership};
use crate::error::StopReason;
use crate::observe::Standing;
use crate::ports::PeerAddress;
use crate::status::Role;
use crate::storage::log::LogHealth;
use crate::types::{Peer, TypeConfig};

/// Runs until the node stops. If the runtime drops this task before that, the node has stopped too.
pub(super) fn run<M: Machine>(
    engine: Arc<Engine<M>>,
    health: watch::Receiver<LogHealth>,
) -> impl Future<Output = ()> {
    let running = StopOnDrop(engine);
    async move {
        follow(&running.0, health).await;
        drop(running);
    }
}

/// Ends the reads that need no task, which would otherwise go on serving expired keys.
struct StopOnDrop<M: Machine>(Arc<Engine<M>>);

impl<M: Machine> Drop for StopOnDrop<M> {
    fn drop(&mut self) {
        // An earlier reason stays.
        self.0.stop.set(StopReason::RuntimeEnded);
        self.0.sole_voter.end();
        self.0
            .leadership
            .send_if_modified(|leadership| leadership.leader.take().is_some());
    }
}

async fn follow<M: Machine>(engine: &Arc<Engine<M>>, mut health: watch::Receiver<LogHealth>) {
    let mut changes = engine.server_changes.clone();
    let (mut log_open, mut core_open) = (true, true);
    loop {
        let now = engine.server_metrics();
        // Check the log first: openraft stops because of it, and its error says less.
        if let LogHealth::Failed(error) = &*health.borrow_and_update() {
            engine.stop.set(StopReason::Storage {
                reason: error.to_string(),
            });
        }
        if !core_open {
            engine.stop.set(engine.core_ended());
        }
        engine.observe(&now);
        engine.adjust_heartbeats(&now);
        if engine.stop.reason().is_some() {
            return;
        }
        tokio::select! {
            biased;
            changed = health.changed(), if log_open => log_open = changed.is_ok(),
            changed = changes.changed(), if core_open => core_open = changed.is_ok(),
            _ = engine.stop.stopped() => {}
        }
    }
}

impl<M: Machine> Engine<M> {
    /// Returns why openraft has ended.
    fn core_ended(&self) -> StopReason {
        match self.metrics().running_state {
            // openraft keeps only the text of an error that it met while it read the log.
            Err(Fatal::StorageError(error)) => match error.to_string() {
                reason if self.log.has_found_damage() => StopReason::Corrupt { reason },
                reason => StopReason::Storage { reason },
            },
            Err(Fatal::Stopped) => StopReason::Shutdown,
            Err(Fatal::Panicked) => StopReason::Defect {
                reason: Fatal::<TypeConfig<M>>::Panicked.to_string(),
            },
            Ok(()) => StopReason::Defect {
                reason: "it ended without a reason".to_owned(),
            },
        }
    }

    fn observe(&self, now: &RaftServerMetrics<TypeConfig<M>>) {
        let peers: BTreeMap<u64, Peer> = now
            .membership_config
            .nodes()
            .map(|(id, peer)| (*id, peer.clone()))
            .collect();
        self.contact.members(peers.keys().copied());
        if !peers.is_empty() {
            self.book.replace(peers);
        }
        let current = self.leadership_of(now);
        let own_term = (current.leader == Some(LeaderRef::Local)).then_some(current.term);
        self.contact.has_leader(current.leader.is_some(), own_term);
        if let Some(watching) = &self.watching {
            watching.standing(Standing {
                role: role_of(now.state),
                term: current.term,
                leader: now.current_leader.map(NodeId::new),
            });
        }
        self.leadership.send_if_modified(|leadership| {
            let changed = *leadership != current;
            if changed && current.leader.is_some() && current.leader != leadership.leader {
                self.stats.leader_changes.add(1);
            }
            if changed {
                *leadership = current;
            }
            changed
        });
        // The next round of the life cycle may be seconds away.
        if self.is_removed(now) && !self.lifecycle.may_rejoin() {
            self.stop.set(StopReason::Removed);
        }
    }

    /// Sends a heartbeat after each change, because a new member accepts no entries before its first one. Stops the timer
    /// of a node that is alone, which should wake up rarely.
    fn adjust_heartbeats(&self, now: &RaftServerMetrics<TypeConfig<M>>) {
        let has_followers = now.state == ServerState::Leader && now.membership_config.nodes().count() > 1;
        self.raft.runtime_config().tick(has_followers);
        if has_followers {
            let raft = self.raft.clone();
            // An error means that openraft has stopped, which the next change shows.
            self.tasks
                .spawn(async move { raft.trigger().heartbeat().await.ok() });
        }
    }

    fn leadership_of(&self, now: &RaftServerMetrics<TypeConfig<M>>) -> Leadership {
        let leader = match now.current_leader {
            Some(id) if id == self.node_id.get() => {
                (now.state == ServerState::Leader).then_some(LeaderRef::Local)
            }
            Some(id) => self.book.get(id).map(|peer| {
                LeaderRef::Remote(PeerAddress {
                    node_id: Some(NodeId::new(id)),
                    address: peer.address,
                })
            }),
            None => None,
        };
        Leadership {
            term: Term::new(now.vote.leader_id.term),
            leader,
        }
    }
}

pub(crate) const fn role_of(state: ServerState) -> Role {
    match state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}
