//! Records in the policy that a member has run with `auth.mode = "on"`, so that nodes without a stated mode require
//! tokens too.
//!
//! A member of an earlier release would ignore the record, so it waits for machine version 11. Not here: the effect of
//! the record (`requests::authorizer`).

use std::time::Duration;

use concord_auth::Policy;
use concord_core::ReadView;
use concord_core::version::MachineVersion;
use concord_raft::tasks::spawn_alone;
use concord_raft::{ReadConsistency, Views};
use tokio::time::Instant;

use crate::configuration::config::{AuthMode, Config};
use crate::error::Error;
use crate::lifecycle::local::{LocalNode, WeakNode};
use crate::limits::BOOTSTRAP_PAUSE;
use crate::requests::service::Service;

/// The timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether a node with these settings writes the record.
///
/// A stand-in does not. The directory may still name the tokens of an earlier program, although its application now runs
/// open, and the record would lock all of its clients out.
pub(crate) fn applies(config: &Config) -> bool {
    config.auth == AuthMode::On && !config.run_mode.inherits_auth
}

/// Starts the task, if the mode is on. It ends with the node, or once the record exists.
pub(crate) fn start(node: &LocalNode, config: &Config) {
    if !applies(config) || config.run_mode.only_reads {
        return;
    }
    let mut stopped = node.service().node().stopped();
    let task = run(node.downgrade(), node.service().node().views());
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            () = task => {}
        }
    });
}

async fn run(weak: WeakNode, mut views: Views<ReadView>) {
    while !knows_record(&views.load().view) {
        if !views.changed().await {
            return;
        }
    }
    while let Some(node) = weak.upgrade() {
        match record(node.service()).await {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(%error, "cannot record that the cluster is protected, trying again")
            }
        }
        drop(node);
        tokio::time::sleep(BOOTSTRAP_PAUSE).await;
    }
}

/// Writes the record, unless it exists or the machine version is too old for it.
pub(crate) async fn record(service: &Service) -> Result<(), Error> {
    if Policy::of(&service.node().published().view).is_protected() {
        return Ok(());
    }
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let change = {
            let latest = service.node().read(ReadConsistency::Leader, deadline).await?;
            let policy = Policy::of(&latest.view);
            if policy.is_protected() || !knows_record(&latest.view) {
                return Ok(());
            }
            policy.protect()
        };
        let expected = change.expected;
        match service.edit_own_policy(change, TIMEOUT).await {
            Ok(()) => break,
            // Another change of the policy came first.
            Err(_) if Some(service.policy_revision()) != expected && Instant::now() < deadline => {}
            Err(error) => return Err(error),
        }
    }
    tracing::info!("the cluster is now protected: nodes without auth.mode require tokens too");
    Ok(())
}

fn knows_record(view: &ReadView) -> bool {
    view.version().version >= MachineVersion::ELEVENTH
}
