//! Clients that use locks in the same way as clients of etcd. The first in the queue holds the lock, and writes its fencing
//! token.

use std::ops::ControlFlow;

use concord_checks::locks::{FENCED, LOCK};
use concord_checks::random::Random;
use concord_core::ids::Revision;
use concord_core::{Key, Lifetime, PutItem, Value};
use concord_raft::node::Node;
use concord_raft::read::ReadConsistency;
use tokio::time::sleep;

use super::contender::{Contender, LOOKS, Standing};
use super::{Clients, StoreLike};
use crate::planted::mutant;

impl Clients {
    /// Runs one client that acquires and releases locks, until its node stops or all clients are stopped.
    pub(super) async fn run_locker<M: StoreLike>(self, node: Node<M>, mut random: Random) {
        while !self.are_stopped() {
            sleep(random.millis(0..200)).await;
            if self.take_lock(&node, &mut random).await.is_break() {
                return;
            }
        }
    }

    async fn take_lock<M: StoreLike>(&self, node: &Node<M>, random: &mut Random) -> ControlFlow<()> {
        let name = random.index(2);
        let Some(locker) = self.contender(node, &format!("{LOCK}{name}/"), random).await? else {
            return ControlFlow::Continue(());
        };
        locker.join().await?;
        if let Some(token) = locker.wait_for_lock(random).await? {
            self.trace.mark("lock taken");
            let fenced = Key::new(format!("{FENCED}{name}")).expect("a short key");
            locker.hold(token, &fenced, random).await?;
        }
        locker.leave(random).await
    }
}

impl<M: StoreLike> Contender<'_, M> {
    /// Waits until a linearizable read shows that it is first. Returns the fencing token.
    async fn wait_for_lock(&self, random: &mut Random) -> ControlFlow<(), Option<Revision>> {
        for _ in (0..LOOKS).take_while(|_| !self.clients.are_stopped()) {
            let level = *random.pick(&[ReadConsistency::Strong, ReadConsistency::Leader]);
            let keys = vec![self.key.clone()];
            let (published, flow) = self.clients.read_all(self.node, level, keys).await;
            flow?;
            match published.map(|published| self.standing(&published.view)) {
                Some(Standing::First(token)) => return ControlFlow::Continue(Some(token)),
                Some(Standing::Absent) => break,
                Some(Standing::Waiting) | None => {}
            }
            self.keep_alive(random).await?;
            sleep(random.millis(1..self.ttl_ms / 2)).await;
        }
        ControlFlow::Continue(None)
    }

    /// Writes its token several times. The pauses may be longer than the TTL of its lease.
    async fn hold(&self, token: Revision, fenced: &Key, random: &mut Random) -> ControlFlow<()> {
        for _ in (0..random.within(1..4)).take_while(|_| !self.clients.are_stopped()) {
            let fence = (!mutant!("holder-writes-without-its-token")).then_some(token);
            let item = PutItem {
                key: fenced.clone(),
                value: Value::text(token.to_string()).into(),
                lifetime: Lifetime::Forever,
            };
            if self.put_if(fence, item).await? == Some(Err(())) {
                self.clients.trace.mark("lock lost");
                break;
            }
            self.keep_alive(random).await?;
            sleep(random.millis(1..self.ttl_ms * 2)).await;
        }
        ControlFlow::Continue(())
    }
}
