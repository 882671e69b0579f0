//! The checks of the members and of replication: `quorum`, `connections`, `members`, `lag` and `state`.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::plural::counted;
use concord_raft::MemberStatus;
use concord_raft::inquiry::InquiryError;

use super::HealthLevel::{Degraded, Unavailable, Warning};
use super::checks::{Check, Cluster, length};

const RECOVER: &str = "start the missing voters, or repair the network; if they are lost for good, run `concord cluster recover`";
/// How the reasons begin for which every member without a quorum is not ready. Members send only the text.
const LEADERLESS: [&str; 2] = ["this node knows no leader", "this node leads, but no majority"];
const LAG_ENTRIES_MAX: u64 = 10_000;
/// The age at which a comparison no longer counts. One is due every five minutes.
const COMPARISON_AGE_MAX: Duration = Duration::from_secs(15 * 60);

impl Cluster {
    /// Returns the number of voters, and of those that answer.
    fn voters(&self) -> (usize, usize) {
        let voters = self.members.iter().filter(|(member, _)| member.voter);
        let running = voters
            .clone()
            .filter(|(_, answer)| !matches!(answer, Err(InquiryError::Silent(_))));
        (voters.count(), running.count())
    }

    /// Returns whether no change of the cluster can succeed now.
    pub(super) fn lacks_quorum(&self) -> bool {
        let (all, running) = self.voters();
        self.quorum_lost || (all > 0 && running * 2 <= all)
    }

    pub(super) fn quorum(&self, check: &mut Check) {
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
                let advice = "see what it waits for, in the check `members`; if that is a cluster, start the other first \
                     members, or check peers.seeds and peers.join";
                check.add(
                    Unavailable,
                    format!("node {own} belongs to no cluster yet"),
                    advice,
                );
            }
            _ if self.awaits_choice() => check.add(
                Unavailable,
                format!(
                    "{count}, but node {own} serves no client until a choice between clusters has finished"
                ),
                "follow the check clusters",
            ),
            _ if self.is_held => check.add(
                Unavailable,
                format!("{count}, but node {own} serves no client because of another cluster"),
                "follow the checks clusters and members",
            ),
            _ if running < needed && self.found_clusters.iter().any(|other| other.serves) => check.add(
                Unavailable,
                format!("{count} node {own}, but a quorum needs {needed}"),
                "another cluster serves, so this node may be left over: follow the check clusters",
            ),
            _ if self.lacks_logs() => check.add(
                Unavailable,
                format!("{count}, but too few of them still have their logs"),
                "stop no node before you have followed the check files",
            ),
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
                self.election_advice(),
            ),
            Some(leader) => self.commits(check, leader, &count),
        }
    }

    /// Checks a cluster whose voters answer, and have a leader.
    fn commits(&self, check: &mut Check, leader: NodeId, count: &str) {
        let (all, _) = self.voters();
        let is_full = self
            .answered()
            .any(|(member, vitals)| member.node_id == leader && vitals.is_disk_full);
        match self.trials_of(leader).and_then(|trials| trials.commit.as_ref()) {
            Some(Err(reason)) => check.add(
                Unavailable,
                format!("{count}, but node {leader} leads and completes no write: {reason}"),
                "see the checks connections, disk, lag and files; check the disks of the voters, and that their links carry \
                 large messages",
            ),
            Some(Ok(Some(_))) if !is_full => {
                let spare = self.sound_voters().saturating_sub(all / 2 + 1);
                let standbys = match self.answered().filter(|(member, _)| member.standby).count() {
                    0 => String::new(),
                    standbys => format!("; standbys: {standbys}"),
                };
                check.or_ok(format!("node {leader} leads; {count}, and {spare} more may fail{standbys}"));
            }
            Some(Ok(_)) | None => check.add(
                Warning,
                format!("node {leader} leads; {count}, but no commit was tried"),
                &match is_full {
                    true => "see the check disk".to_owned(),
                    false => self.unchecked_advice(),
                },
            ),
        }
        if let Some(wanted) = self.voters_wanted.filter(|wanted| all < usize::from(*wanted)) {
            let advice = "start more nodes, or change the number with `concord cluster voters`";
            check.add(
                Warning,
                format!("the cluster has {all} of {wanted} voters"),
                advice,
            );
        }
    }

    /// Returns the number of voters that store entries, and have new connections with a majority.
    fn sound_voters(&self) -> usize {
        // A node that refuses the question may be another one at the address of the voter.
        let confirmed = self
            .members
            .iter()
            .filter(|(member, answer)| member.voter && matches!(answer, Ok(_) | Err(InquiryError::Older)))
            .map(|(member, _)| member.node_id);
        let fails = |from, to| self.failed_connections(from).iter().any(|(id, _)| *id == to);
        let is_sound = |id: &NodeId| {
            let reached = confirmed
                .clone()
                .filter(|other| !fails(*id, *other) && !fails(*other, *id));
            reached.count() * 2 > self.voters().0
                && !self.stuck().contains(id)
                && !self.trials_of(*id).is_some_and(|trials| trials.has_lost_log)
        };
        confirmed.clone().filter(is_sound).count()
    }

    /// Returns the members that have stored nothing during the leader's trial.
    fn stuck(&self) -> &[NodeId] {
        match self
            .leader
            .and_then(|leader| self.trials_of(leader)?.commit.as_ref())
        {
            Some(Ok(Some(stuck))) => stuck,
            Some(Ok(None) | Err(_)) | None => &[],
        }
    }

    fn failed_connections(&self, from: NodeId) -> &[(NodeId, String)] {
        match self
            .trials_of(from)
            .and_then(|trials| trials.connections.as_ref())
        {
            Some(Ok(failed)) => failed,
            Some(Err(_)) | None => &[],
        }
    }

    /// Returns whether so many voters have lost their logs that the others are no quorum.
    pub(super) fn lacks_logs(&self) -> bool {
        let (all, running) = self.voters();
        let lost = self
            .tried()
            .filter(|(member, trials)| member.voter && trials.has_lost_log);
        let lost = lost.count();
        lost > 0 && running.saturating_sub(lost) * 2 <= all
    }

    pub(super) fn connections(&self, check: &mut Check) {
        if self.members.len() < 2 {
            return;
        }
        for (member, trials) in self.tried() {
            check.finished(member, trials.connections.as_ref());
            for (id, reason) in self.failed_connections(member.node_id) {
                // The check `members` reports a node that does not answer at all.
                if let Some((other, _)) = self.answered().find(|(other, _)| other.node_id == *id) {
                    check.add_of(
                        member,
                        if other.voter { Degraded } else { Warning },
                        &format!("cannot open a new connection to node {id}: {reason}"),
                        "restart no node yet. Compare the certificates, authorities and secrets of both, and check the \
                         network; the log of the node that rejects has the reason",
                    );
                }
            }
        }
        check.or_ok("the members that answer accept new connections from each other".to_owned());
    }

    pub(super) fn members(&self, check: &mut Check) {
        for (member, answer) in &self.members {
            match answer.as_ref().map(|vitals| vitals.unready.as_ref()) {
                Ok(None) => {}
                Ok(Some(reason)) => {
                    let advice = "if this lasts, read its log";
                    check.add_of(member, Degraded, &format!("is not ready: {reason}"), advice);
                    if self.lacks_quorum() && LEADERLESS.iter().any(|words| reason.starts_with(words)) {
                        check.mark_secondary();
                    }
                }
                Err(InquiryError::Silent(reason)) => {
                    let advice = match member.voter {
                        _ if self.lacks_quorum() => "start it again with its data, if that still exists",
                        true => "start it again, or replace it with `concord cluster replace`",
                        false => {
                            "start it again, or remove it with `concord cluster remove`; with cluster.voters, just wait"
                        }
                    };
                    check.add_silent(member, reason, advice);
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

    pub(super) fn lag(&self, check: &mut Check) {
        let leader = self
            .answered()
            .find(|(member, _)| Some(member.node_id) == self.leader);
        let Some((_, leader)) = leader else {
            return check.skip(
                "not checked: no leader answers".to_owned(),
                "see the check quorum",
            );
        };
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
        for (member, _) in self
            .answered()
            .filter(|(member, _)| self.stuck().contains(&member.node_id))
        {
            let advice = "check its disk, and that the link from the leader carries large messages";
            check.add_of(
                member,
                Degraded,
                "answers the leader, but stores no new log entries",
                advice,
            );
        }
        let commit = self.leader.and_then(|id| self.trials_of(id)?.commit.as_ref());
        let obstacle = match commit {
            Some(Ok(Some(_))) => None,
            Some(Err(_)) => Some("the leader commits nothing"),
            Some(Ok(None)) | None => Some("no commit was tried"),
        };
        if let Some(obstacle) = obstacle {
            check.skip(format!("not checked: {obstacle}"), "see the check quorum");
        }
        let most = lags.map(|(_, lag)| lag).max().unwrap_or(0);
        check.or_ok(format!(
            "the members that answer are at most {} behind",
            counted(most, "log entry")
        ));
    }

    pub(super) fn state(&self, check: &mut Check) {
        if self.members.len() < 2 {
            return;
        }
        if self.comparison.is_none() && self.lacks_quorum() {
            let message = "not checked: a comparison needs a quorum".to_owned();
            return check.skip(message, "see the check quorum");
        }
        let Some(found) = &self.comparison else {
            let message = format!("node {} has not compared the states of the members yet", self.own);
            return match self.tried().count() < self.members.len() {
                true => check.skip(message, &self.unchecked_advice()),
                false => check.add(Warning, message, "ask again in a minute"),
            };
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
                "stop the clients, and choose the right state: see docs/operations/damaged-data.md, \"No state has a majority\"",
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
        let message = format!("{compared} of {all} members were compared {when}, and are equal");
        let is_compared =
            |member: &MemberStatus| found.checksums().any(|(one, _)| one.node_id == member.node_id);
        let is_complete = self.members.iter().all(|(member, _)| is_compared(member));
        let lacks_only_silent = !is_complete && self.answered().all(|(member, _)| is_compared(member));
        if check.found.is_empty() && (lacks_only_silent || (!is_complete && self.lacks_quorum())) {
            check.skip(message.clone(), "see the check members");
        } else if check.found.is_empty() && (!is_complete || found.began.elapsed() > COMPARISON_AGE_MAX) {
            check.add(
                Warning,
                message.clone(),
                "ask again in a minute, when all members are ready",
            );
        }
        check.or_ok(message);
    }
}
