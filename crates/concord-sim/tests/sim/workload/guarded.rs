//! Clients whose writes are authorized by the policy of their node. This policy may be stale, and other clients change it
//! before the write arrives.

use std::ops::ControlFlow;

use bytes::Bytes;
use concord_checks::guards::GUARDED;
use concord_checks::history::Answer;
use concord_checks::random::Random;
use concord_core::{
    Command, Guard, Key, Lifetime, PolicyChange, PolicyEdit, PrincipalId, Rejection, Reply, Value,
};
use concord_raft::node::Node;
use tokio::time::sleep;

use super::{Clients, StoreLike};

impl Clients {
    /// Runs one such client until its node stops or all clients are stopped.
    pub(super) async fn run_guarded<M: StoreLike>(self, node: Node<M>, mut random: Random) {
        while !self.are_stopped() {
            sleep(random.millis(0..self.workload.think_ms)).await;
            if self.write_guarded(&node, &mut random).await.is_break() {
                return;
            }
        }
    }

    async fn write_guarded<M: StoreLike>(&self, node: &Node<M>, random: &mut Random) -> ControlFlow<()> {
        let policy = node.published().view.policy_revision();
        // The policy can change between the authorization and the write.
        sleep(random.millis(0..20)).await;
        let command = if random.chance(20) {
            revoke(policy, random)
        } else {
            let is_limited = self.workload.data.max_ops_per_sec.is_some();
            write(policy, is_limited, random)
        };
        let (answer, flow) = self.send(node, command).await;
        if let Answer::Reply(Reply::Rejected(Rejection::PolicyChanged { .. })) = answer {
            self.trace.mark("rejected: the policy has changed");
        }
        flow
    }
}

fn revoke(policy: u64, random: &mut Random) -> Command {
    let edit = PolicyEdit {
        key: Bytes::from_static(b"token"),
        record: random.chance(50).then(|| Bytes::from_static(b"rights")),
    };
    Command::EditPolicy(PolicyChange::new(policy, vec![edit]))
}

fn write(policy: u64, is_limited: bool, random: &mut Random) -> Command {
    let guard = Guard {
        policy_revision: policy,
        expires_at: None,
        principal: PrincipalId::new(b"writer").expect("a short id"),
        is_confined: false,
        tenant: is_limited.then(|| Bytes::from_static(GUARDED.trim_end_matches(':').as_bytes())),
    };
    let put = Command::Put {
        key: Key::new(format!("{GUARDED}{}", random.index(2))).expect("a short key"),
        value: Value::text(policy.to_string()).into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    let command = Box::new(put);
    Command::Guarded { guard, command }
}
