//! Request counts and limits of tenants.

use concord_auth::{Principal, Read, authorize};
use concord_core::PrincipalId;
use concord_core::view::ReadView;

use super::{Service, is_refusal};
use crate::error::Error;
use crate::observability::metrics::TenantRequests;
use crate::requests::authorizer::{Caller, Identified, present};
use crate::requests::rates::{Allowance, Meter};

impl Service {
    /// Counts an authorized read, or rejects it if its tenant is over its rate. `view` has identified the principal.
    #[inline]
    pub(super) fn admit_tenant(&self, principal: &Identified<'_>, view: &ReadView) -> Result<(), Error> {
        let Some((tenant, meter)) = principal.metered(|tenant| self.meter_of(tenant, view)) else {
            return Ok(());
        };
        let admitted = meter.limit.as_ref().map_or(Ok(()), |limit| limit.admit(tenant));
        self.tenants
            .answered(meter.series, admitted.as_ref().err().map(Error::kind));
        admitted
    }

    fn meter_of(&self, tenant: &[u8], view: &ReadView) -> Meter {
        Meter {
            limit: self.rates.limit_of(tenant, view),
            series: self.tenants.series_of(tenant),
        }
    }

    /// Counts an authorized write, if its token belongs to a tenant.
    pub(super) fn count_tenant(&self, principal: &Principal, error: Option<&Error>) {
        if let Some(tenant) = principal.tenant()
            && error.is_none_or(|error| !is_refusal(error))
        {
            self.tenants
                .answered(self.tenants.series_of(tenant), error.map(Error::kind));
        }
    }

    /// Whether the caller may see the policy, as far as this node knows. The result selects one of two requests, and
    /// each is authorized by itself.
    pub fn is_administrator(&self, caller: &Caller) -> bool {
        let view = &self.views.load().view;
        let principal = self.authorizer.principal(caller, view);
        principal.is_ok_and(|principal| authorize(&principal, Read::Policy).is_ok())
    }

    /// Returns the id under which the store keeps the leases and idempotency keys of a caller.
    pub fn principal_id(&self, caller: &Caller, view: &ReadView) -> Result<PrincipalId, Error> {
        Ok(self.authorizer.principal(caller, view)?.id())
    }

    /// Returns the number of watches that a tenant has open on this node, and how many it may have at most.
    pub fn tenant_watches(&self, tenant: &[u8], view: &ReadView) -> (u64, u64) {
        let quota = view.shared_quota(tenant).max_watches_per_node;
        (
            self.watches.open_by(tenant),
            quota.unwrap_or_else(|| self.watches.largest_share()),
        )
    }

    /// Returns how many requests the caller may still send, if its rate is limited. The call itself does not count.
    pub fn allowance(&self, caller: &Caller) -> Option<Allowance> {
        self.views.peek(|latest| {
            let view = &latest.view;
            let principal = self.authorizer.identify(caller, view).ok()?;
            let (tenant, meter) = principal.metered(|tenant| self.meter_of(tenant, view))?;
            Some(meter.limit.as_ref()?.allowance(operations_left(view, tenant)))
        })
    }

    /// Returns the metrics of tenants' requests to this node.
    pub(crate) const fn tenant_requests(&self) -> &TenantRequests {
        &self.tenants
    }
}

/// Returns how many writes a tenant could make now. The replicated clock refills the bucket. It stands still while
/// there are no writes, and advances with the next write.
pub fn operations_left(view: &ReadView, tenant: &[u8]) -> Option<u64> {
    let status = view.namespace(tenant);
    let (left, max) = (status.operations_left?, status.quota.max_ops_per_sec?);
    let idle_ms = present(view).since(view.now()).get();
    let filled = idle_ms.saturating_mul(max) / 1_000;
    Some(left.saturating_add(filled).min(max))
}
