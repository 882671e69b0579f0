//! The recovery of a cluster on its running nodes: who may begin it, and the wait for its end.

use concord_audit::AdminRequest;
use concord_auth::AdminAction;
use concord_core::Store;
use concord_core::ids::NodeId;
use concord_raft::{Node, RecoveryPlan};
use tokio::time::Instant;

use super::{LocalNode, engine};
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::requests::authorizer::Caller;

impl LocalNode {
    /// Returns how a cluster without a quorum is recovered. If `is_confirmed`, recovers it, and waits until this node is ready.
    pub async fn recover_cluster(&self, is_confirmed: bool) -> Result<RecoveryPlan, Error> {
        self.recover_cluster_from(is_confirmed, None).await
    }

    /// Does the same, but recovers only from the log of `survivor`, if that is set.
    #[doc(hidden)]
    pub async fn recover_cluster_from(
        &self,
        is_confirmed: bool,
        survivor: Option<NodeId>,
    ) -> Result<RecoveryPlan, Error> {
        let deadline = Instant::now() + limits::CHANGE_TIMEOUT;
        let change = if is_confirmed { "recover" } else { "plan_recovery" };
        let request = AdminRequest {
            action: AdminAction::ChangeMembers,
            facts: vec![("change", change.to_owned().into())],
        };
        let recover = async |node: Node<Store>| {
            let plan = engine::plan_recovery(node.clone()).await?;
            // This node may have no data, or may have missed the change that requires tokens.
            if plan.requires_tokens && matches!(self.caller(), Caller::Anonymous) {
                let message =
                    "this cluster requires a token: send that of an administrator to a node with data";
                return Err(Error::new(ErrorKind::Unauthorized, message));
            }
            if !is_confirmed {
                return Ok(plan);
            }
            let plan = survivor.into_iter().fold(plan, RecoveryPlan::with_survivor);
            let plan = engine::recover(node, plan).await?;
            self.await_recovery(&plan, deadline).await.map(|()| plan)
        };
        self.service()
            .administer_without_quorum(self.caller(), request, recover)
            .await
    }

    async fn await_recovery(&self, plan: &RecoveryPlan, deadline: Instant) -> Result<(), Error> {
        loop {
            let status = self.service().node().status();
            let unready = self.readiness_of(&status).reason();
            if unready.is_none() && status.cluster_id.is_some_and(|id| plan.leads_to(id)) {
                return Ok(());
            }
            if Instant::now() >= deadline || self.running().is_stopping() || self.stopped().borrow().is_some()
            {
                let message = format!(
                    "node {} has begun the recovery, but this node is not ready yet: {}. Wait with `concord ready --wait \
                     10m`, or read the log of that node",
                    plan.survivor,
                    unready.unwrap_or_default()
                );
                return Err(Error::new(ErrorKind::OutcomeUnknown, message));
            }
            tokio::time::sleep(limits::READY_POLL_INTERVAL).await;
        }
    }
}
