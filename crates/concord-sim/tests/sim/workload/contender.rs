//! A place in the queue of a lock or an election: a key with a lease. The oldest key is first, and its creation revision is
//! the fencing token.

use std::ops::ControlFlow;

use concord_checks::history::{Acquired, Answer};
use concord_checks::random::Random;
use concord_core::ids::{LeaseId, Millis, Revision};
use concord_core::{
    Command, Compare, Direction, Key, KeyRange, Keys, Lifetime, Operation, Operator, PutItem, ReadView,
    Reply, Test, Txn, Value,
};
use concord_raft::node::Node;

use super::{Clients, StoreLike};

/// How often a client checks whether it is first, before it stops waiting.
pub(super) const LOOKS: u64 = 20;

/// A client that waits in a queue or is the first one.
pub(super) struct Contender<'a, M: StoreLike> {
    pub(super) clients: &'a Clients,
    pub(super) node: &'a Node<M>,
    queue: KeyRange,
    pub(super) key: Key,
    pub(super) lease: LeaseId,
    pub(super) ttl_ms: u64,
}

/// What a view shows of a contender.
pub(super) enum Standing {
    /// It is first, with this token.
    First(Revision),
    Waiting,
    /// It has no key, for example because its lease has expired.
    Absent,
}

impl Clients {
    /// Takes a lease for a place in the queue with this prefix. Returns `None` if the lease was not granted.
    pub(super) async fn contender<'a, M: StoreLike>(
        &'a self,
        node: &'a Node<M>,
        prefix: &str,
        random: &mut Random,
    ) -> ControlFlow<(), Option<Contender<'a, M>>> {
        let ttl_ms = random.within(100..2_000);
        let grant = Command::LeaseGrant {
            lease: LeaseId::default(),
            ttl: Millis::new(ttl_ms),
        };
        let (answer, flow) = self.send(node, grant).await;
        flow?;
        let Answer::Reply(Reply::LeaseGranted { lease, .. }) = answer else {
            return ControlFlow::Continue(None);
        };
        ControlFlow::Continue(Some(Contender {
            clients: self,
            node,
            queue: KeyRange::prefix(prefix.to_owned()),
            key: Key::new(format!("{prefix}{lease}")).expect("a short key"),
            lease,
            ttl_ms,
        }))
    }
}

impl<M: StoreLike> Contender<'_, M> {
    /// Creates its key. Returns the token, if the answer shows it.
    pub(super) async fn join(&self) -> ControlFlow<(), Option<Revision>> {
        let written = self.put_if(Some(Revision::default()), self.own_item("")).await?;
        ControlFlow::Continue(written.and_then(Result::ok))
    }

    /// Returns a put of its own key.
    pub(super) fn own_item(&self, text: &str) -> PutItem {
        PutItem {
            key: self.key.clone(),
            value: Value::text(text.to_owned()).into(),
            lifetime: Lifetime::Lease(self.lease),
        }
    }

    /// Writes, with a token only if its key was created at that revision. Returns the revision of the write, `Err` if the
    /// condition did not hold, or `None` for any other answer.
    pub(super) async fn put_if(
        &self,
        token: Option<Revision>,
        item: PutItem,
    ) -> ControlFlow<(), Option<Result<Revision, ()>>> {
        let is_created_at = |token| Compare {
            keys: Keys::One(self.key.clone()),
            test: Test::CreateRevision(Operator::Equal, token),
        };
        let write = Command::Txn(Txn {
            compares: token.map(is_created_at).into_iter().collect(),
            success: vec![Operation::Put {
                item,
                return_previous: false,
            }],
            failure: Vec::new(),
        });
        let (answer, flow) = self.clients.send(self.node, write).await;
        flow?;
        let Answer::Reply(Reply::Txn { revision, outcome }) = answer else {
            return ControlFlow::Continue(None);
        };
        ControlFlow::Continue(Some(outcome.succeeded.then_some(revision).ok_or(())))
    }

    /// Looks for its key in a view. If it is first, the history records that.
    pub(super) fn standing(&self, view: &ReadView) -> Standing {
        let contenders = view.records(&self.queue, Direction::Ascending);
        let oldest = contenders.min_by_key(|record| record.create_revision());
        match oldest.filter(|oldest| oldest.key() == self.key.as_bytes()) {
            Some(own) => {
                self.clients.history.acquire(Acquired {
                    lock: self.queue.start().to_vec(),
                    key: self.key.as_bytes().to_vec(),
                    token: own.create_revision().get(),
                    revision: view.revision().get(),
                });
                Standing::First(own.create_revision())
            }
            None if view.contains_key(self.key.as_bytes()) => Standing::Waiting,
            None => Standing::Absent,
        }
    }

    /// Renews its lease, or forgets to.
    pub(super) async fn keep_alive(&self, random: &mut Random) -> ControlFlow<()> {
        if random.chance(50) {
            return ControlFlow::Continue(());
        }
        let keep = Command::LeaseKeepAlive { lease: self.lease };
        self.clients.send(self.node, keep).await.1
    }

    /// Deletes its key. The lease remains.
    pub(super) async fn delete(&self) -> ControlFlow<()> {
        let delete = Command::Delete {
            key: self.key.clone(),
            condition: None,
            return_previous: false,
        };
        self.clients.send(self.node, delete).await.1
    }

    /// Deletes its key, revokes its lease, or lets both expire.
    pub(super) async fn leave(&self, random: &mut Random) -> ControlFlow<()> {
        let revoke = Command::LeaseRevoke { lease: self.lease };
        match random.within(0..3) {
            0 => self.clients.send(self.node, revoke).await.1,
            1 => self.delete().await,
            _ => ControlFlow::Continue(()),
        }
    }
}
