//! Rejects requests over a tenant's quota before they cost an entry of the log.
//!
//! Quotas are checked when requests are applied, in one order (ADR 14). Such a check costs the cluster as much as a
//! write, so a tenant that continues to write over its quota would slow down other tenants. If the local view has no
//! room for a request, the code of apply therefore runs on a view that the leader has confirmed, and its rejection is
//! the answer. In case of doubt the request is proposed, and apply decides.

use bytes::Bytes;
use concord_auth::Principal;
use concord_core::limits::TXN_PARTS_MAX;
use concord_core::reply::{Quota, Rejection};
use concord_core::request::Request;
use concord_core::view::ReadView;
use concord_core::{Store, Timestamp};
use tokio::time::Instant;

use super::{FRESH, Service, number};
use crate::error::Error;

impl Service {
    /// Whether this node's view suggests that the quota of the caller's tenant rejects the request.
    pub(super) fn may_be_over_quota(&self, principal: &Principal, request: &Bytes) -> bool {
        principal.tenant().is_some_and(|tenant| {
            self.views
                .peek(|latest| self.foreseen(tenant, request, &latest.view).is_some())
        })
    }

    /// Returns the rejection of such a request by a view that the leader has confirmed. `None`: apply decides.
    ///
    /// # Errors
    ///
    /// If the tenant exceeds its request rate. Rejected requests count towards the rate here, as they do in apply.
    pub(super) async fn refused_by_quota(
        &self,
        principal: &Principal,
        request: &Bytes,
        deadline: Instant,
    ) -> Result<Option<Rejection>, Error> {
        let (Some(tenant), Ok(fresh)) = (principal.tenant(), self.node.read(FRESH, deadline).await) else {
            return Ok(None);
        };
        let refusal = self.foreseen(tenant, request, &fresh.view);
        let is_counted = matches!(refusal, None | Some(Rejection::RateLimited { .. }));
        if !is_counted && let Some(limit) = self.rates.limit_of(tenant, &fresh.view) {
            limit.admit(tenant)?;
        }
        Ok(refusal)
    }

    fn foreseen(&self, tenant: &[u8], request: &Bytes, view: &ReadView) -> Option<Rejection> {
        let now = self.authorizer.present(view);
        if !is_tight(view, tenant, request, now) {
            return None;
        }
        let refusal = Store::foresee(view, request, now).into_result().err()?;
        is_of_quota(&refusal, request).then_some(refusal)
    }
}

/// Whether a request may exceed what the tenant has left. Cheap; `false` is always correct.
fn is_tight(view: &ReadView, tenant: &[u8], request: &Bytes, now: Timestamp) -> bool {
    let (status, held) = (view.namespace_at(tenant, now), view.usage(tenant));
    let is_over = |limit: Option<u64>, held: u64, most: u64| {
        limit.is_some_and(|limit| held.saturating_add(most) > limit)
    };
    let quota = status.quota;
    status.operations_left == Some(0)
        // A request contains all bytes that it stores, except a number that apply computes.
        || is_over(quota.max_storage_bytes, held.bytes, number(request.len()).saturating_add(NUMBER_BYTES_MAX))
        || is_over(quota.max_keys, held.keys, number(TXN_PARTS_MAX)) && is_over(quota.max_keys, held.keys, new_keys(request))
}

/// The length of the longest number that apply computes.
const NUMBER_BYTES_MAX: u64 = 20;

/// Returns the largest number of keys that a request can create.
fn new_keys(request: &Bytes) -> u64 {
    let listed = Request::decode(request).map_or(0, |request| request.command.facts().shape.items);
    number(if listed > 0 { listed } else { TXN_PARTS_MAX })
}

/// Whether a rejection can be returned without an entry of the log.
fn is_of_quota(refusal: &Rejection, request: &Bytes) -> bool {
    if let Rejection::InPart { cause, .. } = refusal {
        return is_of_quota(cause, request);
    }
    if let Rejection::QuotaExceeded { quota, .. } = refusal {
        let is_of_tenant = matches!(quota, Quota::NamespaceKeys | Quota::NamespaceBytes);
        // I21: the rejection of a request with an idempotency key or a write id is remembered, which only apply can do.
        return is_of_tenant && !is_named(request);
    }
    matches!(refusal, Rejection::RateLimited { .. })
}

fn is_named(request: &Bytes) -> bool {
    Request::decode(request).map_or(true, |request| request.idempotency.is_some())
}
