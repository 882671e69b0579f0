//! Candidates and observers of one election. They take the same steps as those of `concord-kv`.
//!
//! A candidate waits in the view of its own node, which may be stale. As the leader, it proclaims new values. An observer
//! reads all candidates once, and then follows their changes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use concord_checks::elections::{ELECTION, LEADS};
use concord_checks::history::Sighting;
use concord_checks::random::Random;
use concord_core::ids::Revision;
use concord_core::{Direction, KeyRange, ReadView, Record, RecordRef, ViewError};
use concord_raft::node::Node;
use concord_raft::read::ReadConsistency;
use tokio::time::sleep;

use super::contender::{Contender, LOOKS, Standing};
use super::{Clients, StoreLike};
use crate::planted::mutant;

/// The chance in percent that an operator deletes the key of a leader before it proclaims a value.
const DEPOSED_PERCENT: u64 = 20;

impl Clients {
    /// Runs one candidate, until its node stops or all clients are stopped.
    pub(super) async fn run_candidate<M: StoreLike>(self, node: Node<M>, mut random: Random) {
        while !self.are_stopped() {
            sleep(random.millis(0..200)).await;
            if self.campaign(&node, &mut random).await.is_break() {
                return;
            }
        }
    }

    async fn campaign<M: StoreLike>(&self, node: &Node<M>, random: &mut Random) -> ControlFlow<()> {
        let Some(candidate) = self.contender(node, ELECTION, random).await? else {
            return ControlFlow::Continue(());
        };
        if let Some(token) = candidate.join().await?
            && candidate.wait_for_office(token, random).await?
        {
            self.trace.mark("candidate elected");
            candidate.lead(token, random).await?;
        }
        candidate.leave(random).await
    }

    /// Runs one observer, until its node stops or all clients are stopped.
    pub(super) async fn run_observer<M: StoreLike>(self, node: Node<M>, mut random: Random) {
        let observer = random.bits();
        let mut known: Option<Candidates> = None;
        while !self.are_stopped() {
            sleep(random.millis(1..300)).await;
            known = if let Some(known) = known {
                known.follow(&node.published().view)
            } else {
                let (published, flow) = self.read_all(&node, ReadConsistency::Strong, Vec::new()).await;
                if flow.is_break() {
                    return;
                }
                published.map(|published| Candidates::read(&published.view))
            };
            if let Some(Candidates { revision, by_key }) = &known {
                let leader = by_key.values().min_by_key(|record| record.create_revision);
                self.history.sight(Sighting {
                    observer,
                    revision: revision.get(),
                    leader: leader.cloned(),
                });
            }
        }
    }
}

impl<M: StoreLike> Contender<'_, M> {
    /// Waits until its node has applied its key and shows that it is first. Returns whether it was elected.
    async fn wait_for_office(&self, token: Revision, random: &mut Random) -> ControlFlow<(), bool> {
        for _ in (0..LOOKS).take_while(|_| !self.clients.are_stopped()) {
            let published =
                Some(self.node.published()).filter(|published| published.view.revision() >= token);
            match published.map(|published| self.standing(&published.view)) {
                Some(Standing::First(_)) => return ControlFlow::Continue(true),
                Some(Standing::Absent) => break,
                Some(Standing::Waiting) | None => {}
            }
            self.keep_alive(random).await?;
            sleep(random.millis(1..self.ttl_ms / 2)).await;
        }
        ControlFlow::Continue(false)
    }

    /// Proclaims several values. Meanwhile, its lease may expire, or an operator may delete its key.
    async fn lead(&self, token: Revision, random: &mut Random) -> ControlFlow<()> {
        for _ in (0..random.within(1..4)).take_while(|_| !self.clients.are_stopped()) {
            if random.chance(DEPOSED_PERCENT) {
                self.delete().await?;
            }
            let fence = (!mutant!("deposed-leader-proclaims")).then_some(token);
            let item = self.own_item(&format!("{LEADS}{token}"));
            if self.put_if(fence, item).await? == Some(Err(())) {
                self.clients.trace.mark("elected candidate deposed");
                break;
            }
            self.keep_alive(random).await?;
            sleep(random.millis(1..self.ttl_ms)).await;
        }
        ControlFlow::Continue(())
    }
}

/// The candidates at a revision, as an observer knows them.
struct Candidates {
    revision: Revision,
    by_key: BTreeMap<Vec<u8>, Record>,
}

impl Candidates {
    fn read(view: &ReadView) -> Self {
        let all = KeyRange::prefix(ELECTION);
        let records = view.records(&all, Direction::Ascending);
        Self {
            revision: view.revision(),
            by_key: records
                .map(|record| (record.key().to_vec(), owned(record)))
                .collect(),
        }
    }

    /// Applies the changes up to the revision of a view. Returns `None` if some of them are compacted.
    fn follow(mut self, view: &ReadView) -> Option<Self> {
        let changes = match view.changes(self.revision) {
            Ok(changes) => changes,
            Err(ViewError::Compacted { .. }) => return None,
            Err(error) => panic!("an observer cannot read: {error}"),
        };
        for change in changes.filter(|change| change.key().starts_with(ELECTION.as_bytes())) {
            match change.record() {
                Some(record) => self.by_key.insert(change.key().to_vec(), owned(record)),
                None => self.by_key.remove(change.key()),
            };
        }
        self.revision = view.revision();
        Some(self)
    }
}

fn owned(record: RecordRef<'_>) -> Record {
    record.to_record().expect("no value is damaged here")
}
