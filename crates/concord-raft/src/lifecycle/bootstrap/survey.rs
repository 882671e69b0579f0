//! Collects the inputs for [`crate::lifecycle::decision`], and answers the surveys of other nodes.
//!
//! A start mode only says which addresses to ask, and with whom a cluster may be formed. A name in DNS, a suggestion of
//! discovery or a call only causes a question: the node at the address must prove the secret and answer itself (I14).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use concord_core::clusters::Contents;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{ANSWER_TIMEOUT, Formation, Setback};
use crate::config::StartMode;
use crate::consensus::interface::Consensus as _;
use crate::consensus::message::admin::{Acquaintance, Describe, Seat};
use crate::consensus::message::profile::{Profile, Surveyed};
use crate::consensus::message::{self, Cause, Kind};
use crate::lifecycle::decision::{Answer, Founding, Inputs, NextStart, NoProfile, Restart, Source};
use crate::limits::{ADDRESS_BYTES_MAX, MEMBERS_MAX, SUGGESTIONS_ASKED_MAX, VOTERS_MAX};
use crate::phase::{Phase, Progress};
use crate::ports::{Discovery, Suggestion, Transport};
use crate::types::Membership;

/// The most addresses of members that one survey asks.
const MEMBERS_ASKED_MAX: usize = 64;
/// How long a node without a cluster waits for DNS. A resolver asks its second name server after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of addresses at which Route 53 and Cloud Map cut an answer.
const CUT_ANSWER_ADDRESSES: usize = 8;
/// For how long such answers found no cluster. Later answers may have other addresses, and members call the new nodes.
const CUT_ANSWER_PAUSE: Duration = Duration::from_secs(30);
/// The longest time for which a node listens for a cluster that misses it.
const LISTEN_MAX: Duration = Duration::from_secs(5);

/// Which nodes a survey asks, besides those that have called.
#[derive(Debug)]
pub(crate) enum Scope {
    /// Those that the settings lead to, and the first of these members.
    All(Vec<String>),
    /// The same with all of these members.
    Everyone(Vec<String>),
    /// Those under the seed name, except these members.
    Strangers(Vec<String>),
}

/// What the start mode says at this moment.
struct Plan {
    founding: Founding,
    /// The addresses to ask, or the names that have none.
    contacts: Vec<(String, Result<(), String>)>,
    suggestions: Vec<Suggestion>,
    /// A seed whose answer may lack addresses.
    cut_seed: Option<String>,
}

/// What a node knows about the one that surveys it: see the fields of [`Profile`].
struct Asker {
    at_address: Option<Seat>,
    votes: bool,
    is_sought: bool,
}

/// Returns the seeds that form a cluster. All of them become voters. The list is sorted, so all nodes choose the same.
pub(super) fn founders_among(seeds: &[String]) -> &[String] {
    seeds.get(..VOTERS_MAX).unwrap_or(seeds)
}

impl Plan {
    fn new(founding: Founding, addresses: &[String], own: &str) -> Self {
        let others = addresses.iter().filter(|address| *address != own);
        Self {
            founding,
            contacts: others.map(|address| (address.clone(), Ok(()))).collect(),
            suggestions: Vec::new(),
            cut_seed: None,
        }
    }

    fn of_seeds(seeds: &[String], own: &str) -> Self {
        let founders = founders_among(seeds);
        let founding = if founders.iter().any(|seed| seed == own) {
            Founding::Listed(founders.to_vec())
        } else if seeds.iter().any(|seed| seed == own) {
            Founding::Never(format!(
                "a cluster has at most {VOTERS_MAX} voters, so this node joins the cluster of its other seeds"
            ))
        } else {
            Founding::Never(format!(
                "the address of this node, {own}, is not among its seeds {}, so it joins their cluster",
                seeds.join(", ")
            ))
        };
        Self::new(founding, seeds, own)
    }

    fn of_discovery(discovery: &dyn Discovery, own: &str, asked_max: usize) -> Self {
        let suggestions = discovery.members();
        let mut waits_for = "no member of a cluster was found yet".to_owned();
        if suggestions.is_empty() {
            if let Some(seeds) = discovery.first_members() {
                return Self::of_seeds(&seeds, own);
            }
            if let Some(obstacle) = discovery.obstacle() {
                waits_for = format!("{waits_for}: {obstacle}");
            }
        }
        let addresses = suggestions.iter().take(asked_max);
        let addresses: Vec<String> = addresses.map(|member| member.address.clone()).collect();
        Self {
            suggestions,
            ..Self::new(Founding::Never(waits_for), &addresses, own)
        }
    }
}

impl<M: Machine> Formation<M> {
    /// Asks other nodes, and returns all inputs of a decision.
    pub(crate) async fn survey(&self, scope: Scope) -> Inputs {
        let (engine, seat, promise) = (&self.engine, self.seat(), self.promises.held());
        let promise = promise.filter(|_| self.identity().cluster_id.is_none());
        let freeze = engine.lifecycle.read(|state| {
            let Phase::Frozen(freeze) = &state.phase else {
                return None;
            };
            Some((freeze.since.elapsed(), freeze.is_for_choice))
        });
        // The addresses that are asked must be those of this record.
        let (epoch, mut plan) = (self.epoch_inputs(), self.plan(&seat.peer.address).await);
        let recorded = epoch.iter().flat_map(|epoch| &epoch.members);
        let recorded = recorded.filter(|address| self.address().is_some_and(|own| own != *address));
        plan.contacts
            .extend(recorded.map(|address| (address.clone(), Ok(()))));
        let (mut members, asked_max) = match scope {
            Scope::All(members) => (members, MEMBERS_ASKED_MAX),
            Scope::Everyone(members) => (members, MEMBERS_MAX),
            Scope::Strangers(members) => {
                let resolves = self.resolves_seeds();
                plan.contacts
                    .retain(|(address, _)| resolves && !members.contains(address));
                (Vec::new(), MEMBERS_ASKED_MAX)
            }
        };
        let founders = promise.iter().flat_map(|promise| &promise.members);
        members.extend(founders.map(|founder| founder.peer.address.clone()));
        // I28: a later revision would be ahead of the answers, so each of two busy clusters could find its own to be higher.
        let before = self.shows_all_writes().then(|| {
            let view = &engine.views().load().view;
            (M::revision_of(view).get(), self.contents_of(view))
        });
        let answers = self.ask_all(&plan, members, asked_max).await;
        if engine.is_sole_voter() && answers.iter().any(|answer| answer.profile.is_ok()) {
            // The state shows all writes only when the node has elected itself.
            let elected = engine.until(|_| engine.sole_voter.decides());
            drop(timeout(self.timing.election_max * 2, elected).await);
        }
        let own = self.own_profile(before).await;
        let listen = LISTEN_MAX.min(self.timing.election_max * 2);
        let has_log = promise.is_some() && engine.raft.is_initialized().await.unwrap_or(false);
        let replaced_by = self.marks.lock().replaced_by.clone();
        Inputs {
            is_held: own.is_held,
            own,
            machine_version: engine.cluster_version().version,
            has_log,
            promise,
            returns_to: self.returns_to(),
            is_sole_voter: engine.is_sole_voter(),
            has_moved: self.old_address().is_some(),
            is_removed: engine.is_removed(&engine.server_metrics()),
            is_listening: self.rules.listens
                && engine.lifecycle.read(|state| state.was_new)
                && self.started.elapsed() < listen,
            frozen_for: freeze.map(|(time, _)| time),
            awaits_choice: freeze.is_some_and(|(_, is_for_choice)| is_for_choice),
            damaged: self.damaged(),
            seen_cluster: self.seen_cluster(),
            replaced_by,
            resolves_seeds: self.resolves_seeds(),
            cut_seed: self.while_cut(plan.cut_seed),
            epoch,
            rules: self.rules.clone(),
            founding: plan.founding,
            may_return: self.directory().is_some_and(|directory| directory.may_return()),
            may_rejoin: engine.lifecycle.may_rejoin(),
            suggested: plan.suggestions.iter().map(|member| member.cluster_id).collect(),
            answers,
        }
    }

    /// Returns the profile of this node, with the revision and the contents that it had before the survey.
    async fn own_profile(&self, before: Option<(u64, Contents)>) -> Profile {
        let has_writes = self.log_has_writes().await;
        let mut own = self.profile(&Describe { asker: self.seat() });
        own.has_writes |= has_writes;
        if let Some((revision, contents)) = before {
            own.revision = revision;
            own.contents = contents;
        }
        own
    }

    /// Returns whether the applied state has every write that this node may have acknowledged.
    fn shows_all_writes(&self) -> bool {
        let engine = &self.engine;
        if engine.is_sole_voter() {
            return engine.sole_voter.decides();
        }
        let applied = engine.views().load().applied.get();
        engine.lifecycle.progress() >= Progress::CaughtUp
            || engine.log.last().is_none_or(|last| last.index <= applied)
    }

    /// Returns a seed whose answer may be cut, until that has lasted long enough.
    fn while_cut(&self, seed: Option<String>) -> Option<String> {
        let cut_since = &mut self.memory.lock().cut_since;
        *cut_since = seed.as_ref().map(|_| cut_since.unwrap_or_else(Instant::now));
        let since = (*cut_since)?;
        seed.filter(|_| since.elapsed() < CUT_ANSWER_PAUSE)
    }

    async fn plan(&self, own: &str) -> Plan {
        let mode = self.mode.read().clone();
        let never =
            |waits_for: String, addresses: &[String]| Plan::new(Founding::Never(waits_for), addresses, own);
        let mut plan = match mode {
            None => never(format!("it waits for `concord cluster add {own}`"), &[]),
            Some(StartMode::Alone) => Plan::of_seeds(&[own.to_owned()], own),
            Some(StartMode::Join(member)) => never(
                format!("it joins as soon as {member} runs as a member"),
                &[member],
            ),
            Some(StartMode::Seeds(seeds)) if self.resolves(&seeds) => self.resolve(&seeds, own).await,
            Some(StartMode::Seeds(seeds)) => Plan::of_seeds(&seeds, own),
            Some(StartMode::Discover(discovery)) => {
                let asked_max = self
                    .identity()
                    .cluster_id
                    .map_or(SUGGESTIONS_ASKED_MAX, |_| MEMBERS_ASKED_MAX);
                Plan::of_discovery(&*discovery, own, asked_max)
            }
        };
        // A node that has set its data aside knows the addresses of its former members.
        let former = self
            .stored()
            .and_then(|stored| stored.rejoin_state)
            .unwrap_or_default()
            .addresses;
        let former = former
            .into_iter()
            .filter(|address| address != own)
            .take(MEMBERS_ASKED_MAX);
        plan.contacts.extend(former.map(|address| (address, Ok(()))));
        plan
    }

    /// Returns whether each seed stands for all addresses of its name.
    fn resolves(&self, seeds: &[String]) -> bool {
        self.rules.resolves_seeds && !seeds.iter().any(|seed| Some(seed.as_str()) == self.address())
    }

    /// Returns whether the seeds of this node are names that stand for all nodes of its cluster.
    pub(crate) fn resolves_seeds(&self) -> bool {
        matches!(&*self.mode.read(), Some(StartMode::Seeds(seeds)) if self.resolves(seeds))
    }

    /// Returns how many of the nodes that the seeds resolve to form a cluster, if this node can be one of them.
    pub(super) fn founder_count(&self) -> Option<usize> {
        self.rules
            .founders
            .filter(|_| self.resolves_seeds() && !self.is_replica())
    }

    /// The node also asks its own address, so that it is a founder only when the other nodes can find it.
    async fn resolve(&self, seeds: &[String], own: &str) -> Plan {
        let is_ipv4 = |address: &str| address.parse().ok().as_ref().map(SocketAddr::is_ipv4);
        // Old addresses may lead a member to its cluster, but do not prove to a founder that there is none.
        let is_member = self.identity().cluster_id.is_some();
        let lookups = seeds.iter().map(|seed| match is_member {
            true => timeout(ANSWER_TIMEOUT, self.transport.resolve_or_recall(seed)),
            false => timeout(LOOKUP_TIMEOUT, self.transport.resolve(seed)),
        });
        let (mut contacts, mut cut_seed) = (Vec::new(), None);
        for (seed, found) in seeds.iter().zip(join_all(lookups).await) {
            match found.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into())) {
                Ok(mut addresses) => {
                    // A name may have each node in both families, although the nodes listen in one.
                    if addresses.iter().any(|address| is_ipv4(address) == is_ipv4(own)) {
                        addresses.retain(|address| is_ipv4(address) == is_ipv4(own));
                    }
                    addresses.sort();
                    addresses.dedup();
                    if addresses.len() == CUT_ANSWER_ADDRESSES {
                        cut_seed = Some(seed.clone());
                    }
                    contacts.extend(
                        addresses
                            .into_iter()
                            .take(MEMBERS_MAX)
                            .map(|address| (address, Ok(()))),
                    );
                }
                Err(error) => contacts.push((seed.clone(), Err(format!("cannot resolve {seed}: {error}")))),
            }
        }
        let never = || {
            Founding::Never(format!(
                "it joins the cluster of its seeds {}. Only nodes with cluster.voters or peers.expect that are no \
                 replicas form one",
                seeds.join(", ")
            ))
        };
        Plan {
            founding: self.founder_count().map_or_else(never, Founding::Counted),
            contacts,
            suggestions: Vec::new(),
            cut_seed,
        }
    }

    async fn ask_all(&self, plan: &Plan, members: Vec<String>, asked_max: usize) -> Vec<Answer> {
        let own = self.seat();
        let (callers, had_cluster) = {
            let mut memory = self.memory.lock();
            (std::mem::take(&mut memory.callers), memory.had_cluster.clone())
        };
        let mut seen = BTreeSet::from([String::new()]);
        let mut asked = Vec::new();
        for (address, resolved) in &plan.contacts {
            if seen.insert(address.clone()) {
                asked.push((address.clone(), Source::Settings, resolved.clone()));
            }
        }
        seen.insert(own.peer.address.clone());
        for (addresses, source) in [
            (callers.union(&had_cluster).cloned().collect(), Source::Caller),
            (members, Source::Member),
        ] {
            let new = addresses
                .into_iter()
                .filter(|address| seen.insert(address.clone()));
            asked.extend(new.take(asked_max).map(|address| (address, source, Ok(()))));
        }
        let (had_cluster, limit) = (&had_cluster, ANSWER_TIMEOUT.max(self.timing.election_max));
        let ask = |(address, source, resolved): (String, Source, Result<(), String>)| async move {
            let profile = match resolved {
                Ok(()) => ask_profile(&*self.transport, &address, self.seat(), limit).await,
                Err(reason) => Err(NoProfile::Silent(reason)),
            };
            Answer {
                profile: profile.and_then(|profile| check_suggested(&plan.suggestions, &address, profile)),
                had_cluster: had_cluster.contains(&address),
                address,
                source,
            }
        };
        let mut answers = join_all(asked.into_iter().map(&ask)).await;
        // The member with this node's id may still run.
        let same_id = answers.iter().find_map(|answer| address_of(own.node_id, answer));
        if let Some(address) = same_id.filter(|address| !seen.contains(address)) {
            answers.push(ask((address, Source::Member, Ok(()))).await);
        }
        answers
    }

    /// Answers a survey.
    pub(crate) fn profile(&self, asked: &Describe) -> Profile {
        let engine = &self.engine;
        let description = self.describe(asked);
        let is_for_member = description.acquaintance == Acquaintance::Member;
        let asker = self.asker(&asked.asker);
        let has_leader = self.has_leader();
        let metrics = engine.metrics();
        let latest = engine.views().load();
        let committed = metrics.cluster_committed.max(metrics.local_committed);
        let phase = engine.lifecycle.read(|state| state.phase.clone());
        let requires_tokens = self.requires_tokens.get();
        // The getters below take this lock too.
        let marks = self.marks.lock();
        let has_damaged = marks.damaged.is_some();
        let hold = marks.hold;
        let recovered_from = marks.recovered_from;
        let recorded_beginning = marks.beginning.clone();
        drop(marks);
        let newest_log = self.memory.lock().newest_log;
        Profile {
            description,
            at_address: asker.at_address,
            asker_votes: asker.votes,
            seeks_asker: asker.is_sought,
            seeds: self.stated_seeds(),
            cluster_name: self.rules.cluster_name.clone(),
            founders: self.founder_count().unwrap_or(0),
            token: self.rules.token,
            promised: self.promises.held().map(|promise| promise.cluster_id),
            has_seen_cluster: phase.is_outside() && self.seen_cluster().is_some(),
            is_returning: self.returns_to().is_some(),
            has_damaged,
            has_served: engine.lifecycle.read(|state| state.has_served),
            members: engine.membership().nodes().count(),
            voters: voters_of(metrics.membership_config.membership()),
            term: metrics.current_term,
            has_leader,
            leads_in: engine.quorum_silence(&metrics).map(|_| metrics.current_term),
            without_quorum: self.without_quorum(),
            last: engine.log.last(),
            committed: committed.map_or(0, |id| id.index),
            applied: latest.applied.get(),
            revision: M::revision_of(&latest.view).get(),
            has_writes: self.state_has_writes(),
            contents: self.contents_of(&latest.view),
            requires_tokens: requires_tokens.is_some_and(|requires| requires(&latest.view)),
            others: self.stated_others(),
            is_held: is_held(&phase),
            yields_to: yields_to(&phase),
            hold,
            choice: self.choice_facts(&latest.view, is_for_member),
            is_recovering: is_recovering(&phase),
            newest_log,
            recovered_from,
            recorded_beginning,
            claim: self.epochs.own_claim,
            record: self.epochs.stated_record(),
            lease_left: engine
                .lifecycle
                .lease()
                .map_or(Duration::ZERO, |lease| lease.left()),
        }
    }

    fn asker(&self, asker: &Seat) -> Asker {
        let membership = self.engine.membership();
        let is_voter = |id: u64| membership.voter_ids().any(|voter| voter == id);
        let at_address = membership.nodes().filter(|(_, peer)| {
            !peer.address.is_empty()
                && peer.address == asker.peer.address
                && peer.store_id != asker.peer.store_id
        });
        let at_address = at_address.max_by_key(|(id, _)| is_voter(**id));
        let same_id = membership.nodes().find(|(id, _)| **id == asker.node_id.get());
        let is_sought = match &*self.mode.read() {
            Some(StartMode::Seeds(seeds)) => self.resolves(seeds) || seeds.contains(&asker.peer.address),
            Some(StartMode::Join(member)) => *member == asker.peer.address,
            Some(StartMode::Discover(_)) => true,
            Some(StartMode::Alone) | None => false,
        };
        Asker {
            at_address: at_address.map(|(id, peer)| Seat {
                node_id: NodeId::new(*id),
                peer: peer.clone(),
            }),
            votes: same_id.or(at_address).is_some_and(|(id, _)| is_voter(*id)),
            is_sought,
        }
    }

    /// Returns whether this node has just heard a leader, or as the leader a quorum. What it remembers from before its start
    /// does not count.
    fn has_leader(&self) -> bool {
        let (engine, metrics, within) = (&self.engine, self.engine.metrics(), self.timing.election_max * 2);
        let has_heard = match engine.quorum_silence(&metrics) {
            Some(silence) => {
                silence < within && (metrics.last_quorum_acked.is_some() || engine.is_sole_voter())
            }
            None => engine.contact.hears_leader(within),
        };
        has_heard && engine.leadership().borrow().leader.is_some()
    }

    fn stated_seeds(&self) -> Vec<String> {
        let mut seeds = match &*self.mode.read() {
            Some(StartMode::Seeds(seeds)) => seeds.clone(),
            Some(StartMode::Alone | StartMode::Join(_) | StartMode::Discover(_)) | None => Vec::new(),
        };
        seeds.retain(|seed| seed.len() <= ADDRESS_BYTES_MAX);
        seeds
    }

    fn stated_others(&self) -> Vec<(u128, String)> {
        let others = self.other_clusters().into_iter();
        let others = others.filter(|other| other.address.len() <= ADDRESS_BYTES_MAX);
        others.map(|other| (other.cluster_id, other.address)).collect()
    }
}

/// Returns the voters of a membership: two sets during a change.
fn voters_of(members: &Membership) -> Vec<Vec<Seat>> {
    let seat = |id: &u64| {
        Some(Seat {
            node_id: NodeId::new(*id),
            peer: members.get_node(id)?.clone(),
        })
    };
    let sets = members.get_joint_config().iter();
    let sets = sets.filter(|voters| !voters.is_empty());
    sets.map(|voters| voters.iter().filter_map(seat).collect())
        .collect()
}

const fn is_recovering(phase: &Phase) -> bool {
    matches!(
        phase,
        Phase::Restarting(Restart {
            next: NextStart::Recover(_),
            ..
        })
    )
}

fn is_held(phase: &Phase) -> bool {
    matches!(
        phase.unfrozen(),
        Phase::Held { .. }
            | Phase::AwaitsRecord { .. }
            | Phase::Restarting(Restart {
                next: NextStart::Enter { .. }
                    | NextStart::Follow { .. }
                    | NextStart::GiveUp(_)
                    | NextStart::Withdraw(_)
                    | NextStart::Epoch(_),
                ..
            })
    )
}

fn yields_to(phase: &Phase) -> Option<u128> {
    let Phase::Held { other, .. } = phase.unfrozen() else {
        return None;
    };
    *other
}

/// Asks a node for its profile. Returns the reason if it does not answer within the limit.
pub(crate) async fn ask_profile(
    transport: &dyn Transport,
    address: &str,
    asker: Seat,
    limit: Duration,
) -> Result<Profile, NoProfile> {
    let question = Describe { asker };
    let old_peer = |description| NoProfile::OldPeer {
        address: address.to_owned(),
        description,
    };
    let asking = async {
        match super::ask(transport, address, None, message::encode(Kind::Survey, &question)).await {
            Ok(Surveyed::Current(profile)) => Ok(*profile),
            Ok(Surveyed::Old(description)) => Err(old_peer(description)),
            // A peer that does not know surveys must not pass for a silent one. Every release describes itself.
            Err(Setback::Refused(refusal)) if refusal.cause == Cause::UnknownKind => {
                let described = super::describe(transport, address, question.asker.clone()).await;
                Err(described.map(Box::new).map_or_else(NoProfile::Silent, old_peer))
            }
            Err(setback) => Err(NoProfile::Silent(setback.into_reason())),
        }
    };
    let answer = timeout(limit, asking).await;
    answer.unwrap_or_else(|_| Err(NoProfile::Silent(format!("peer {address} does not answer"))))
}

/// Rejects the answer of a node that does not belong to the cluster for which discovery has suggested it.
fn check_suggested(
    suggestions: &[Suggestion],
    address: &str,
    profile: Profile,
) -> Result<Profile, NoProfile> {
    let here = suggestions.iter().filter(|member| member.address == address);
    let clusters: Vec<u128> = here.map(|member| member.cluster_id).collect();
    match clusters.first() {
        Some(suggested)
            if profile
                .description
                .cluster_id
                .is_none_or(|id| !clusters.contains(&id)) =>
        {
            Err(NoProfile::Silent(format!(
                "{address} was suggested as a member of cluster {suggested:032x}, but does not belong to it"
            )))
        }
        Some(_) | None => Ok(profile),
    }
}

/// Returns the address at which the answering node knows another directory with this node id.
fn address_of(node: NodeId, answer: &Answer) -> Option<String> {
    let Acquaintance::Replaced(member) = &answer.profile.as_ref().ok()?.description.acquaintance else {
        return None;
    };
    (member.node_id == node).then(|| member.peer.address.clone())
}
