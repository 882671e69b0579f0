//! The table of all checks, and the rule that they share: a check that could not run is neither `ok` nor absent.
//!
//! The modules beside this one evaluate the answers. Their thresholds are those of the alerts in `deploy`.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::index::{IndexName, IndexStatus};
use concord_query::duration;
use concord_raft::MemberStatus;
use concord_raft::inquiry::InquiryError;

use super::HealthLevel::{self, Warning};
use super::{Choice, Clocks, HealthFinding, OtherCluster, Recovery, Trials, Vitals};
use crate::lifecycle::local::comparisons::Comparison;
use crate::observability::metrics::Queues;

/// The name of the check for an administrator.
pub(super) const ACCESS: &str = "access";
/// How many members a finding names as not checked.
const UNCHECKED_NAMED_MAX: usize = 8;

/// What one node has learned about its cluster.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) comparison: Option<Comparison>,
    pub(super) recoveries: Vec<(MemberStatus, Recovery)>,
    /// The members that have answered this question, each with the clusters that it has found.
    pub(super) other_clusters: Vec<(NodeId, Vec<OtherCluster>)>,
    /// The members that have answered this question, each with its part in a choice between clusters.
    pub(super) choices: Vec<(MemberStatus, Choice)>,
    /// The cluster of the node that asks, with its date, members and revision.
    pub(super) description: String,
    /// The other clusters that this node has found itself.
    pub(super) found_clusters: Vec<concord_raft::OtherCluster>,
    /// Whether the node that asks serves no client because of another cluster.
    pub(super) is_held: bool,
    /// Whether it has found no quorum for over a minute.
    pub(super) quorum_lost: bool,
    /// What it knows of the cluster record, and the present time.
    pub(super) epoch: Option<(concord_raft::EpochStatus, concord_core::ids::Timestamp)>,
    pub(super) own: NodeId,
    pub(super) leader: Option<NodeId>,
    pub(super) voters_wanted: Option<u8>,
    /// The size of the data, and its limit.
    pub(super) store: Option<(u64, u64)>,
    /// The space that the log and the snapshots of each member need.
    pub(super) disk_needed_bytes: u64,
    /// The voters that lack space, if those with space are no majority.
    pub(super) disk_shortage: Option<String>,
    /// When the leader has shortened the history because of that.
    pub(super) compacted_ms_ago: Option<u64>,
    /// The members that have answered whether they let only clients with a token in.
    pub(super) requires_tokens: Vec<(MemberStatus, bool)>,
    /// Whether a valid token can administer the cluster. `None`: the node that asks needs no tokens, or has no data at present.
    pub(super) has_administrator: Option<bool>,
    /// The members that skip a scheduled backup, each with the reason.
    pub(super) skipped_backups: Vec<(MemberStatus, String)>,
    /// The size of the log's files on the node that asks. The other members have about the same entries.
    pub(super) log_bytes: u64,
    pub(super) members: Vec<(MemberStatus, Result<Vitals, InquiryError>)>,
    pub(super) trials: Vec<(MemberStatus, Result<Trials, InquiryError>)>,
    /// `None`: the node that asks has no data at present.
    pub(super) indexes: Option<Vec<IndexStatus>>,
    /// Whether the caller may see their names.
    pub(super) names_indexes: bool,
    /// The indexes whose arithmetic does not mix integers and fractions, although that of the cluster does.
    pub(super) outdated_indexes: Vec<IndexName>,
    pub(super) clocks: Vec<(MemberStatus, Clocks)>,
    /// The members whose syncs are slow, each with the time of one sync.
    pub(super) slow_syncs_ms: Vec<(MemberStatus, u64)>,
    /// `None`: the node that asks has no data at present.
    pub(super) queues: Option<Queues>,
}

/// The results of one check.
pub(super) struct Check {
    name: &'static str,
    pub(super) found: Vec<HealthFinding>,
    is_omitted: bool,
}

impl Check {
    pub(super) const fn new(name: &'static str) -> Self {
        Self {
            name,
            found: Vec::new(),
            is_omitted: false,
        }
    }

    pub(super) fn add(&mut self, level: HealthLevel, message: String, advice: &str) {
        self.found.push(HealthFinding {
            check: self.name,
            level,
            node_id: None,
            message,
            advice: (!advice.is_empty()).then(|| advice.to_owned()),
            is_secondary: false,
            is_silent_member: false,
        });
    }

    /// Says that the check could not run, for a cause that another check names.
    pub(super) fn skip(&mut self, message: String, advice: &str) {
        self.add(Warning, message, advice);
        self.mark_secondary();
    }

    /// Marks the last finding as a consequence of another one.
    pub(super) fn mark_secondary(&mut self) {
        if let Some(added) = self.found.last_mut() {
            added.is_secondary = true;
        }
    }

    /// Adds a problem of a member. The cluster does not depend on one without a vote, so that is at most a warning.
    pub(super) fn add_of(&mut self, member: &MemberStatus, level: HealthLevel, message: &str, advice: &str) {
        let (id, level) = (
            member.node_id,
            if member.voter { level } else { level.min(Warning) },
        );
        let role = match (member.voter, member.replica) {
            (true, _) => "",
            (false, true) => " (read replica)",
            (false, false) => " (learner)",
        };
        self.add(level, format!("node {id}{role} {message}"), advice);
        if let Some(added) = self.found.last_mut() {
            added.node_id = Some(id);
        }
    }

    /// Reports a member that does not answer.
    pub(super) fn add_silent(&mut self, member: &MemberStatus, reason: &str, advice: &str) {
        self.add_of(
            member,
            HealthLevel::Degraded,
            &format!("does not answer: {reason}"),
            advice,
        );
        if let Some(added) = self.found.last_mut() {
            added.is_silent_member = true;
        }
    }

    /// Returns the result of a member's trial, or reports that it has none yet.
    pub(super) fn finished<'a, T>(&mut self, member: &MemberStatus, result: Option<&'a T>) -> Option<&'a T> {
        if result.is_none() {
            let advice = "ask again; if this lasts, check its disks, its bucket and its load";
            self.add_of(member, Warning, "has not finished this check in time", advice);
        }
        result
    }

    /// Says that the cluster does not have the subject of this check, whatever its members would answer.
    pub(super) const fn omit(&mut self) {
        self.is_omitted = true;
    }

    /// Records that the check could not run on these members. One of them may also have a subject that the others lack.
    fn mark_unchecked(&mut self, members: &str, advice: &str) {
        for found in self
            .found
            .iter_mut()
            .filter(|found| found.level == HealthLevel::Ok)
        {
            (found.level, found.is_secondary) = (Warning, true);
            found.message = format!("{}; not checked on {members}", found.message);
            found.advice = Some(advice.to_owned());
        }
        if self.found.is_empty() && !self.is_omitted {
            self.skip(format!("not checked on {members}"), advice);
        }
    }

    /// Says that all is well, unless a problem was found.
    pub(super) fn or_ok(&mut self, message: String) {
        if self.found.is_empty() {
            self.add(HealthLevel::Ok, message, "");
        }
    }
}

/// An answer that a check needs from every member.
#[derive(Clone, Copy)]
enum Answer {
    Vitals,
    Trials,
    Recovery,
    OtherClusters,
    Clocks,
}

type Evaluate = fn(&Cluster, &mut Check);

/// Each check has a sabotage in the test `health` of `concord-server`, and a row in `docs/reference/health-checks.md`.
const CHECKS: [(&str, &[Answer], Evaluate); 23] = [
    ("quorum", &[], Cluster::quorum),
    ("clusters", &[Answer::OtherClusters], Cluster::clusters),
    ("members", &[], |cluster, check| {
        cluster.tokens(check);
        cluster.members(check);
    }),
    (
        "connections",
        &[Answer::Vitals, Answer::Trials],
        Cluster::connections,
    ),
    ("zones", &[Answer::Vitals], Cluster::zones),
    ("epoch", &[Answer::Vitals, Answer::Trials], Cluster::epoch),
    ("lag", &[Answer::Vitals], Cluster::lag),
    ("state", &[], Cluster::state),
    ("memory", &[Answer::Vitals], Cluster::memory),
    ("store", &[], Cluster::store),
    ("indexes", &[], Cluster::indexes),
    ("queues", &[], Cluster::queues),
    ("alarms", &[Answer::Vitals, Answer::Trials], Cluster::alarms),
    ("disk", &[Answer::Vitals], |cluster, check| {
        cluster.slow_syncs(check);
        cluster.disk(check);
    }),
    ("files", &[Answer::Vitals, Answer::Trials], Cluster::files),
    (
        "certificates",
        &[Answer::Vitals, Answer::Trials],
        Cluster::certificates,
    ),
    ("backups", &[Answer::Vitals, Answer::Trials], Cluster::backups),
    (
        "archive",
        &[Answer::Vitals, Answer::Trials, Answer::Recovery],
        Cluster::archive,
    ),
    ("clock", &[Answer::Recovery, Answer::Clocks], Cluster::clock),
    ("audit", &[Answer::Vitals, Answer::Trials], Cluster::audit),
    (ACCESS, &[], Cluster::access),
    ("secret", &[Answer::Vitals], Cluster::secret),
    (
        "encryption",
        &[Answer::Vitals, Answer::Trials],
        Cluster::encryption,
    ),
];

impl HealthFinding {
    /// Returns the names of all checks, in the order of their findings. Later releases may add some.
    pub fn checks() -> impl Iterator<Item = &'static str> {
        let of_cluster = CHECKS.into_iter().map(|(name, ..)| name);
        of_cluster.chain([super::directory::SETTINGS])
    }
}

impl Cluster {
    /// Runs all checks. A check has no finding only if the cluster is known not to have its subject.
    pub(super) fn findings(&self) -> Vec<HealthFinding> {
        let advice = self.unchecked_advice();
        let run = |(name, needs, evaluate): (&'static str, &[Answer], Evaluate)| {
            let mut check = Check::new(name);
            evaluate(self, &mut check);
            if let Some(members) = self.unchecked(needs) {
                check.mark_unchecked(&members, &advice);
            }
            check.found
        };
        CHECKS.into_iter().flat_map(run).collect()
    }

    /// Returns what to do about the members that have not given all answers.
    pub(super) fn unchecked_advice(&self) -> String {
        if self.answered().count() < self.members.len() {
            return "see the check members".to_owned();
        }
        "ask again; if this lasts, check the load and the network of the members".to_owned()
    }

    /// Names the members that have not given what a check needs.
    fn unchecked(&self, needs: &[Answer]) -> Option<String> {
        let has = |id: NodeId, answer: &Answer| match answer {
            Answer::Vitals => self.answered().any(|(member, _)| member.node_id == id),
            Answer::Trials => self.trials_of(id).is_some(),
            Answer::Recovery => self.recoveries.iter().any(|(member, _)| member.node_id == id),
            Answer::Clocks => self.clocks.iter().any(|(member, _)| member.node_id == id),
            Answer::OtherClusters => self.other_clusters.iter().any(|(member, _)| *member == id),
        };
        let lacks =
            |(member, _): &&(MemberStatus, _)| !needs.iter().all(|answer| has(member.node_id, answer));
        let ids = self.members.iter().filter(lacks);
        let ids: Vec<String> = ids.map(|(member, _)| member.node_id.to_string()).collect();
        match ids.as_slice() {
            [] => None,
            [id] => Some(format!("node {id}")),
            ids if ids.len() > UNCHECKED_NAMED_MAX => Some(format!("{} nodes", ids.len())),
            ids => Some(format!("the nodes {}", ids.join(", "))),
        }
    }

    pub(super) fn answered(&self) -> impl Iterator<Item = (&MemberStatus, &Vitals)> + Clone {
        let members = self.members.iter();
        members.filter_map(|(member, answer)| Some((member, answer.as_ref().ok()?)))
    }

    pub(super) fn tried(&self) -> impl Iterator<Item = (&MemberStatus, &Trials)> + Clone {
        let members = self.trials.iter();
        members.filter_map(|(member, answer)| Some((member, answer.as_ref().ok()?)))
    }

    pub(super) fn trials_of(&self, id: NodeId) -> Option<&Trials> {
        self.tried()
            .find_map(|(member, trials)| (member.node_id == id).then_some(trials))
    }
}

/// Formats a length of time: in whole minutes from one hour on, and else in whole seconds.
pub(super) fn length(millis: u64) -> String {
    let unit = if millis < 3_600_000 { 1_000 } else { 60_000 };
    duration::format(Duration::from_millis(millis - millis % unit).max(Duration::from_secs(1)))
}
