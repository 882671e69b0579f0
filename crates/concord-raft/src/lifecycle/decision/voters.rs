//! Decides who votes, who is replaced and who is forgotten (ADR 63).
//!
//! [`plan`] is pure, and returns one step. The leader collects the inputs, commits the step, and plans again
//! (`membership/reconcile.rs`). Raft keeps every step safe. These rules keep the cluster available:
//!
//! - Only a member that answers, has caught up, holds the data and is not stopping gets a vote.
//! - After each step, most voters answer.
//! - Silence lowers the number of voters only by `remove_dead_after`, and never in a cluster with a set number.

mod placement;
#[cfg(test)]
mod tests;

use std::time::Duration;

use concord_core::ids::NodeId;

use self::placement::Closeness;
use crate::limits::VOTERS_MAX;
use crate::mutants::mutant;

/// How long a voter may be silent before a standby gets its vote. Counted in longest election timeouts.
const DEAD: u32 = 5;
/// How long a member without a vote may be absent in a cluster with a set number of voters. Counted in the same way.
const FORGET: u32 = 60;
/// The same in other clusters, for a member that has handed its vote over.
const FORGET_FORMER_VOTER: u32 = 600;
/// With more absent members than this, those that would be forgotten later are forgotten at once.
const ABSENT_MAX: usize = 32;
/// The number of voters that `remove_dead_after` leaves.
const VOTERS_MIN: usize = 3;
/// How long a member must be silent before a new node takes its place for good. A member that returns at another
/// address reports it to the leader much earlier.
pub(crate) const TAKE_OVER_AFTER: Duration = Duration::from_secs(60);

/// What a member is in the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Voter,
    Learner,
    Replica,
}

/// Whether a member asks for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    /// Its settings leave its vote to an operator.
    Manual,
    /// It has founded the cluster alone, or an operator has added it.
    Unstated,
    /// It has joined in order to vote.
    Vote,
    /// It has lost its data, and asks for its own vote.
    VoteBack,
}

/// Whether a member could use a vote now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Silent,
    /// It answers, and is about to stop.
    Stopping,
    /// It answers, but is behind, has a full disk, or has too little memory.
    Unfit,
    Fit,
}

/// What the leader knows about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// Empty if it names none, or is silent.
    pub(crate) zone: String,
    pub(crate) kind: Kind,
    pub(crate) wish: Wish,
    pub(crate) condition: Condition,
    /// Whether the data does not fit into its memory.
    pub(crate) is_too_small: bool,
    /// Whether it is silent, and its process is known to have ended.
    pub(crate) has_ended: bool,
    /// The leader that it hears, but cannot connect to.
    pub(crate) unreachable_leader: Option<NodeId>,
    /// Whether a step of this plan has ever taken its vote.
    pub(crate) had_vote: bool,
    /// The number of voters in its settings.
    pub(crate) setting: Option<u8>,
    /// For how long it has not answered the heartbeats of this leader.
    pub(crate) silence: Duration,
    /// For how long it has answered no request of this node, also before this node led.
    pub(crate) absence: Duration,
}

/// The inputs of the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) leader: NodeId,
    pub(crate) members: Vec<Member>,
    /// The set number of voters. `None`: every member votes.
    pub(crate) wanted: Option<u8>,
    /// The setting that the cluster has last adopted.
    pub(crate) adopted: Option<u8>,
    /// Whether the cluster has a membership record. Without one, a member loses its vote only by its removal.
    pub(crate) has_record: bool,
    /// Whether stopping voters give their votes up, because the last one can close the cluster record.
    pub(crate) shrinks_to_one: bool,
    pub(crate) remove_dead_after: Option<Duration>,
    /// The time since this leader was elected, or has removed a member other than a replica.
    pub(crate) since_removal: Duration,
    pub(crate) election_max: Duration,
}

/// One change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Makes the setting of the voters the number of the cluster.
    Adopt(u8),
    Promote(Vec<NodeId>),
    /// Makes a voter a learner, and its successor a voter, in one change.
    Demote {
        voter: NodeId,
        successor: Option<NodeId>,
        why: &'static str,
    },
    /// Transfers leadership to this voter, because the leader is to lose its vote.
    Transfer(NodeId),
    /// Takes members without a vote out of the membership. They can join again.
    Forget(Vec<NodeId>),
    /// Removes a member for good, and makes its successor a voter.
    Remove {
        member: NodeId,
        successor: Option<NodeId>,
    },
}

/// Returns the next step, if the cluster needs one. The first rule that applies decides.
pub(crate) fn plan(cluster: &Cluster) -> Option<Step> {
    let rules: &[fn(&Cluster) -> Option<Step>] = if cluster.has_record {
        &[
            Cluster::give_up_lead,
            Cluster::leave_unreachable_lead,
            Cluster::adopt,
            Cluster::displace,
            Cluster::hand_over,
            Cluster::shrink,
            Cluster::replace_dead,
            Cluster::grow,
            Cluster::spread,
            Cluster::forget,
            Cluster::remove_dead,
        ]
    } else {
        &[Cluster::displace, Cluster::grow, Cluster::remove_dead]
    };
    rules.iter().find_map(|rule| rule(cluster))
}

/// Returns a learner that may soon be able to take the vote of a stopping voter. Call it when [`plan`] has no step.
pub(crate) fn awaited_successor(cluster: &Cluster, stopping: NodeId) -> Option<&Member> {
    if cluster.voters().all(|voter| voter.id != stopping) || mutant!("stopping-voter-waits-for-nobody") {
        return None;
    }
    cluster.members.iter().find(|member| {
        let catches_up =
            member.condition == Condition::Unfit && member.asks_for_vote() && !member.is_too_small;
        (member.kind == Kind::Learner && catches_up) || (cluster.has_just_paused(member) && !member.has_ended)
    })
}

impl Member {
    fn asks_for_vote(&self) -> bool {
        self.had_vote || matches!(self.wish, Wish::Vote | Wish::VoteBack)
    }

    fn answers(&self) -> bool {
        self.condition != Condition::Silent
    }

    fn stays(&self) -> bool {
        matches!(self.condition, Condition::Fit | Condition::Unfit)
    }

    fn can_vote(&self) -> bool {
        self.kind == Kind::Learner && self.condition == Condition::Fit
    }

    /// Returns whether this member can take a vote now, and asks for one.
    pub(crate) fn is_standby(&self) -> bool {
        self.can_vote() && self.asks_for_vote()
    }

    /// Orders `node-9` before `node-10`. Schedulers stop the highest numbers first, so the lowest should vote.
    fn rank(&self) -> (usize, &str) {
        (self.address.len(), &self.address)
    }

    fn has_address_of(&self, other: &Self) -> bool {
        !self.address.is_empty() && self.address == other.address
    }
}

impl Cluster {
    fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|member| member.kind == Kind::Voter)
    }

    /// Returns how likely a member fails together with the other voters that stay, apart from one.
    fn crowding(&self, member: &Member, without: Option<NodeId>) -> Closeness {
        let counts = |voter: &&Member| voter.stays() && voter.id != member.id && Some(voter.id) != without;
        let others = self.voters().filter(counts);
        others.fold(Closeness::default(), |sum, voter| {
            sum + Closeness::of(member, voter)
        })
    }

    /// Returns the best standby, if one voter leaves or another standby was chosen already.
    fn standby(&self, leaving: Option<NodeId>, chosen: Option<&Member>) -> Option<&Member> {
        let standbys = self.members.iter().filter(|member| member.is_standby());
        standbys
            .filter(|member| chosen.is_none_or(|chosen| chosen.id != member.id))
            .min_by_key(|member| {
                let to_chosen = chosen.map(|chosen| Closeness::of(member, chosen));
                (
                    self.crowding(member, leaving) + to_chosen.unwrap_or_default(),
                    member.rank(),
                )
            })
    }

    /// Returns whether a learner that may want a vote has been silent for so short a time that it may only be busy.
    fn has_just_paused(&self, member: &Member) -> bool {
        member.kind == Kind::Learner
            && !member.answers()
            && (self.wanted.is_some() || member.had_vote)
            && member.silence.max(member.absence) < self.election_max * DEAD
    }

    /// Returns whether a decision depends on whether the process of a member has ended.
    pub(crate) fn needs_probe(&self, member: &Member) -> bool {
        match member.kind {
            Kind::Voter => {
                !member.answers() && self.wanted.is_some() && self.members.iter().any(Member::is_standby)
            }
            Kind::Learner => {
                self.has_just_paused(member)
                    && self.voters().any(|voter| voter.condition == Condition::Stopping)
            }
            Kind::Replica => false,
        }
    }

    /// Returns whether most voters answer after one has left.
    fn has_quorum_without(&self, gone: &Member, successor: Option<&Member>) -> bool {
        let rest = self.voters().filter(|voter| voter.id != gone.id).chain(successor);
        rest.clone().filter(|voter| voter.answers()).count() * 2 > rest.count()
    }

    fn transfer(&self) -> Option<Step> {
        let others = self
            .voters()
            .filter(|voter| voter.id != self.leader && voter.stays());
        let best = others.min_by_key(|voter| (voter.condition != Condition::Fit, voter.rank()));
        best.map(|voter| Step::Transfer(voter.id))
    }

    /// Returns the first step by which a voter loses its vote.
    fn demote(&self, voter: &Member, successor: Option<&Member>, why: &'static str) -> Option<Step> {
        if !self.has_quorum_without(voter, successor) {
            return None;
        }
        let (voter, successor) = (voter.id, successor.map(|member| member.id));
        if voter != self.leader {
            return Some(Step::Demote {
                voter,
                successor,
                why,
            });
        }
        // The only voter needs a second one that can lead.
        self.transfer().or_else(|| Some(Step::Promote(vec![successor?])))
    }

    /// A voter can be elected in the middle of the change that takes its vote.
    fn give_up_lead(&self) -> Option<Step> {
        self.transfer()
            .filter(|_| self.voters().all(|voter| voter.id != self.leader))
    }

    /// A leader serves no client of a member that cannot connect to it.
    fn leave_unreachable_lead(&self) -> Option<Step> {
        let answering = self.members.iter().filter(|member| member.answers());
        let cut_off = answering
            .clone()
            .filter(|member| member.unreachable_leader == Some(self.leader));
        self.transfer()
            .filter(|_| cut_off.count() * 2 > answering.count())
    }

    /// The first setting of a leader counts at once. Another one counts when all voters have it.
    fn adopt(&self) -> Option<Step> {
        let setting = self.voters().find(|voter| voter.id == self.leader)?.setting?;
        let all_agree = self.voters().all(|voter| voter.setting == Some(setting));
        let is_due = self.adopted.is_none_or(|adopted| adopted != setting && all_agree);
        is_due.then_some(Step::Adopt(setting))
    }

    /// A new directory that answers at the address of a voter takes its place.
    fn displace(&self) -> Option<Step> {
        let after = if self.has_record {
            self.election_max
        } else {
            TAKE_OVER_AFTER
        };
        let mut silent = self
            .voters()
            .filter(|voter| !voter.answers() && voter.silence >= after);
        silent.find_map(|voter| {
            let is_there = |member: &&Member| member.can_vote() && member.has_address_of(voter);
            let new = self.members.iter().find(is_there)?;
            if self.has_record {
                return self.demote(voter, Some(new), "another data directory answers at its address");
            }
            Some(Step::Remove {
                member: voter.id,
                successor: Some(new.id),
            })
        })
    }

    /// A voter that stops gives its vote to a standby. It needs none if its vote makes the number even.
    fn hand_over(&self) -> Option<Step> {
        if mutant!("stopping-voter-keeps-its-vote") {
            return None;
        }
        let stopping = self
            .voters()
            .filter(|voter| voter.condition == Condition::Stopping);
        let voter = stopping.min_by_key(|voter| voter.id == self.leader)?;
        let (count, successor) = (self.voters().count(), self.standby(Some(voter.id), None));
        let is_automatic = count > VOTERS_MIN && self.voters().all(|voter| voter.wish != Wish::Manual);
        let is_spare = count.is_multiple_of(2) && (self.wanted.is_some() || is_automatic);
        if successor.is_none() && self.shrinks_to_one && count > 1 {
            // The voters that remain must have a quorum.
            return match self.voters().find(|other| !other.answers()) {
                Some(silent) => self.demote(silent, None, "it does not answer, and another voter stops"),
                None => self.demote(voter, None, "it stops"),
            };
        }
        if successor.is_none() && !is_spare {
            return None;
        }
        self.demote(voter, successor, "it stops")
    }

    fn shrink(&self) -> Option<Step> {
        if self.voters().count() <= usize::from(self.wanted?) {
            return None;
        }
        let voter = self.voters().max_by_key(|voter| {
            let need = (!voter.answers(), !voter.stays(), self.crowding(voter, None));
            (need, voter.id != self.leader, voter.rank())
        })?;
        self.demote(voter, None, "the cluster has more voters than it keeps")
    }

    fn replace_dead(&self) -> Option<Step> {
        self.wanted?;
        let is_dead = |voter: &&Member| {
            voter.has_ended
                || (!voter.answers() && voter.silence.max(voter.absence) >= self.election_max * DEAD)
        };
        let dead = self.voters().find(is_dead)?;
        let successor = self.standby(None, None);
        if successor.is_none() && !mutant!("silence-lowers-the-number-of-voters") {
            return None;
        }
        self.demote(dead, successor, "it does not answer")
            .filter(|_| !mutant!("dead-voter-still-counts"))
    }

    fn grow(&self) -> Option<Step> {
        let count = self.voters().count();
        if count >= self.wanted.map_or(VOTERS_MAX, usize::from) {
            return None;
        }
        if self.wanted.is_none() {
            // Beside a dead voter, the loss of the new one alone could stop the cluster.
            let all_stay = self.voters().all(Member::stays);
            let is_due =
                |member: &&Member| member.is_standby() && (all_stay || member.wish == Wish::VoteBack);
            return Some(Step::Promote(vec![self.members.iter().find(is_due)?.id]));
        }
        let first = self.standby(None, None)?;
        if count.is_multiple_of(2) {
            return Some(Step::Promote(vec![first.id]));
        }
        // An even number survives no more failures than the odd one below it.
        Some(Step::Promote(vec![first.id, self.standby(None, Some(first))?.id]))
    }

    fn spread(&self) -> Option<Step> {
        if self.wanted.is_none() || !self.voters().all(Member::stays) {
            return None;
        }
        let followers = self.voters().filter(|voter| voter.id != self.leader);
        let voter = followers.max_by_key(|voter| (self.crowding(voter, None), voter.rank()))?;
        let standby = self
            .standby(Some(voter.id), None)
            .filter(|standby| self.crowding(standby, Some(voter.id)) < self.crowding(voter, None))?;
        self.demote(
            voter,
            Some(standby),
            "its zone or network has more votes than another",
        )
    }

    /// Returns for how long a member without a vote may be absent. `None`: for ever.
    fn absence_max(&self, member: &Member) -> Option<Duration> {
        let timeouts = self
            .wanted
            .map(|_| FORGET)
            .or(member.had_vote.then_some(FORGET_FORMER_VOTER));
        self.remove_dead_after
            .or(timeouts.map(|count| self.election_max * count))
    }

    fn forget(&self) -> Option<Step> {
        let silent = self
            .members
            .iter()
            .filter(|member| member.kind != Kind::Voter && !member.answers());
        let silent = silent.filter_map(|member| Some((member, self.absence_max(member)?)));
        let is_absent = |member: &Member| member.absence >= self.election_max * DEAD;
        let are_many = silent.clone().filter(|(member, _)| is_absent(member)).count() > ABSENT_MAX;
        let is_displaced = |member: &Member| {
            let is_there = |other: &Member| other.answers() && other.has_address_of(member);
            member.silence >= self.election_max && self.members.iter().any(is_there)
        };
        let due = silent.filter(|(member, most)| {
            member.absence >= *most || (are_many && is_absent(member)) || is_displaced(member)
        });
        let due: Vec<NodeId> = due.map(|(member, _)| member.id).collect();
        (!due.is_empty()).then_some(Step::Forget(due))
    }

    /// Removals are for good, so the leader waits between two. If many members are silent at once, the cause is more
    /// often the network than their failure.
    fn remove_dead(&self) -> Option<Step> {
        let after = self.remove_dead_after?;
        let dead = self.members.iter().filter(|member| {
            let is_its_turn = member.kind == Kind::Replica || self.since_removal >= after;
            is_its_turn && !member.answers() && member.silence.min(member.absence) >= after
        });
        let steps = dead.filter_map(|member| Some((member.silence, self.removal_of(member)?)));
        steps.max_by_key(|(silence, _)| *silence).map(|(_, step)| step)
    }

    fn removal_of(&self, dead: &Member) -> Option<Step> {
        if self.wanted.is_some() && dead.kind == Kind::Voter {
            return None;
        }
        let is_spare = self.voters().count() > VOTERS_MIN;
        let successor = if dead.kind != Kind::Voter || (is_spare && self.has_quorum_without(dead, None)) {
            None
        } else {
            let fits = |member: &&Member| member.can_vote() && self.has_quorum_without(dead, Some(member));
            Some(self.members.iter().find(fits)?.id)
        };
        Some(Step::Remove {
            member: dead.id,
            successor,
        })
    }
}
