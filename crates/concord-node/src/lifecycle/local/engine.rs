//! The calls that contain most of the consensus engine.
//!
//! The compiler generates the code of an async or generic function in the crates that use it, again for each of them. These
//! functions are neither, so the engine is compiled once, in this crate, and not in each program and test that uses a node.

use concord_core::Store;
use concord_core::ids::NodeId;
use concord_raft::node::{Node, SnapshotError};
use concord_raft::{ChoicePlan, MembershipError, RecoveryPlan};
use futures::future::{BoxFuture, FutureExt as _};

/// A running change of the membership.
pub(super) type Change<T> = BoxFuture<'static, Result<T, MembershipError>>;

#[inline(never)]
pub(super) fn add_learner(node: Node<Store>, address: String) -> Change<NodeId> {
    async move { node.add_learner(address).await }.boxed()
}

#[inline(never)]
pub(super) fn promote(node: Node<Store>, member: NodeId) -> Change<()> {
    async move { node.promote(member).await }.boxed()
}

#[inline(never)]
pub(super) fn remove(node: Node<Store>, member: NodeId) -> Change<()> {
    async move { node.remove(member).await }.boxed()
}

#[inline(never)]
pub(super) fn replace(node: Node<Store>, leaving: NodeId, joining: NodeId) -> Change<()> {
    async move { node.replace(leaving, joining).await }.boxed()
}

#[inline(never)]
pub(super) fn transfer_leadership(node: Node<Store>, to: Option<NodeId>) -> Change<()> {
    async move { node.transfer_leadership(to).await }.boxed()
}

#[inline(never)]
pub(super) fn set_voters(node: Node<Store>, count: Option<u8>) -> Change<()> {
    async move { node.set_voters(count).await }.boxed()
}

#[inline(never)]
pub(super) fn leave(node: Node<Store>) -> Change<()> {
    async move { node.leave().await }.boxed()
}

#[inline(never)]
pub(super) fn plan_recovery(node: Node<Store>) -> Change<RecoveryPlan> {
    async move { node.plan_recovery().await }.boxed()
}

#[inline(never)]
pub(super) fn recover(node: Node<Store>, plan: RecoveryPlan) -> Change<RecoveryPlan> {
    async move { node.recover(plan).await }.boxed()
}

#[inline(never)]
pub(super) fn plan_choice(node: Node<Store>) -> Change<ChoicePlan> {
    async move { node.plan_choice().await }.boxed()
}

#[inline(never)]
pub(super) fn choose(
    node: Node<Store>,
    plan: ChoicePlan,
    keep: u128,
    confirmed: Option<String>,
) -> Change<u128> {
    async move { node.choose(plan, keep, confirmed.as_deref()).await }.boxed()
}

#[inline(never)]
pub(super) fn snapshot(node: Node<Store>) -> BoxFuture<'static, Result<(), SnapshotError>> {
    async move { node.try_snapshot().await }.boxed()
}

#[inline(never)]
pub(super) fn is_working(node: Node<Store>) -> BoxFuture<'static, bool> {
    async move { node.is_working().await }.boxed()
}
