//! Logs changes of leaders, members and readiness: one line for each change that matters to an operator.
//!
//! ```text
//!   twice a second: the status ──> TransitionLog: what has changed since the last line? ──> tracing
//! ```
//!
//! Changes that last less than a second, such as an election after an orderly shutdown, produce at most one line.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{NodeId, Term};
use concord_core::machine::Machine;
use tokio::time::Instant;

use super::slow_syncs::SyncReport;
use super::{Inner, stalled_disk};
use crate::status::{MemberStatus, NodeStatus, Role};

/// How often the node checks its status.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a cluster may have no leader before it is logged. An ordinary election is shorter.
const ELECTION: Duration = Duration::from_secs(1);
/// The same limit for a node that has had no leader since its start.
const FIRST_CONTACT: Duration = Duration::from_secs(10);
/// How long a member may be silent before it is logged. A restart is shorter.
const RESTART: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let mut log = TransitionLog::new(Instant::now());
    let mut syncs = SyncReport::default();
    while inner.engine.stop.reason().is_none() {
        // The writer also waits for a lost log, but then the disk is not the cause. `lost_files` logs that.
        if inner.log.loss().is_none() {
            syncs.log(inner.log.sync_time(), Instant::now());
            for line in log.go_on(&inner.report(), Instant::now()) {
                line.log();
            }
        }
        inner.pause(LOOK_INTERVAL).await;
    }
}

/// The state that the log lines have reported so far.
#[derive(Debug)]
struct TransitionLog {
    leader: Option<NodeId>,
    /// When the leader was lost, if there is none.
    leaderless: Option<Instant>,
    is_loss_logged: bool,
    /// The members reported as silent, and the time since when they are.
    silent: BTreeMap<NodeId, Instant>,
    /// The members, and whether each is a voter. Empty before the first status of a cluster.
    members: BTreeMap<NodeId, bool>,
    is_ready: bool,
    /// Since when the disk has not completed a write, if that was reported.
    disk_stalled: Option<Instant>,
}

/// One log line.
#[derive(Debug, PartialEq, Eq)]
enum Line {
    Leads {
        leader: NodeId,
        is_own: bool,
        term: Term,
        without: Option<Duration>,
    },
    NoLeader {
        lost: Option<NodeId>,
    },
    NoMajority {
        silent: Vec<NodeId>,
    },
    Silent {
        member: NodeId,
        address: String,
        silence: Duration,
    },
    Back {
        member: NodeId,
        silence: Duration,
    },
    Joined {
        member: NodeId,
        address: String,
        kind: &'static str,
    },
    Voter {
        member: NodeId,
    },
    Learner {
        member: NodeId,
    },
    Removed {
        member: NodeId,
    },
    DiskStalled {
        stalled_ms: u64,
        is_full: bool,
    },
    DiskBack {
        stalled: Duration,
    },
    Ready,
    NotReady {
        reason: String,
    },
}

impl TransitionLog {
    const fn new(now: Instant) -> Self {
        Self {
            leader: None,
            leaderless: Some(now),
            is_loss_logged: false,
            silent: BTreeMap::new(),
            members: BTreeMap::new(),
            is_ready: false,
            disk_stalled: None,
        }
    }

    fn go_on(&mut self, status: &NodeStatus, now: Instant) -> Vec<Line> {
        if status.cluster_id.is_none() || status.stopped.is_some() {
            return Vec::new();
        }
        let mut lines = Vec::from_iter(self.disk(status, now));
        if self.disk_stalled.is_some() {
            // Consensus may be waiting for the disk, so the status would blame other nodes.
            self.is_ready = false;
            return lines;
        }
        lines.extend(self.leader(status, now));
        self.membership(status, &mut lines);
        self.silence(status, now, &mut lines);
        lines.extend(self.readiness(status));
        lines
    }

    fn disk(&mut self, status: &NodeStatus, now: Instant) -> Option<Line> {
        match (status.disk_stalled_ms, self.disk_stalled) {
            (Some(stalled_ms), None) => {
                let since = now.checked_sub(Duration::from_millis(stalled_ms));
                self.disk_stalled = since.or(Some(now));
                Some(Line::DiskStalled {
                    stalled_ms,
                    is_full: status.disk_full,
                })
            }
            (None, Some(since)) => {
                self.disk_stalled = None;
                self.leaderless = None;
                let stalled = now.duration_since(since);
                Some(Line::DiskBack { stalled })
            }
            (Some(_), Some(_)) | (None, None) => None,
        }
    }

    fn leader(&mut self, status: &NodeStatus, now: Instant) -> Option<Line> {
        let Some(leader) = status.leader else {
            let since = *self.leaderless.get_or_insert(now);
            let patience = if self.leader.is_some() {
                ELECTION
            } else {
                FIRST_CONTACT
            };
            if self.is_loss_logged || now.duration_since(since) < patience {
                return None;
            }
            self.is_loss_logged = true;
            return Some(if status.role == Role::Leader {
                Line::NoMajority {
                    silent: silent_voters(status),
                }
            } else {
                Line::NoLeader { lost: self.leader }
            });
        };
        let without = self.leaderless.take().map(|since| now.duration_since(since));
        let was_loss_logged = std::mem::take(&mut self.is_loss_logged);
        if self.leader.replace(leader) == Some(leader) && !was_loss_logged {
            return None;
        }
        Some(Line::Leads {
            leader,
            is_own: leader == status.node_id,
            term: status.term,
            without: without.filter(|_| was_loss_logged),
        })
    }

    /// Reports changes of the membership. Every node does, so that the log of any survivor has them.
    fn membership(&mut self, status: &NodeStatus, lines: &mut Vec<Line>) {
        let members = status.members.iter();
        let members = members.map(|member| (member.node_id, member.voter)).collect();
        let before = std::mem::replace(&mut self.members, members);
        // A node has no members until it has received data of its cluster.
        if before.is_empty() || self.members.is_empty() {
            return;
        }
        for member in &status.members {
            let id = member.node_id;
            lines.extend(match (before.get(&id), member.voter) {
                (None, is_voter) => Some(Line::Joined {
                    member: id,
                    address: member.address.clone(),
                    kind: match (is_voter, member.replica) {
                        (true, _) => "voter",
                        (false, true) => "read replica",
                        (false, false) => "learner",
                    },
                }),
                (Some(false), true) => Some(Line::Voter { member: id }),
                (Some(true), false) => Some(Line::Learner { member: id }),
                (Some(true), true) | (Some(false), false) => None,
            });
        }
        let gone = before.into_keys().filter(|id| !self.members.contains_key(id));
        lines.extend(gone.map(|member| Line::Removed { member }));
    }

    /// Reports silent members. Only the leader hears from all members.
    fn silence(&mut self, status: &NodeStatus, now: Instant, lines: &mut Vec<Line>) {
        if status.role != Role::Leader {
            self.silent.clear();
            return;
        }
        let is_member = |id: &NodeId| status.members.iter().any(|member| member.node_id == *id);
        self.silent.retain(|id, _| is_member(id));
        for member in &status.members {
            let (id, silence) = (member.node_id, silence_of(member));
            if silence >= RESTART && !self.silent.contains_key(&id) {
                self.silent.insert(id, now.checked_sub(silence).unwrap_or(now));
                lines.push(Line::Silent {
                    member: id,
                    address: member.address.clone(),
                    silence,
                });
            } else if silence < RESTART
                && let Some(since) = self.silent.remove(&id)
            {
                lines.push(Line::Back {
                    member: id,
                    silence: now.duration_since(since),
                });
            }
        }
    }

    /// Reports readiness. Without a leader, the lines about leaders are sufficient.
    fn readiness(&mut self, status: &NodeStatus) -> Option<Line> {
        let is_ready = status.is_ready();
        if is_ready == self.is_ready || status.leader.is_none() {
            return None;
        }
        self.is_ready = is_ready;
        Some(match &status.unready {
            None => Line::Ready,
            Some(reason) => Line::NotReady {
                reason: reason.clone(),
            },
        })
    }
}

fn silence_of(member: &MemberStatus) -> Duration {
    Duration::from_millis(member.silent_ms.unwrap_or_default())
}

fn silent_voters(status: &NodeStatus) -> Vec<NodeId> {
    let silent = status.voters().filter(|voter| voter.answers == Some(false));
    silent.map(|voter| voter.node_id).collect()
}

impl Line {
    fn log(&self) {
        match self {
            Self::Leads { .. }
            | Self::Back { .. }
            | Self::Joined { .. }
            | Self::Voter { .. }
            | Self::Learner { .. }
            | Self::Removed { .. }
            | Self::DiskBack { .. }
            | Self::Ready => tracing::info!("{self}"),
            Self::NoLeader { .. }
            | Self::NoMajority { .. }
            | Self::Silent { .. }
            | Self::DiskStalled { .. }
            | Self::NotReady { .. } => {
                tracing::warn!("{self}");
            }
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leads {
                leader,
                is_own,
                term,
                without,
            } => {
                match is_own {
                    true => write!(f, "this node leads the cluster, in term {term}")?,
                    false => write!(f, "node {leader} leads the cluster, in term {term}")?,
                }
                match without {
                    Some(without) => write!(f, ", after {} s without a leader", without.as_secs()),
                    None => Ok(()),
                }
            }
            Self::NoLeader { lost: Some(lost) } => write!(
                f,
                "lost the leader, node {lost}, and no other was elected: writes wait until a majority of the voters reach each \
                 other, and their disks have synced the votes"
            ),
            Self::NoLeader { lost: None } => write!(
                f,
                "found no leader since the start: writes wait until a majority of the voters reach each other, and their \
                 disks have synced the votes"
            ),
            Self::NoMajority { silent } => {
                let silent: Vec<String> = silent.iter().map(NodeId::to_string).collect();
                write!(
                    f,
                    "this node leads, but reaches no majority: writes wait. Voters that do not answer: {}",
                    silent.join(", ")
                )
            }
            Self::Silent {
                member,
                address,
                silence,
            } => write!(
                f,
                "node {member} at {address} has not answered for {} s",
                silence.as_secs()
            ),
            Self::Back { member, silence } => {
                write!(f, "node {member} answers again, after {} s", silence.as_secs())
            }
            Self::Joined {
                member,
                address,
                kind,
            } => {
                write!(f, "node {member} at {address} joined the cluster as a {kind}")
            }
            Self::Voter { member } => write!(f, "node {member} is now a voter"),
            Self::Learner { member } => write!(f, "node {member} is now a learner"),
            Self::Removed { member } => write!(f, "node {member} was removed from the cluster"),
            Self::DiskStalled { stalled_ms, is_full } => {
                let reason = stalled_disk::describe(*stalled_ms, *is_full);
                write!(f, "this node is not ready: {reason}")
            }
            Self::DiskBack { stalled } => {
                let seconds = stalled.as_secs();
                write!(f, "the disk completes writes again, after {seconds} s")
            }
            Self::Ready => write!(f, "this node is ready"),
            Self::NotReady { reason } => write!(f, "this node is not ready: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests;
