//! Reports changes of the vote, the role, the leader and the membership.
//!
//! openraft's server metrics also have the time of the leader's last message, so they change with every entry that a
//! follower receives. Many tasks wait for the other fields. One task in the group of the consensus compares them, and
//! wakes those tasks only if one of these fields has changed.

use concord_core::machine::Machine;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::tasks::TaskGroup;
use crate::types::TypeConfig;

/// Returns a channel that signals each change, and closes when openraft has ended.
pub(super) fn subscribe<M: Machine>(
    tasks: &TaskGroup,
    mut metrics: WatchReceiverOf<TypeConfig<M>, RaftServerMetrics<TypeConfig<M>>>,
) -> watch::Receiver<()> {
    let (sender, receiver) = watch::channel(());
    let mut seen = metrics.borrow_and_update().clone();
    tasks.spawn(async move {
        while metrics.changed().await.is_ok() {
            let now = metrics.borrow_and_update();
            seen.last_leader_contact = now.last_leader_contact;
            if seen != *now {
                seen = now.clone();
                sender.send_replace(());
            }
        }
    });
    receiver
}
