//! What a node keeps of its surveys: which addresses to ask again, which other clusters it has found, and for how long its
//! own has had no quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use concord_core::clusters::ClusterSummary;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use tokio::time::Instant;

use super::{Formation, markers};
use crate::consensus::interface::Consensus as _;
use crate::consensus::message::admin::Describe;
use crate::lifecycle::decision::comparison::Comparison;
use crate::lifecycle::decision::{self, Answer, Inputs, NoProfile, Source, reasons, survivor};
use crate::limits::CALLERS_MAX;
use crate::phase::{Phase, State};
use crate::ports::PeerIdentity;
use crate::status::OtherCluster;
use crate::types::LogPosition;

/// For how long a node ignores the surveys of a cluster that is of no concern to it. Otherwise the two would answer each
/// survey with one of their own for ever.
const IGNORE: Duration = Duration::from_secs(5);
/// How long a cluster has no quorum before its nodes name the recovery. Most outages end earlier by themselves.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(60);

/// What a node remembers between two surveys.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The nodes of other clusters that have called since the last survey.
    pub(super) callers: BTreeSet<String>,
    /// The addresses whose last answer has shown another cluster that this node may belong in.
    pub(super) had_cluster: BTreeSet<String>,
    /// The cluster that each of these addresses has last shown.
    cluster_at: BTreeMap<String, u128>,
    /// The callers whose answer has shown no such cluster, and when.
    ignored: BTreeMap<String, Instant>,
    others: Vec<OtherCluster>,
    /// These clusters and its own. Empty if there is nothing to choose.
    summaries: Vec<ClusterSummary>,
    /// The newest log that has answered since the cluster has lost its quorum, and its node.
    pub(super) newest_log: Option<(LogPosition, NodeId)>,
    /// Since when DNS has given answers that may be cut.
    pub(super) cut_since: Option<Instant>,
}

impl Memory {
    pub(super) fn with_callers(callers: BTreeSet<String>) -> Self {
        Self {
            callers,
            ..Self::default()
        }
    }
}

impl<M: Machine> Formation<M> {
    /// Records the results of a survey. `has_asked_members` says whether it has looked for a quorum.
    pub(crate) fn note_findings(&self, inputs: &Inputs, has_asked_members: bool) {
        let own = inputs.own.description.cluster_id;
        let has_cluster = |answer: &&Answer| match &answer.profile {
            // The chosen cluster will continue at one of these addresses.
            _ if inputs.awaits_choice && (answer.had_cluster || answer.source == Source::Caller) => true,
            Ok(profile) => inputs.shows_other_cluster(answer, profile),
            Err(NoProfile::OldPeer { description, .. }) => inputs.shows_old_cluster(answer, description),
            // A node that serves does not depend on the other cluster.
            Err(NoProfile::Silent(_)) => answer.had_cluster && (own.is_none() || inputs.is_held),
        };
        let (shown, rest): (Vec<&Answer>, Vec<&Answer>) = inputs.answers.iter().partition(has_cluster);
        let others = inputs.other_clusters();
        let others = others
            .iter()
            .filter(|_| own.is_some())
            .map(|other| other.status(inputs));
        let comparison = Comparison::of(inputs);
        let mut memory = self.memory.lock();
        memory.summaries = match comparison.sides.len() > 1 {
            true => comparison.summaries(),
            false => Vec::new(),
        };
        memory.others = others.take(CALLERS_MAX).collect();
        let cluster_at = shown.iter().take(CALLERS_MAX).filter_map(|answer| {
            let id = match &answer.profile {
                Ok(profile) => profile.description.cluster_id,
                Err(NoProfile::OldPeer { description, .. }) => description.cluster_id,
                Err(NoProfile::Silent(_)) => memory.cluster_at.get(&answer.address).copied(),
            };
            Some((answer.address.clone(), id.filter(|id| Some(*id) != own)?))
        });
        memory.cluster_at = cluster_at.collect();
        memory.had_cluster = shown
            .iter()
            .take(CALLERS_MAX)
            .map(|answer| answer.address.clone())
            .collect();
        memory.ignored.retain(|_, since| since.elapsed() < IGNORE);
        let ignored = rest.iter().filter(|answer| answer.source == Source::Caller);
        let ignored = ignored.take(CALLERS_MAX.saturating_sub(memory.ignored.len()));
        let ignored: Vec<_> = ignored
            .map(|answer| (answer.address.clone(), Instant::now()))
            .collect();
        memory.ignored.extend(ignored);
        drop(memory);
        let cluster_id = match own {
            Some(own) if has_asked_members => Some(own),
            Some(_) => return,
            None => decision::only_cluster(inputs)
                .ok()
                .flatten()
                .map(|found| found.id),
        };
        self.note_quorum(cluster_id.filter(|id| !inputs.has_quorum(*id)).map(|id| {
            let newest = survivor::newest(inputs.nodes_of(id));
            let newest = newest.and_then(|(_, node)| Some((node.last?, node.description.node.node_id)));
            let mut memory = self.memory.lock();
            memory.newest_log = memory.newest_log.max(newest);
            drop(memory);
            // Other nodes may have been without a quorum for longer than this one runs.
            let known = inputs.profiles_of(id);
            let silence = own.map(|_| self.engine.silence());
            known
                .map(|node| node.without_quorum)
                .chain(silence)
                .max()
                .unwrap_or_default()
        }));
    }

    /// Records that the cluster has had no quorum for at least this long, or with `None` that it has one.
    pub(crate) fn note_quorum(&self, missing_for: Option<Duration>) {
        if missing_for.is_none() {
            self.memory.lock().newest_log = None;
        }
        let now = Instant::now();
        let since = missing_for.map(|time| now.checked_sub(time.min(QUORUM_LOST_AFTER)).unwrap_or(now));
        self.engine.lifecycle.change(|state| {
            let before = state.without_quorum_since;
            state.without_quorum_since = since.map(|since| before.map_or(since, |before| before.min(since)));
        });
    }

    /// Returns for how long the surveys have found no quorum.
    pub(super) fn without_quorum(&self) -> Duration {
        let since = self.engine.lifecycle.read(|state| state.without_quorum_since);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns whether the cluster has had no quorum for so long that it may need a recovery.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        self.without_quorum() >= QUORUM_LOST_AFTER
    }

    /// Adds the way out to what a node waits for, if its cluster has no quorum.
    pub(crate) fn with_way_out(&self, trouble: String) -> String {
        let serving = self.other_clusters().into_iter().find(|other| other.serves);
        match serving {
            _ if self.engine.lifecycle.held().is_some() => trouble,
            Some(serving) if !self.without_quorum().is_zero() => {
                format!("{trouble}. {}", reasons::leftover(&self.rules, &serving))
            }
            _ if self.has_lost_quorum() => {
                format!("{trouble}. {}", reasons::quorum_lost(self.rules.members_only))
            }
            _ => trouble,
        }
    }

    /// Returns the other clusters that the last survey has found.
    pub(crate) fn other_clusters(&self) -> Vec<OtherCluster> {
        self.memory.lock().others.clone()
    }

    /// Returns the other clusters that this node has found during its hold, also those that are silent now. During a
    /// choice, the attempt names them instead.
    pub(super) fn seen_during_hold(&self) -> Vec<u128> {
        let is_held = |state: &State| matches!(state.phase, Phase::Held { .. });
        match self.engine.lifecycle.read(is_held) {
            true => self.memory.lock().cluster_at.values().copied().collect(),
            false => Vec::new(),
        }
    }

    /// Returns the clusters among which an operator must choose, by the last survey.
    pub(crate) fn summaries(&self) -> Vec<ClusterSummary> {
        self.memory.lock().summaries.clone()
    }

    /// Copies the beginning of the cluster that this node belongs to or joins. Its rank must not depend on its first node.
    pub(crate) async fn learn_beginning(&self, inputs: &Inputs) {
        let joined = || Some(decision::only_cluster(inputs).ok()??.id);
        let Some(cluster_id) = inputs.own.description.cluster_id.or_else(joined) else {
            return;
        };
        let stated = inputs.nodes_of(cluster_id).find_map(|(_, node)| node.beginning());
        if let Some(stated) = stated.filter(|stated| self.marks.lock().beginning.as_ref() != Some(stated)) {
            self.mark(markers::BEGINNING, &markers::beginning_text(stated))
                .await;
        }
        self.learn_finished_choice(inputs, cluster_id).await;
    }

    /// Returns whether the cluster of this node has no writes of its own, also in the whole log of this node.
    pub(crate) fn has_only_inherited_writes(&self) -> bool {
        let latest = self.engine.views().load();
        let written = self.contents_of(&latest.view).written;
        let first = self
            .marks
            .lock()
            .beginning
            .as_ref()
            .map(|beginning| beginning.revision);
        let is_applied = |last: LogPosition| last.index <= latest.applied.get();
        M::has_data(&latest.view) && Some(written) <= first && self.engine.log.last().is_none_or(is_applied)
    }

    /// Returns whether the cluster of this node is the result of choosing this one.
    pub(crate) fn continues(&self, chosen: u128) -> bool {
        let (own, marks) = (self.identity().cluster_id, self.marks.lock());
        let beginning = marks
            .beginning
            .as_ref()
            .filter(|beginning| Some(beginning.cluster_id) == own);
        let choice = beginning.and_then(|beginning| beginning.choice.as_ref());
        choice.is_some_and(|choice| choice.kept == chosen)
    }

    /// Records the question of a node. If that node belongs to another cluster, the next survey asks it.
    pub(crate) fn note_question(&self, peer: &PeerIdentity, asked: &Describe, is_survey: bool) {
        let (address, own) = (&asked.asker.peer.address, self.identity().cluster_id);
        let ignored = self.memory.lock().ignored.get(address).copied();
        let is_ignored = is_survey && own.is_some() && ignored.is_some_and(|since| since.elapsed() < IGNORE);
        if peer.cluster_id.is_some() && peer.cluster_id != own && !is_ignored {
            self.note_caller(address.clone());
        }
        if is_survey && peer.cluster_id.is_none() {
            self.epochs.note_new_node();
        }
    }

    /// Makes the next survey ask an address.
    pub(crate) fn note_caller(&self, address: String) {
        let callers = &mut self.memory.lock().callers;
        if callers.len() < CALLERS_MAX {
            callers.insert(address);
        }
    }

    /// Returns whether a node of another cluster has called, and may miss this node.
    pub(crate) fn is_called(&self) -> bool {
        let memory = self.memory.lock();
        !memory.callers.is_empty() || !memory.had_cluster.is_empty()
    }
}
