//! Requests for a lock or an election that have a write id.
//!
//! The id covers the grant of the lease and the entry into the queue, so all attempts share one key, and a late one
//! acquires nothing. As in `named`, an attempt whose client disconnects leaves that key for the next one.

use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_kv::interface::recipes::{Application, within};
use concord_kv::interface::with_write_id;
use concord_kv::{Concord, Error, ErrorKind};

use super::{after_write, named};

/// Returns the lease and the fencing token if the request holds the name within `wait`.
pub(super) async fn take(
    concord: &Concord,
    mut application: Application,
    wait: Duration,
) -> Result<Option<(LeaseId, Revision)>, Error> {
    application.check_hold().await?;
    let has_own_lease = application.lease.is_none();
    let lease = match application.lease {
        Some(lease) => lease,
        None => concord.lease_grant(application.ttl).await?.id,
    };
    application.lease = Some(lease);
    let Some(claim) = application.enter_once(!wait.is_zero()).await? else {
        if has_own_lease {
            // No attempt can use it any more. If this fails, the lease expires.
            concord.lease_revoke(lease).await.ok();
        }
        return Ok(None);
    };
    let is_first = async {
        let holders = application.line().await?.holders;
        match holders
            .iter()
            .position(|it| it.lease == lease && it.token == claim.token())
        {
            None => {
                return Err(Error::new(
                    ErrorKind::LeaseNotFound,
                    "it is no longer in the queue",
                ));
            }
            Some(earlier) if earlier == 0 || wait.is_zero() => return Ok(earlier == 0),
            Some(_) => {}
        }
        if !has_own_lease {
            return Ok(within(wait, claim.wait_until_first()).await?.is_some());
        }
        let _renewed = concord.hold_lease(lease).await?;
        Ok(within(wait, claim.wait_until_first()).await?.is_some()
            || named::leave(concord, &application, lease).await?.is_some())
    };
    // To leave the queue twice does no harm, and after a long wait the id would be too old.
    let is_first = with_write_id(None, is_first).await.map_err(after_write)?;
    Ok(is_first.then(|| (lease, claim.token())))
}
