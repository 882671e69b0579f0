//! Judges the figures of the members, and says what to do. The thresholds are those of the alerts in `deploy`.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_query::duration;
use concord_raft::MemberStatus;
use concord_raft::inquiry::InquiryError;

use super::HealthLevel::{self, Degraded, Unavailable, Warning};
use super::{HealthFinding, Recovery, Sighting, Vitals};
use crate::lifecycle::local::comparisons::Comparison;

const RECOVER: &str = "start the missing voters, or repair the network; if they are lost for good, run `concord cluster recover`";
const LAG_ENTRIES_MAX: u64 = 10_000;
/// The share of the memory, or of the limit of the store, above which a warning is due.
const WARNING_PERCENT: u64 = 80;
const MEMORY_DEGRADED_PERCENT: u64 = 90;
/// The free space that a disk should have in addition to two snapshots.
const DISK_RESERVE_BYTES: u64 = 500_000_000;
const CLOCK_AHEAD_MS_MAX: u64 = 60_000;
const ARCHIVE_LAG_MS_MAX: u64 = 60_000;
/// The age at which the newest backup is too old, if there is no schedule.
const UNSCHEDULED_AGE_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// What one node has learned about its cluster.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) comparison: Option<Comparison>,
    pub(super) recoveries: Vec<(MemberStatus, Recovery)>,
    pub(super) sightings: Vec<Sighting>,
    pub(super) cluster_id: Option<u128>,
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
    pub(super) members: Vec<(MemberStatus, Result<Vitals, InquiryError>)>,
}

/// The results of one check.
pub(super) struct Check {
    name: &'static str,
    pub(super) found: Vec<HealthFinding>,
}

impl Check {
    pub(super) const fn new(name: &'static str) -> Self {
        Self {
            name,
            found: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, level: HealthLevel, message: String, advice: &str) {
        self.found.push(HealthFinding {
            check: self.name,
            level,
            node_id: None,
            message,
            advice: (!advice.is_empty()).then(|| advice.to_owned()),
        });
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

    /// Says that all is well, unless a problem was found.
    pub(super) fn or_ok(&mut self, message: String) {
        if self.found.is_empty() {
            self.add(HealthLevel::Ok, message, "");
        }
    }
}

type Judge = fn(&Cluster, &mut Check);

const CHECKS: [(&str, Judge); 16] = [
    ("quorum", Cluster::quorum),
    ("clusters", Cluster::other_clusters),
    ("members", Cluster::members),
    ("zones", Cluster::zones),
    ("epoch", Cluster::epoch),
    ("lag", Cluster::lag),
    ("state", Cluster::state),
    ("memory", Cluster::memory),
    ("store", Cluster::store),
    ("disk", Cluster::disk),
    ("certificates", Cluster::certificates),
    ("backups", Cluster::backups),
    ("archive", Cluster::archive),
    ("clock", Cluster::clock),
    ("audit", Cluster::audit),
    ("secret", Cluster::secret),
];

impl Cluster {
    /// Runs all checks. One that does not apply, or has no figures, has no finding.
    pub(super) fn findings(&self) -> Vec<HealthFinding> {
        let run = |(name, judge): (&'static str, Judge)| {
            let mut check = Check::new(name);
            judge(self, &mut check);
            check.found
        };
        CHECKS.into_iter().flat_map(run).collect()
    }

    fn answered(&self) -> impl Iterator<Item = (&MemberStatus, &Vitals)> + Clone {
        let members = self.members.iter();
        members.filter_map(|(member, answer)| Some((member, answer.as_ref().ok()?)))
    }

    /// Returns the number of voters, and of those that answer.
    fn voters(&self) -> (usize, usize) {
        let voters = self.members.iter().filter(|(member, _)| member.voter);
        let running = voters
            .clone()
            .filter(|(_, answer)| !matches!(answer, Err(InquiryError::Silent(_))));
        (voters.count(), running.count())
    }

    /// Returns whether no change of the cluster can succeed now.
    fn lacks_quorum(&self) -> bool {
        let (all, running) = self.voters();
        self.quorum_lost || (all > 0 && running * 2 <= all)
    }

    fn quorum(&self, check: &mut Check) {
        let ((all, running), own) = (self.voters(), self.own);
        let (needed, count) = (all / 2 + 1, format!("{running} of {all} voters answer"));
        match self.leader {
            _ if all == 0 && self.quorum_lost => {
                check.add(
                    Unavailable,
                    format!("the cluster that node {own} would join has no quorum"),
                    RECOVER,
                );
            }
            _ if all == 0 => {
                let advice = "start the other first members, or check peers.seeds and peers.join";
                check.add(
                    Unavailable,
                    format!("node {own} belongs to no cluster yet"),
                    advice,
                );
            }
            _ if running < needed => check.add(
                Unavailable,
                format!("{count} node {own}, but a quorum needs {needed}"),
                RECOVER,
            ),
            _ if self.quorum_lost => {
                check.add(
                    Unavailable,
                    format!("{count}, but node {own} has found no quorum for over a minute"),
                    RECOVER,
                );
            }
            None => check.add(
                Unavailable,
                format!("{count}, but node {own} knows no leader"),
                "an election takes a few seconds; if this lasts, read the logs of the voters",
            ),
            Some(leader) => {
                // A node that refuses the question may be another one at the address of the voter.
                let confirmed = self.members.iter().filter(|(member, answer)| {
                    member.voter && matches!(answer, Ok(_) | Err(InquiryError::Older))
                });
                let spare = confirmed.count().saturating_sub(needed);
                let standbys = match self.answered().filter(|(member, _)| member.standby).count() {
                    0 => String::new(),
                    standbys => format!("; standbys: {standbys}"),
                };
                check.or_ok(format!(
                    "node {leader} leads; {count}, and {spare} more may fail{standbys}"
                ));
                if let Some(wanted) = self.voters_wanted.filter(|wanted| all < usize::from(*wanted)) {
                    let advice = "start more nodes, or change the number with `concord cluster voters`";
                    check.add(
                        Warning,
                        format!("the cluster has {all} of {wanted} voters"),
                        advice,
                    );
                }
            }
        }
    }

    fn members(&self, check: &mut Check) {
        for (member, answer) in &self.members {
            match answer.as_ref().map(|vitals| vitals.unready.as_ref()) {
                Ok(None) => {}
                Ok(Some(reason)) => {
                    let advice = "if this lasts, read its log";
                    check.add_of(member, Degraded, &format!("is not ready: {reason}"), advice);
                }
                Err(InquiryError::Silent(reason)) => {
                    let advice = match member.voter {
                        _ if self.lacks_quorum() => "start it again with its data, if that still exists",
                        true => "start it again, or replace it with `concord cluster replace`",
                        false => {
                            "start it again, or remove it with `concord cluster remove`; with cluster.voters, just wait"
                        }
                    };
                    check.add_of(member, Degraded, &format!("does not answer: {reason}"), advice);
                }
                Err(error @ InquiryError::Older) => {
                    check.add_of(
                        member,
                        Warning,
                        &format!("is not checked: {error}"),
                        "finish the upgrade",
                    );
                }
                Err(InquiryError::Refused(reason)) => {
                    let advice = "if this lasts, read its log";
                    check.add_of(member, Degraded, &format!("cannot be checked: {reason}"), advice);
                }
            }
        }
        check.or_ok(format!("{0} of {0} members are ready", self.members.len()));
    }

    fn lag(&self, check: &mut Check) {
        let leader = self
            .answered()
            .find(|(member, _)| Some(member.node_id) == self.leader);
        let Some((_, leader)) = leader else { return };
        let lag_of = |id| {
            leader
                .lags
                .iter()
                .find(|(node, _)| *node == id)
                .map(|(_, lag)| *lag)
        };
        let lags = self
            .answered()
            .filter_map(|(member, _)| Some((member, lag_of(member.node_id)?)));
        for (member, lag) in lags.clone().filter(|(_, lag)| *lag > LAG_ENTRIES_MAX) {
            let advice = "after a restart it catches up; if the lag grows, check its disk and its network";
            check.add_of(member, Degraded, &format!("is {lag} log entries behind"), advice);
        }
        let most = lags.map(|(_, lag)| lag).max().unwrap_or(0);
        check.or_ok(format!(
            "the members that answer are at most {most} log entries behind"
        ));
    }

    fn state(&self, check: &mut Check) {
        if self.members.len() < 2 || (self.comparison.is_none() && self.lacks_quorum()) {
            return;
        }
        let Some(found) = &self.comparison else {
            let message = format!("node {} has not compared the states of the members yet", self.own);
            let advice = "ask again in a minute; the leader and most voters must run release 0.4.0 or later";
            return check.add(Warning, message, advice);
        };
        let age = length(u64::try_from(found.began.elapsed().as_millis()).unwrap_or(u64::MAX));
        let when = format!("at log entry {}, {age} ago", found.index);
        let (others, advice) = match found.majority() {
            Some(_) => (
                "most voters",
                "it stops, and gets their data at its next start; its own files stay",
            ),
            None => (
                "other members, and no state has a majority",
                "stop the clients, and choose the right state: see docs/operations/comparison.md",
            ),
        };
        let differing = found.differing();
        for (member, sum) in found
            .checksums()
            .filter(|(member, _)| differing.contains(&member.node_id))
        {
            let message = format!("had another state than {others}: checksum {sum:016x} {when}");
            check.add_of(member, Degraded, &message, advice);
        }
        let (compared, all) = (found.checksums().count(), found.members.len());
        check.or_ok(format!(
            "{compared} of {all} members were compared {when}, and are equal"
        ));
    }

    fn memory(&self, check: &mut Check) {
        for (member, _) in self.answered().filter(|(_, vitals)| vitals.memory.is_none()) {
            let advice = "the store may have no limit: check or set it with `concord cluster limit`";
            check.add_of(member, Warning, "cannot measure its memory", advice);
        }
        let uses = self
            .answered()
            .filter_map(|(member, vitals)| Some((member, vitals.memory?)));
        for (member, used) in uses.clone().filter(|(_, used)| percent(*used) > WARNING_PERCENT) {
            let level = if percent(used) > MEMORY_DEGRADED_PERCENT {
                Degraded
            } else {
                Warning
            };
            let advice = "give it more memory, or delete data and compact the history";
            check.add_of(member, level, &format!("uses {}", share(used)), advice);
        }
        if let Some((member, used)) = uses.max_by_key(|(_, used)| percent(*used)) {
            check.or_ok(format!("node {} uses most: {}", member.node_id, share(used)));
        }
    }

    fn store(&self, check: &mut Check) {
        let Some(used @ (bytes, limit)) = self.store else {
            return;
        };
        let advice = "delete data, or give the voters more memory: see `concord cluster settings --help`";
        if bytes >= limit {
            check.add(
                Degraded,
                format!("the store rejects new data: it has {}", share(used)),
                advice,
            );
        } else if percent(used) > WARNING_PERCENT {
            check.add(
                Warning,
                format!("the store is nearly full: it has {}", share(used)),
                advice,
            );
        }
        check.or_ok(format!("the store has {}", share(used)));
    }

    fn disk(&self, check: &mut Check) {
        let advice =
            "free space on the disk of its data directory, or enlarge it; never delete files of the node";
        for (member, vitals) in self.answered() {
            let needed = vitals
                .snapshot_bytes
                .saturating_mul(2)
                .saturating_add(DISK_RESERVE_BYTES);
            if vitals.is_disk_full {
                check.add_of(member, Degraded, "has a full disk", advice);
            } else if let Some(free) = vitals.disk_free_bytes.filter(|free| *free < needed) {
                let message = format!("has {} free, and should have {}", size(free), size(needed));
                check.add_of(member, Warning, &message, advice);
            }
        }
        let frees = self
            .answered()
            .filter_map(|(member, vitals)| Some((vitals.disk_free_bytes?, member.node_id)));
        if let Some((free, id)) = frees.min() {
            check.or_ok(format!("node {id} has least: {} free", size(free)));
        }
    }

    fn certificates(&self, check: &mut Check) {
        for (member, vitals) in self.answered() {
            if !vitals.certificate_warnings.is_empty() {
                let level = if vitals.has_expired_certificate {
                    Degraded
                } else {
                    Warning
                };
                let message = format!("reports: {}", vitals.certificate_warnings.join("; "));
                check.add_of(
                    member,
                    level,
                    &message,
                    "replace the files; the node loads them without a restart",
                );
            }
        }
        check.or_ok(
            match self
                .answered()
                .filter_map(|(_, vitals)| vitals.certificate_days)
                .min()
            {
                Some(days) => format!("the first one expires in {days} days"),
                None => "no listener uses TLS".to_owned(),
            },
        );
    }

    fn backups(&self, check: &mut Check) {
        let all = || self.answered().map(|(_, vitals)| vitals);
        let age = all().filter_map(|vitals| vitals.backup_age_ms).min();
        let interval = all().filter_map(|vitals| vitals.backup_interval_ms).max();
        let newest = match age {
            Some(age) => format!("the newest backup is {} old", length(age)),
            None => "the members that answer know no backup".to_owned(),
        };
        let Some(interval) = interval else {
            if self.proven().is_some() {
                return check.or_ok(format!("{newest}; the continuous archive is proven"));
            }
            if age.is_none_or(|age| age > UNSCHEDULED_AGE_MS_MAX) {
                check.add(
                    Warning,
                    newest.clone(),
                    match self.lacks_quorum() {
                        true => "set backup.interval",
                        false => "set backup.interval, or run `concord backup create` regularly",
                    },
                );
            }
            return check.or_ok(newest);
        };
        let message = format!("{newest}; one is due every {}", length(interval));
        let has_failed = all().any(|vitals| vitals.backups_failed > 0);
        if age.map_or(has_failed, |age| age > interval.saturating_mul(2)) {
            let advice = "run `concord backup create` to see the error, or read the log of the leader";
            check.add(Degraded, message.clone(), advice);
        } else if age.is_none() {
            check.add(
                Warning,
                message.clone(),
                "wait for the first one; if this lasts, read the log of the leader",
            );
        }
        check.or_ok(message);
    }

    fn archive(&self, check: &mut Check) {
        for (member, vitals) in self.answered() {
            if let Some(warning) = &vitals.archive_warning {
                let is_late = vitals.archive_lag_ms.is_some_and(|lag| lag > ARCHIVE_LAG_MS_MAX);
                let recovery = self
                    .recoveries
                    .iter()
                    .find(|(one, _)| one.node_id == member.node_id);
                let is_failing = recovery.map_or(is_late, |(_, recovery)| recovery.is_failing);
                let level = if is_failing { Degraded } else { Warning };
                let advice = "check the directory or bucket of the backups, and run `concord backup verify`";
                check.add_of(member, level, &format!("reports: {warning}"), advice);
            }
        }
        for (member, recovery) in &self.recoveries {
            for (risk, advice) in &recovery.risks {
                check.add_of(member, Warning, risk, advice);
            }
        }
        // A follower learns of the progress later than the leader.
        let Some(lag) = self
            .answered()
            .filter_map(|(_, vitals)| vitals.archive_lag_ms)
            .min()
        else {
            return;
        };
        match self.proven() {
            Some((revision, age)) => {
                let message = format!(
                    "the archive lags by {lag} ms; a replay proved revision {revision}, {} ago",
                    length(age)
                );
                check.add(HealthLevel::Ok, message, "");
            }
            None => check.add(
                Warning,
                "no recent replay has proven that the archive can be restored".to_owned(),
                "wait for the leader's check, or run `concord backup verify --replay`",
            ),
        }
    }

    /// Returns the newest proof of the archive, unless a voter knows that a restore fails.
    fn proven(&self) -> Option<(u64, u64)> {
        let fails = self
            .recoveries
            .iter()
            .any(|(member, recovery)| member.voter && recovery.is_failing);
        let proofs = self.recoveries.iter().filter_map(|(_, recovery)| recovery.proven);
        proofs.min_by_key(|(_, age)| *age).filter(|_| !fails)
    }

    fn clock(&self, check: &mut Check) {
        for (member, recovery) in &self.recoveries {
            if recovery.clock_ahead_ms > CLOCK_AHEAD_MS_MAX {
                let message = format!(
                    "has a clock that is {} behind that of the cluster",
                    length(recovery.clock_ahead_ms)
                );
                let advice = "correct the clocks of all nodes. The cluster's clock never goes back: until they agree, \
                              restore and undo by revision, not by time";
                check.add_of(member, Warning, &message, advice);
            }
        }
    }

    fn audit(&self, check: &mut Check) {
        for (member, vitals) in self.answered() {
            if let Some(failure) = &vitals.audit_failure {
                let message = format!("cannot write its audit log: {failure}");
                check.add_of(member, Degraded, &message, "free or repair the disk of audit.dir");
            }
        }
    }

    /// Shows how far a change of the cluster secret is.
    fn secret(&self, check: &mut Check) {
        let marks = || {
            self.answered()
                .map(|(member, vitals)| (member, vitals.secret_marks.as_slice()))
        };
        let Some((model, both)) = marks().find(|(_, marks)| marks.len() > 1) else {
            return;
        };
        let id = model.node_id;
        for (member, own) in marks() {
            if marks().any(|(_, other)| other.first().is_some_and(|first| !own.contains(first))) {
                let message = "does not accept the cluster secret that another node uses";
                check.add_of(
                    member,
                    Degraded,
                    message,
                    "give it that secret as its second one, and send it SIGHUP",
                );
            } else if both.iter().any(|mark| !own.contains(mark)) {
                let message = format!("does not have the second secret of node {id}");
                check.add_of(
                    member,
                    Warning,
                    &message,
                    "finish this step of the change on all nodes before the next one",
                );
            } else if own.first() != both.first() {
                let message = format!("has the two secrets in another order than node {id}");
                check.add_of(
                    member,
                    Warning,
                    &message,
                    "swap them on all nodes before you remove the old one",
                );
            }
        }
        if check.found.is_empty() {
            let message =
                "all members that answer have the same two cluster secrets, in the same order".to_owned();
            check.add(
                Warning,
                message,
                "continue the change: swap the two, or remove the old one after the swap",
            );
        }
    }
}

fn percent((used, limit): (u64, u64)) -> u64 {
    used.saturating_mul(100) / limit.max(1)
}

fn share(used: (u64, u64)) -> String {
    format!("{} of {} ({} %)", size(used.0), size(used.1), percent(used))
}

fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mebibytes @ ..10_240 => format!("{mebibytes} MiB"),
        _ => format!("{} GiB", bytes >> 30),
    }
}

/// Formats a length of time: in whole minutes from one hour on, and else in whole seconds.
fn length(millis: u64) -> String {
    let unit = if millis < 3_600_000 { 1_000 } else { 60_000 };
    duration::format(Duration::from_millis(millis - millis % unit).max(Duration::from_secs(1)))
}
