//! One round of the read index on the leader: a quorum confirms that this node still leads (I6).
//!
//! openraft has at most one heartbeat in flight to each member, and sends it to learners too. A read would wait for two
//! round trips, and each round would cost a message for every replica. So a round sends heartbeats of its own, to the
//! voters only. It counts only the answers to these calls. See `docs/adr/0148-linearizable-reads.md`.
//!
//! openraft runs the round while no quorum has answered it recently. It may then have to stay silent, so that the other
//! voters can elect a leader.
//!
//! The request of a follower stands for its answer to a heartbeat, but only for its own reads. If that completes a quorum,
//! they need no round. See `docs/adr/0148-linearizable-reads.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use concord_core::ids::{LogIndex, NodeId};
use concord_core::machine::Machine;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::consensus::adapter::network::AddressBook;
use crate::consensus::adapter::serve::Raft;
use crate::consensus::addressed;
use crate::consensus::interface::{FollowerState, ReadIndexError};
use crate::consensus::message;
use crate::consensus::message::raft::{AppendAnswer, AppendOutcome, AppendRequest};
use crate::limits;
use crate::mutants::mutant;
use crate::ports::{Lane, PeerAddress, Transport};
use crate::tasks::TaskGroup;
use crate::types::{LogId, StoredMembership, Vote};

/// Runs the rounds of a leader. Several of them can be in flight.
pub(crate) struct Confirmer<M: Machine> {
    raft: Raft<M>,
    transport: Arc<dyn Transport>,
    book: Arc<AddressBook>,
    tasks: TaskGroup,
    /// Limits the unanswered heartbeats to each voter. A round ends without the slowest voters, so the number of rounds is
    /// no such limit.
    places: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
}

/// The heartbeats of one round.
struct Questions {
    own: u64,
    membership: Arc<StoredMembership>,
    /// By voter.
    heartbeats: BTreeMap<u64, AppendRequest>,
}

impl Questions {
    /// Returns whether a follower in this state would accept its heartbeat, and is a quorum together with this leader.
    fn are_answered_by(&self, follower: u64, state: FollowerState) -> bool {
        let membership = self.membership.membership();
        // I13: the vote belongs to one directory of the member.
        if membership.get_node(&follower).map(|peer| peer.store_id) != Some(state.store_id) {
            return false;
        }
        // Only the other voters have a heartbeat.
        let Some(heartbeat) = self.heartbeats.get(&follower) else {
            return mutant!("learner-confirms-its-read");
        };
        // I6: a follower with a later term may have elected another leader.
        if state.term.get() != heartbeat.vote.leader_id.term && !mutant!("follower-confirms-any-term") {
            return false;
        }
        // I13: its directory may be an older copy. A real heartbeat finds out.
        if Some(state.last) < heartbeat.prev {
            return false;
        }
        is_quorum(
            membership.get_joint_config(),
            &BTreeSet::from([self.own, follower]),
        )
    }
}

impl<M: Machine> Confirmer<M> {
    pub(crate) fn new(
        raft: &Raft<M>,
        transport: &Arc<dyn Transport>,
        book: &Arc<AddressBook>,
        tasks: &TaskGroup,
    ) -> Arc<Self> {
        Arc::new(Self {
            raft: raft.clone(),
            transport: Arc::clone(transport),
            book: Arc::clone(book),
            tasks: tasks.clone(),
            places: Mutex::default(),
        })
    }

    /// Returns a confirmed read index. Must run in the scope of the task group.
    pub(crate) async fn read_index(self: Arc<Self>) -> Result<LogIndex, ReadIndexError> {
        // The lease only decides who runs the round. It confirms nothing.
        let unconfirmed = match self.ask_openraft(ReadPolicy::LeaseRead).await {
            Err(ReadIndexError::NoQuorum) => None,
            other => Some(other?),
        };
        let read = match unconfirmed.and_then(|read| Some((read, self.questions(read)?))) {
            Some((read, questions)) => self.confirm(questions).await.map(|()| read)?,
            None => self.ask_openraft(ReadPolicy::ReadIndex).await?,
        };
        Ok(self.index_of(read))
    }

    /// Returns a read index that this leader and one follower confirm. Must run in the scope of the task group.
    pub(crate) async fn read_index_for(&self, follower: NodeId, state: FollowerState) -> Option<LogIndex> {
        let read = self.ask_openraft(ReadPolicy::LeaseRead).await.ok()?;
        let is_confirmed = self.questions(read)?.are_answered_by(follower.get(), state);
        is_confirmed.then(|| self.index_of(read))
    }

    fn index_of(&self, read: LogId) -> LogIndex {
        if mutant!("read-index-is-what-is-applied") {
            let applied = self.raft.metrics().borrow_watched().last_applied;
            return LogIndex::new(applied.map_or(0, |id| id.index));
        }
        LogIndex::new(read.index)
    }

    /// Returns the last committed entry, or the first entry of this leader if that is later.
    async fn ask_openraft(&self, policy: ReadPolicy) -> Result<LogId, ReadIndexError> {
        match self.raft.get_read_linearizer(policy).await {
            Ok(linearizer) => Ok(*linearizer.read_log_id().log_id()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(ReadIndexError::NotLeader)
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadIndexError::NoQuorum)
            }
            Err(RaftError::Fatal(_)) => Err(ReadIndexError::Stopped),
        }
    }

    /// Returns the heartbeats that confirm the leader of `read`. `None`: the metrics are older than that entry, so their
    /// membership may be older than the committed one.
    fn questions(&self, read: LogId) -> Option<Questions> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let vote = Vote::new_committed(read.leader_id.term, now.id);
        if now.vote != vote || now.last_log_index < Some(read.index) {
            return None;
        }
        let matched = now.replication.as_ref()?;
        let heartbeat = |voter| {
            let request = AppendRequest {
                session: 0,
                vote,
                // I13: as in every heartbeat, a voter that lacks this entry learns that its directory is an older copy.
                prev: *matched.get(&voter)?,
                commit: now.cluster_committed,
                entries: Vec::new(),
            };
            Some((voter, request))
        };
        let others = now.membership_config.voter_ids().filter(|voter| *voter != now.id);
        Some(Questions {
            own: now.id,
            membership: Arc::clone(&now.membership_config),
            heartbeats: others.map(heartbeat).collect::<Option<_>>()?,
        })
    }

    /// Waits until a majority of each set of voters has accepted a heartbeat.
    async fn confirm(&self, questions: Questions) -> Result<(), ReadIndexError> {
        let (membership, heartbeats) = (questions.membership.membership(), questions.heartbeats);
        self.places
            .lock()
            .retain(|voter, _| heartbeats.contains_key(voter));
        let asked = heartbeats.into_iter().map(|(voter, heartbeat)| async move {
            let store_id = membership.get_node(&voter)?.store_id;
            self.ask(voter, store_id, heartbeat).await.map(|()| voter)
        });
        let mut answers: FuturesUnordered<_> = asked.collect();
        let mut confirmed = BTreeSet::from([questions.own]);
        while !is_quorum(membership.get_joint_config(), &confirmed) {
            confirmed.extend(answers.next().await.ok_or(ReadIndexError::NoQuorum)?);
        }
        Ok(())
    }

    /// Sends one heartbeat. `None`: the voter has not accepted it.
    async fn ask(&self, voter: u64, store_id: u128, heartbeat: AppendRequest) -> Option<()> {
        let new = || Arc::new(Semaphore::new(limits::READ_ROUNDS_MAX));
        let places = Arc::clone(self.places.lock().entry(voter).or_insert_with(new));
        let place = places.acquire_owned().await.ok()?;
        let peer = PeerAddress {
            node_id: Some(NodeId::new(voter)),
            address: self.book.get(voter)?.address,
        };
        let transport = addressed::towards(&self.transport, store_id);
        let call = transport.call(&peer, Lane::Control, heartbeat.encode(), limits::READ_ROUND_MAX);
        // The call outlives its round, and keeps its place until it ends.
        let answer = self.tasks.spawn(async move {
            let _place = place;
            call.await
        });
        let answer = message::decode_answer::<AppendAnswer>(&answer.await.ok()?.ok()?);
        matches!(answer.ok()?.ok()?.outcome, AppendOutcome::Matched(_)).then_some(())
    }
}

fn is_quorum(voter_sets: &[BTreeSet<u64>], confirmed: &BTreeSet<u64>) -> bool {
    let has_majority = |voters: &BTreeSet<u64>| voters.intersection(confirmed).count() * 2 > voters.len();
    voter_sets.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use concord_core::ids::Term;

    use super::*;
    use crate::types::{Membership, Peer, log_id};

    /// Returns the questions of node 1 in term 4. The cluster has five members, which have acknowledged entry 9.
    fn questions(voter_sets: &[&[u64]]) -> Questions {
        let peer = |id: u64| Peer {
            address: format!("node-{id}:1"),
            store_id: id.into(),
        };
        let nodes: BTreeMap<u64, Peer> = (1..=5).map(|id| (id, peer(id))).collect();
        let sets: Vec<BTreeSet<u64>> = voter_sets
            .iter()
            .map(|set| set.iter().copied().collect())
            .collect();
        let membership = StoredMembership::new(None, Membership::new(sets, nodes).unwrap());
        let heartbeat = || AppendRequest {
            session: 0,
            vote: Vote::new_committed(4, 1),
            prev: Some(log_id(4, 9)),
            commit: None,
            entries: Vec::new(),
        };
        let others = membership.voter_ids().filter(|voter| *voter != 1);
        let heartbeats = others.map(|voter| (voter, heartbeat())).collect();
        Questions {
            own: 1,
            heartbeats,
            membership: Arc::new(membership),
        }
    }

    fn state(term: u64, store_id: u128, last_index: u64) -> FollowerState {
        FollowerState {
            term: Term::new(term),
            store_id,
            last: log_id(4, last_index),
        }
    }

    /// I6.
    #[test]
    fn a_follower_confirms_its_reads_only_if_it_completes_a_quorum() {
        let confirms = |sets: &[&[u64]]| questions(sets).are_answered_by(2, state(4, 2, 9));
        assert!(confirms(&[&[1, 2, 3]]));
        assert!(confirms(&[&[1, 2, 3], &[1, 2, 4]]));
        assert!(!confirms(&[&[1, 3, 4]]), "a learner");
        assert!(!confirms(&[&[2, 3, 4]]), "a leader without a vote");
        assert!(!confirms(&[&[1, 2, 3, 4, 5]]));
        assert!(!confirms(&[&[1, 2, 3], &[1, 3, 4]]));
        assert!(!confirms(&[&[1, 2, 3], &[1, 2, 3, 4]]));
    }

    /// I6, I13.
    #[test]
    fn a_follower_confirms_nothing_with_another_term_directory_or_a_shortened_log() {
        let three = questions(&[&[1, 2, 3]]);
        assert!(three.are_answered_by(2, state(4, 2, 10)));
        for other in [state(5, 2, 9), state(3, 2, 9), state(4, 7, 9), state(4, 2, 8)] {
            assert!(!three.are_answered_by(2, other), "{other:?}");
        }
    }

    /// I6: during a change of the voters, either set can elect the next leader.
    #[test]
    fn a_quorum_has_a_majority_of_each_set_of_voters() {
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5, 6])];
        let confirms = |ids: &[u64]| is_quorum(&joint, &ids.iter().copied().collect());
        assert!(confirms(&[1, 3, 4, 5]));
        assert!(!confirms(&[1, 2, 3, 4]), "half is no majority");
        assert!(!confirms(&[3, 4, 5, 6, 9]));
    }
}
