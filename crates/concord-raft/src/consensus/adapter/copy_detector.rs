//! Detects data directories that have been replaced by an older copy.
//!
//! Raft relies on members that never forget a vote or an acknowledged entry (I13). A directory can go back
//! nevertheless: an older copy is restored, a virtual machine is reset, or a disk loses synced data. This module
//! detects that, so that no acknowledged write is lost and no replica silently differs (I5).
//!
//! ```text
//!   this node's directory went back   the leader knows that this node had more         ──▶ the directory is given up
//!   another member's directory did    the leader lacks entries that are committed here ──▶ the node stops, unchanged
//! ```
//!
//! **This node's directory.** A heartbeat names the last entry that the follower acknowledged to this leader. A
//! follower without this entry has lost it. It marks its directory with the file `outdated`, because the leader that
//! knows may be gone at the next start. Until the first heartbeat after a start, the node rejects other requests that
//! do not match its log. Otherwise the leader could mistake the loss for an ordinary conflict.
//!
//! **Another member's directory.** By the rules of Raft, each later leader has all committed entries, and openraft
//! relies on this. Up to the last committed entry it compares nothing and skips the leader's entries, so the two
//! replicas would differ from then on.
//!
//! The last committed log id is sufficient to detect a different history. Terms never decrease along a log. An id
//! before the committed one therefore cannot have a later term, one after it cannot have an earlier term, and one at
//! the same index has the same term. A leader with a different history violates this as soon as it sends the first
//! entry of its own term.
//!
//! **Not detected:** a directory that went back while no running leader remembers its entries. If committed entries
//! are lost in this way, the members that have them stop when they meet the new leader.

mod marker;
pub(crate) mod origin;
mod terms;

use std::cmp::Ordering;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering as Memory};

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use openraft::async_runtime::WatchReceiver;

pub(crate) use marker::{Marker, read as read_marker};
pub(crate) use terms::{Terms, check as check_terms};

use super::serve::Raft;
use crate::consensus::adopted::{differ_by_restore, is_position};
use crate::consensus::message::Refusal;
use crate::consensus::message::raft::{AppendOutcome, AppendRequest, SnapshotBegin};
use crate::error::StopReason;
use crate::mutants::mutant;
use crate::stop::Stop;
use crate::types::{LogId, Vote};

/// Compares this node's log with the statements of the leader.
#[derive(Debug)]
pub(crate) struct CopyDetector {
    marker: Marker,
    terms: Terms,
    /// The path of the log, for messages.
    log: PathBuf,
    stop: Stop,
    /// Whether a leader's heartbeat has matched this node's log since the start.
    is_confirmed: AtomicBool,
    is_outdated: AtomicBool,
}

impl CopyDetector {
    pub(crate) const fn new(marker: Marker, terms: Terms, log: PathBuf, stop: Stop) -> Self {
        Self {
            marker,
            terms,
            log,
            stop,
            is_confirmed: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
        }
    }

    /// Records that all entries up to this one are committed.
    pub(crate) async fn committed(&self, upto: Option<LogId>) {
        if let Some(upto) = upto.filter(|upto| !is_position(upto)) {
            self.terms.note(upto).await;
        }
    }

    /// Waits until no file is being written, so that the data directory can be released.
    pub(crate) async fn files_written(&self) {
        self.terms.written().await;
    }

    /// Stops the node if a leader's entries contradict the entries committed here.
    pub(crate) fn check_entries<M: Machine>(
        &self,
        raft: &Raft<M>,
        request: &AppendRequest,
    ) -> Result<(), Refusal> {
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids = request.prev.into_iter().chain(request.commit).chain(entries);
        self.check(raft, &request.vote, request.prev, ids)
    }

    /// Stops the node if a leader's snapshot contradicts the entries committed here.
    pub(crate) fn check_snapshot<M: Machine>(
        &self,
        raft: &Raft<M>,
        begin: &SnapshotBegin,
    ) -> Result<(), Refusal> {
        let members = *begin.meta.last_membership.log_id();
        let ids = begin.meta.last_log_id.into_iter().chain(members);
        self.check(raft, &begin.vote, begin.meta.last_log_id, ids)
    }

    /// The log of this node would continue after `base`.
    fn check<M: Machine>(
        &self,
        raft: &Raft<M>,
        vote: &Vote,
        base: Option<LogId>,
        ids: impl Iterator<Item = LogId>,
    ) -> Result<(), Refusal> {
        let position = raft
            .metrics()
            .borrow_watched()
            .local_committed
            .filter(is_position);
        if let Some(own) = position {
            // I5: openraft would take the converted data for the leader's. Only a later snapshot replaces it.
            return match base.filter(|base| base.index <= own.index && *base != own) {
                Some(_) => Err(Refusal::for_now(
                    "this node has converted its own data, and waits for a later snapshot",
                )),
                None => Ok(()),
            };
        }
        match contradiction(raft, vote, ids) {
            Some((own, other)) => Err(self.diverged(vote.leader_id.voted_for, own, other)),
            None => Ok(()),
        }
    }

    /// Stops the node. The log of `leader` has the entry `other`, so it cannot contain `own`, which is committed
    /// here.
    fn diverged(&self, leader: u64, own: LogId, other: LogId) -> Refusal {
        let reason = format!(
            "the cluster has lost committed entries: {} has entry {} of term {}, which is applied here, but the log of \
             the leader, node {}, has entry {} of term {}. Probably a member came back with an older copy of its data \
             directory. This node stopped and changed nothing, so its data directory still has the lost writes: see \
             \"When a data directory went back\" in docs/operations/damaged-data.md",
            self.log.display(),
            own.index,
            own.leader_id.term,
            leader,
            other.index,
            other.leader_id.term,
        );
        self.stop(reason)
    }

    /// Checks the result of a heartbeat. `acknowledged` is the last entry that `leader` knows this node to have. If
    /// this node lacks it, the node stops and never uses the directory again.
    pub(crate) async fn check_heartbeat(
        &self,
        leader: NodeId,
        acknowledged: Option<LogId>,
        outcome: &AppendOutcome,
    ) -> Result<(), Refusal> {
        let entry = match (outcome, acknowledged) {
            (AppendOutcome::Conflict(_), Some(_)) if mutant!("older-copy-is-accepted") => {
                self.is_confirmed.store(true, Memory::Release);
                return Ok(());
            }
            (AppendOutcome::Conflict(_), Some(entry)) => entry,
            (AppendOutcome::Matched(_), _) => {
                self.is_confirmed.store(true, Memory::Release);
                return Ok(());
            }
            (AppendOutcome::Conflict(_) | AppendOutcome::HigherVote(_), _) => return Ok(()),
        };
        let reason = format!(
            "this data directory is an older copy: this node had acknowledged entry {} of term {} to the leader, node \
             {leader}, and {} lacks it. A node that has lost entries or votes must not take part with this directory: \
             see \"When a data directory went back\" in docs/operations/damaged-data.md",
            entry.index,
            entry.leader_id.term,
            self.log.display(),
        );
        self.stop.set(self.mark_outdated(reason.clone()).await);
        Err(Refusal::for_good(reason))
    }

    /// Marks the directory as outdated. Returns the reason for which the node must stop.
    pub(crate) async fn mark_outdated(&self, reason: String) -> StopReason {
        self.marker.write(&reason).await;
        self.is_outdated.store(true, Memory::Release);
        StopReason::Diverged { reason }
    }

    /// Returns whether this node has found that its directory is outdated.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Memory::Acquire)
    }

    /// Returns whether a leader's heartbeat has matched this node's log since the start.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Memory::Acquire)
    }

    /// Rejects an answer that reports a conflict until a heartbeat has shown that the conflict is an ordinary one.
    pub(crate) fn check_conflict(&self, outcome: &AppendOutcome) -> Result<(), Refusal> {
        let is_early = matches!(outcome, AppendOutcome::Conflict(_)) && !self.is_confirmed();
        if is_early {
            return Err(Refusal::for_now(
                "this node has just started and waits for a heartbeat from the leader",
            ));
        }
        Ok(())
    }

    fn stop(&self, reason: String) -> Refusal {
        self.stop.set(StopReason::Diverged {
            reason: reason.clone(),
        });
        Refusal::for_good(reason)
    }
}

/// Returns the last log id committed here, and an id of the leader that cannot be in the same log.
fn contradiction<M: Machine>(
    raft: &Raft<M>,
    vote: &Vote,
    mut ids: impl Iterator<Item = LogId>,
) -> Option<(LogId, LogId)> {
    let metrics = raft.metrics();
    let now = metrics.borrow_watched();
    let (term, committed) = (now.current_term, now.local_committed);
    drop(now);
    // A deposed leader may lack entries that were committed since. openraft rejects it because of its term.
    let own = committed.filter(|_| vote.leader_id.term >= term)?;
    ids.find(|other| !fits(own, *other)).map(|other| (own, other))
}

/// Returns whether one log can contain both ids.
fn fits(one: LogId, other: LogId) -> bool {
    let by_term = other.leader_id.term.cmp(&one.leader_id.term);
    (by_term == Ordering::Equal || by_term == other.index.cmp(&one.index)) && !differ_by_restore(&one, &other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    /// I5: applied entries are never silently skipped or replaced.
    #[test]
    fn an_id_of_another_history_is_recognised() {
        let own = log_id(3, 20);
        for (term, index) in [(1, 2), (3, 2), (2, 19), (3, 20), (3, 21), (5, 21), (5, 90)] {
            assert!(fits(own, log_id(term, index)), "{term} {index}");
        }
        for (term, index) in [(4, 2), (4, 19), (2, 20), (4, 20), (2, 21), (1, 90)] {
            assert!(!fits(own, log_id(term, index)), "{term} {index}");
        }
        let restored = log_id(2, crate::consensus::adopted::RESTORED.end);
        assert!(fits(restored, log_id(3, restored.index + 1_000_000)));
        assert!(!fits(
            restored,
            log_id(3, crate::consensus::adopted::position(2, 9, 1).unwrap())
        ));
    }
}
