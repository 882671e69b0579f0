//! `concord lock`: runs a command while holding a lock.

use serde_json::json;

use crate::args::LockArgs;
use crate::commands::recipes::hold::{self, Ended};
use crate::error::CliError;
use crate::session::Session;
use concord_client::HeldLease;

/// `concord lock`
pub(crate) async fn lock(session: &Session, args: &LockArgs) -> Result<(), CliError> {
    let lease = hold::take(session, &args.hold).await?;
    let outcome = run(session, &lease, args).await;
    // If this fails, the lease expires after its TTL.
    lease.revoke().await.ok();
    match outcome? {
        0 => Ok(()),
        code => Err(CliError::Exited(code)),
    }
}

async fn run(session: &Session, lease: &HeldLease, args: &LockArgs) -> Result<u8, CliError> {
    let path = hold::path("locks", &args.name);
    let owner = args.owner.clone().unwrap_or_default();
    match hold::acquire(session, lease, &path, json!({ "owner": owner }), &args.hold).await? {
        Ended::Done(held) => hold::run(lease, held, &args.command, "LOCK", args.hold.grace).await,
        Ended::Interrupted(kind) => Err(hold::interrupted(kind)),
        Ended::Lost => Err(CliError::Request {
            code: "lease_not_found",
            message: format!(
                "lost the place in the queue for {}: the cluster was unreachable for too long",
                args.name
            ),
        }),
    }
}
