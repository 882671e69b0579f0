//! The return of a member whose log has filled its disk, once the state of the cluster fits there.
//!
//! ```text
//!   member: cannot free its disk ──▶ leader: the state fits, and the others have all entries ──▶ commits it as a learner
//!   member: deletes its files, and returns like a damaged member (`lifecycle/repair.rs`)  ◀──────────────┘
//! ```
//!
//! I13: no commit depends on a learner, and the next directory has another store id, so no vote of the old one is its own. The
//! owner of the node carries the question to the leader.

use concord_core::ids::NodeId;
use concord_core::machine::Machine;

use super::Node;
use crate::blocking::Blocking;
use crate::error::MembershipError;
use crate::phase::Phase;
use crate::phase::next_start::{NextStart, Restart};

/// An empty disk must hold this many snapshots of the state: two, and the log between them.
const SNAPSHOTS_NEEDED: u64 = 3;
/// What it needs in addition: the smallest segments, and the reserve.
const BASE_BYTES: u64 = 8 << 20;
/// More than the next identity needs, before the old files are deleted.
const IDENTITY_SPACE_BYTES: usize = 16 << 10;

impl<M: Machine> Node<M> {
    /// Lets the leader prepare the return of a member with a disk of `disk_bytes`. After a success, the member has no vote,
    /// and may call [`Node::discard_files`].
    ///
    /// # Errors
    ///
    /// Why the member must keep its files for now.
    #[doc(hidden)]
    pub async fn release_member(
        &self,
        node: NodeId,
        store_id: u128,
        disk_bytes: u64,
    ) -> Result<(), MembershipError> {
        let (engine, backlog) = (&self.inner.engine, &self.inner.engine.backlog);
        let refused = |reason: &str| MembershipError::Invalid {
            reason: reason.to_owned(),
        };
        let snapshots_bytes = backlog.next_snapshot_bytes().saturating_mul(SNAPSHOTS_NEEDED);
        if snapshots_bytes.saturating_add(BASE_BYTES) > disk_bytes {
            return Err(refused("the state does not fit its disk"));
        }
        let sent_bytes = match engine.metrics().purged {
            Some(_) => backlog.snapshot_bytes().saturating_add(backlog.bytes()),
            None => self.inner.log.kept_bytes(),
        };
        if sent_bytes > disk_bytes / 2 {
            self.shorten_transfer().await;
            return Err(refused("the leader first takes a snapshot"));
        }
        self.inner.members.demote_for_return(node, store_id).await
    }

    /// Requests a snapshot, and makes sure that an empty member gets it instead of the whole log.
    async fn shorten_transfer(&self) {
        let engine = &self.inner.engine;
        engine.backlog.outdate_snapshot();
        let taken = engine.backlog.snapshot_index();
        if taken == 0 || engine.metrics().purged.is_some() {
            return;
        }
        if let Some(first) = self.inner.spare_unread(taken, Some(1)) {
            engine.backlog.retention().give_up(first);
            let raft = engine.raft.clone();
            // The member asks again.
            drop(
                engine
                    .tasks
                    .scope(async move { raft.trigger().purge_log(first).await })
                    .await,
            );
        }
    }

    /// Returns whether the settings allow [`Node::discard_files`], and the disk has the little space that it needs.
    #[doc(hidden)]
    pub async fn may_discard_files(&self) -> bool {
        if !self
            .inner
            .formation
            .directory()
            .is_some_and(|directory| directory.may_return())
        {
            return false;
        }
        let store = self.inner.engine.snapshots.clone();
        let probe = move || store.receive()?.write(&vec![0; IDENTITY_SPACE_BYTES]);
        Blocking::new(self.inner.config.host).run(probe).await.is_ok()
    }

    /// Stops the node with [`StopReason::Restart`](crate::StopReason::Restart). Its shutdown deletes its log and snapshots,
    /// and its next start gets all data from the cluster. The leader must just have [released](Node::release_member) it.
    #[doc(hidden)]
    pub fn discard_files(&self, was_voter: bool) {
        let (formation, membership) = (&self.inner.formation, self.inner.engine.membership());
        let own = formation.identity();
        let others = membership
            .nodes()
            .filter(|(id, peer)| **id != own.node_id.get() && !peer.address.is_empty());
        let next = NextStart::Discard {
            was_voter: was_voter || formation.was_voter(),
            addresses: others.map(|(_, peer)| peer.address.clone()).collect(),
        };
        let reason = "the files of this node have filled its disk: it deletes them, and gets all data from its cluster again";
        let reason = reason.to_owned();
        formation.restart_from(|phase| matches!(phase, Phase::Member), Restart { reason, next });
    }
}
