//! The recovery of a cluster on its running nodes, and the choice between two: who may begin them, and the wait for their end.

use concord_audit::AdminRequest;
use concord_auth::AdminAction;
use concord_core::Store;
use concord_core::clusters::ClusterChoice;
use concord_core::ids::NodeId;
use concord_raft::{Node, RecoveryPlan};
use tokio::time::Instant;

use super::{LocalNode, engine};
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::requests::authorizer::Caller;

impl LocalNode {
    /// Returns how a cluster without a quorum is recovered. If `is_confirmed`, recovers it, and waits until this node is ready.
    /// With a `survivor`, it recovers only from the log of that node. With `discards_newer`, it gives up the writes of the
    /// archive and of read replicas that the survivor lacks.
    #[doc(hidden)]
    pub async fn recover_cluster_from(
        &self,
        is_confirmed: bool,
        survivor: Option<NodeId>,
        discards_newer: bool,
    ) -> Result<RecoveryPlan, Error> {
        let deadline = Instant::now() + limits::CHANGE_TIMEOUT;
        let change = if is_confirmed { "recover" } else { "plan_recovery" };
        let mut facts = vec![("change", change.to_owned().into())];
        facts.extend(discards_newer.then(|| ("discard_newer", 1_u64.into())));
        let request = AdminRequest {
            action: AdminAction::ChangeMembers,
            facts,
        };
        let recover = async |node: Node<Store>| {
            let plan = engine::plan_recovery(node.clone()).await?;
            self.check_has_token(plan.requires_tokens)?;
            if !is_confirmed {
                return Ok(plan);
            }
            let mut plan = survivor.into_iter().fold(plan, RecoveryPlan::with_survivor);
            if discards_newer {
                plan = plan.discarding_newer();
            }
            let plan = engine::recover(node, plan).await?;
            let is_recovered = |node: &Node<Store>| node.cluster_id().is_some_and(|id| plan.leads_to(id));
            let begun = format!("node {} has begun the recovery", plan.survivor);
            self.await_successor(is_recovered, &begun, deadline).await?;
            Ok(plan)
        };
        self.service()
            .administer_without_quorum(self.caller(), request, recover)
            .await
    }

    /// Compares the clusters that this node finds. With `keep`, continues that one, and waits until this node is ready in it.
    #[doc(hidden)]
    pub async fn choose_cluster(
        &self,
        keep: Option<String>,
        plan: Option<String>,
    ) -> Result<ClusterChoice, Error> {
        let deadline = Instant::now() + limits::CHANGE_TIMEOUT;
        let change = if keep.is_some() { "choose" } else { "plan_choice" };
        // A caller without the right is refused first, whatever it has sent.
        let keep = keep.as_deref().map(parse_cluster_id).transpose();
        let named = keep.as_ref().ok().copied().flatten();
        let mut facts = vec![("change", change.to_owned().into())];
        facts.extend(named.map(|keep| ("cluster", format!("{keep:032x}").into())));
        let request = AdminRequest {
            action: AdminAction::ChangeMembers,
            facts,
        };
        let choose = async |node: Node<Store>| {
            let keep = keep?;
            if keep.is_none() && plan.is_some() {
                return Err(Error::invalid_request("a plan needs the cluster to keep"));
            }
            let found = engine::plan_choice(node.clone()).await?;
            self.check_has_token(found.requires_tokens())?;
            let mut shown = found.shown();
            if let Some(keep) = keep {
                shown.warnings = found.warnings_after(keep, plan.as_deref());
                let kept = engine::choose(node, found, keep, plan).await?;
                let begun = format!("cluster {kept:032x} was chosen");
                let id = self
                    .await_successor(|node| node.continues(kept), &begun, deadline)
                    .await?;
                shown.continued_as = Some(format!("{id:032x}"));
            }
            Ok(shown)
        };
        self.service()
            .administer_without_quorum(self.caller(), request, choose)
            .await
    }

    /// This node may have no data, or may have missed the change that requires tokens.
    fn check_has_token(&self, requires_tokens: bool) -> Result<(), Error> {
        if requires_tokens && matches!(self.caller(), Caller::Anonymous) {
            let message = "this cluster requires a token: send that of an administrator to a node with data";
            return Err(Error::new(ErrorKind::Unauthorized, message));
        }
        Ok(())
    }

    /// Waits until this node is ready in the expected cluster. Returns its id.
    async fn await_successor(
        &self,
        is_expected: impl Fn(&Node<Store>) -> bool,
        begun: &str,
        deadline: Instant,
    ) -> Result<u128, Error> {
        loop {
            let node = self.service().node().clone();
            let status = node.status();
            let unready = self.readiness_of(&status).reason();
            if let Some(id) = status
                .cluster_id
                .filter(|_| unready.is_none() && is_expected(&node))
            {
                return Ok(id);
            }
            if Instant::now() >= deadline || self.running().is_stopping() || self.stopped().borrow().is_some()
            {
                let message = format!(
                    "{begun}, but this node is not ready yet: {}. Wait with `concord ready --wait 10m`, or read the log of \
                     the node that recovers the cluster. If that node has failed, repeat the command",
                    unready.unwrap_or_default()
                );
                return Err(Error::new(ErrorKind::OutcomeUnknown, message));
            }
            tokio::time::sleep(limits::READY_POLL_INTERVAL).await;
        }
    }
}

fn parse_cluster_id(text: &str) -> Result<u128, Error> {
    let is_whole = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = u128::from_str_radix(text, 16).ok().filter(|_| is_whole);
    id.ok_or_else(|| {
        Error::invalid_request("the cluster to keep is unknown: its id has 32 hexadecimal digits")
    })
}
