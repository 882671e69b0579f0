//! Requests for a lock or an election that have an idempotency key instead of a lease.
//!
//! All copies of such a request use one lease, and so one place in the queue. The cluster grants this lease once for
//! the key, so a copy that arrives after the lease has ended acquires nothing.
//!
//! One copy may report success while another one gives up. So no copy revokes the lease, and a copy deletes the place
//! only while an earlier client is still in front of it.

use std::time::Duration;

use axum::http::HeaderValue;
use concord_core::ids::{LeaseId, Revision};
use concord_kv::interface::recipes::{Application, within};
use concord_kv::lease::HeldLease;
use concord_kv::txn::key;
use concord_kv::{Concord, Error, ErrorKind};
use sha2::{Digest as _, Sha256};

/// Returns the lease and the fencing token if the request holds the name within `wait`.
pub(super) async fn take(
    concord: &Concord,
    mut application: Application,
    name: &HeaderValue,
    wait: Duration,
) -> Result<Option<(LeaseId, Revision)>, Error> {
    application.check_hold().await?;
    let lease = lease_of(concord, &application, name).await?;
    application.lease = Some(lease);
    concord
        .lease_grant(application.ttl)
        .id(lease)
        .idempotency_key(name)
        .await?;
    match acquire(concord, &application, lease, wait).await {
        Ok(token) => Ok(token.map(|token| (lease, token))),
        Err(error) if error.kind() == ErrorKind::LeaseNotFound => {
            let message = "the request with this idempotency key has ended and holds nothing: use a new key to \
                           try again";
            Err(Error::new(ErrorKind::ConditionFailed, message))
        }
        Err(error) => Err(error),
    }
}

/// Derives the id of the lease from the request. Another request under the same key asks for another id, which the
/// cluster reports as a conflict.
async fn lease_of(
    concord: &Concord,
    application: &Application,
    name: &HeaderValue,
) -> Result<LeaseId, Error> {
    let caller = concord.whoami().await?.principal;
    let (place, value) = (application.place.clone()?.prefix(), application.value.clone()?);
    let mut hash = Sha256::new();
    for part in [
        caller.as_bytes(),
        name.as_bytes(),
        place.as_bytes(),
        value.bytes(),
    ] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let number = hash
        .finalize()
        .iter()
        .fold(0, |number, byte| (number << 8) | u64::from(*byte));
    // Programs that read JSON can represent 53 bits exactly.
    Ok(LeaseId::new((number >> 11).max(1)))
}

async fn acquire(
    concord: &Concord,
    application: &Application,
    lease: LeaseId,
    wait: Duration,
) -> Result<Option<Revision>, Error> {
    // An earlier copy may have granted the lease a while ago.
    let held = concord.hold_lease(lease).await?;
    if wait.is_zero() {
        return Ok(application.try_alone().await?.map(|claim| claim.token()));
    }
    let claim = tokio::select! {
        biased; // an acquired name counts, also if the lease is lost at the same moment
        claim = within(wait, application.wait_alone()) => claim?,
        ended = ended(&held) => return Err(ended),
    };
    match claim {
        Some(claim) => Ok(Some(claim.token())),
        None => leave(concord, application, lease).await,
    }
}

/// Waits until the lease has ended, or the node no longer renews it.
async fn ended(lease: &HeldLease) -> Error {
    loop {
        if let Err(error) = lease.renewed().await {
            return error;
        }
    }
}

/// Leaves the queue. Returns the fencing token instead if the request has become the holder in the meantime.
pub(super) async fn leave(
    concord: &Concord,
    application: &Application,
    lease: LeaseId,
) -> Result<Option<Revision>, Error> {
    loop {
        let line = application.line().await?;
        let mine = line.holders.iter().find(|holder| holder.lease == lease);
        let (Some(mine), Some(first)) = (mine, line.holders.first()) else {
            return Ok(None);
        };
        if first.lease == lease {
            return Ok(Some(mine.token));
        }
        let is_behind = key(&first.key).create_revision().is(first.token);
        if concord
            .txn()
            .when(is_behind)
            .then(key(&mine.key).delete())
            .await?
            .succeeded
        {
            return Ok(None);
        }
    }
}
