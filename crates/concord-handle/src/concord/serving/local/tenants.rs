//! Reads and changes the tenants of the node's cluster.

use concord_auth::policy::{NewTenant, PAGE_MAX, TenantInfo};
use concord_auth::{Policy, Read};
use concord_core::NamespaceQuota;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::KeyRange;
use concord_core::namespace::SharedQuota;
use concord_core::options::ReadPlan;
use concord_core::view::{KeyFilter, ReadView, ScanOutput, ScanRequest, Usage};
use concord_node::service::AuthorizedView;
use concord_node::service::operations_left;
use concord_query::service::{LIST_ROOT, STATE_ROOT};
use tokio::time::Instant;

use super::Local;
use super::access::policy;
use crate::concord::tenants::QuotaChange;
use crate::error::{Error, ErrorKind};
use crate::tenants::{Limit, Name, Quota, Tenant, TenantId, TenantUsage, Tenants};

impl Local {
    pub(in crate::concord) async fn tenant(&self, id: &str) -> Result<Tenant, Error> {
        let id = tenant_id(id)?;
        let seen = self.policy_view().await?;
        Ok(Tenant::of(policy(&seen).tenant(&id)?, self, seen.view()))
    }

    pub(in crate::concord) async fn tenants(&self, after: Option<&str>) -> Result<Vec<Tenant>, Error> {
        let after = after.map(tenant_id).transpose()?;
        let seen = self.policy_view().await?;
        page(self, &seen, after.as_ref())
    }

    pub(in crate::concord) async fn tenant_report(&self, id: &str) -> Result<Tenant, Error> {
        let id = tenant_id(id)?;
        // An administrator of tenants may lack permission to read their keys.
        let seen = if self.service().is_administrator(self.caller()) {
            self.policy_view().await?
        } else {
            let keys = KeyRange::prefix([id.namespace(), b":"].concat());
            let plan = self.read_plan();
            self.view(keys, |keys| Read::Usage(keys), &plan).await?
        };
        Ok(Tenant::of(policy(&seen).tenant(&id)?, self, seen.view()))
    }

    /// Returns the tenant of the caller. `of_all`: all tenants with services that the caller may read.
    pub(in crate::concord) async fn tenants_with_services(
        &self,
        plan: ReadPlan,
        of_all: bool,
    ) -> Result<Vec<String>, Error> {
        if !of_all {
            let seen = self.view((), |()| Read::Whoami, &plan).await?;
            let own = seen.principal().tenant().map(String::from_utf8_lossy);
            return Ok(Vec::from_iter(own.map(Into::into)));
        }
        self.tenants_with_services_named(plan, String::new()).await
    }

    /// Returns the tenants whose ids begin with `prefix`, and who have services that the caller may read.
    pub(in crate::concord) async fn tenants_with_services_named(
        &self,
        plan: ReadPlan,
        prefix: String,
    ) -> Result<Vec<String>, Error> {
        let deadline = Instant::now() + plan.timeout;
        let seen = self.view(KeyRange::all(), |all| Read::Scan(all), &plan).await?;
        let search = seen.search(deadline);
        let tenants =
            move || tenants_with_keys(seen.view(), seen.filter(), &prefix, &[LIST_ROOT, STATE_ROOT]);
        self.running().searching(search, tenants).await
    }

    pub(in crate::concord) async fn create_tenant(
        &self,
        id: String,
        name: Option<String>,
        quota: Quota,
        shared: SharedQuota,
        adopts_keys: bool,
    ) -> Result<Revision, Error> {
        let id = TenantId::new(id)?;
        let name = name.map(Name::for_display).transpose();
        let name = name.map_err(|invalid| Error::invalid_request(invalid.to_string()))?;
        if name.as_ref().is_some_and(Name::is_free_text) {
            self.wait_for_fourth("cannot read such a display name").await?;
        }
        wait_for_shared_quotas(self, shared).await?;
        wait_until_emptied(self, &id).await?;
        let random = u64::from_le_bytes(*self.service().random());
        let made = self.change_once(|policy, now| {
            let new = NewTenant {
                id: id.clone(),
                name: name.clone(),
                quota: NamespaceQuota::from(quota),
                now,
            };
            let mut change = policy.create_tenant(&new)?;
            change.edits.extend(policy.begin_past(&id)?);
            change.edits.push(policy.mark_birth(&id, random));
            change.edits.extend(policy.set_shared_quota(&id, shared));
            if !adopts_keys {
                policy.require_empty(&id, &mut change)?;
            }
            Ok((change, ()))
        });
        Ok(made.await?.1)
    }

    pub(in crate::concord) async fn update_tenant(
        &self,
        id: String,
        change: QuotaChange,
        wanted: SharedQuota,
    ) -> Result<Revision, Error> {
        let id = TenantId::new(id)?;
        wait_for_shared_quotas(self, wanted).await?;
        let made = self.change_once(|policy, now| {
            // Uses the view to which the policy belongs, so that two concurrent changes both take effect.
            let view = policy.records();
            let after = change.of(view.namespace(id.namespace()).quota.into());
            let mut shared = view.shared_quota(id.namespace());
            shared.max_leases = wanted.max_leases.or(shared.max_leases);
            shared.max_watches_per_node = wanted.max_watches_per_node.or(shared.max_watches_per_node);
            let mut change = policy.update_tenant(&id, after.into(), now)?;
            change.edits.extend(policy.set_shared_quota(&id, shared));
            Ok((change, ()))
        });
        Ok(made.await?.1)
    }

    pub(in crate::concord) async fn delete_tenant(
        &self,
        id: String,
        delete_keys: bool,
    ) -> Result<Revision, Error> {
        let id = TenantId::new(id)?;
        let made = self.change_once(|policy, _| {
            let mut change = policy.delete_tenant(&id, delete_keys)?;
            change.edits.extend(policy.end_past(&id));
            change.edits.push(policy.forget_birth(&id));
            Ok((change, ()))
        });
        Ok(made.await?.1)
    }
}

impl Tenant {
    fn of(info: TenantInfo, local: &Local, view: &ReadView) -> Self {
        let namespace = info.id.namespace();
        let status = view.namespace(namespace);
        let Usage { keys, bytes, .. } = view.usage(namespace);
        let (watches, max_watches) = local.service().tenant_watches(namespace, view);
        let limit = |number| Limit::from(Some(number).filter(|number| *number < u64::MAX));
        Self {
            quota: status.quota.into(),
            max_leases: limit(view.tenant_leases_allowed(namespace)),
            max_watches_per_node: limit(max_watches),
            usage: TenantUsage {
                keys,
                storage_bytes: bytes,
                operations_left: operations_left(view, namespace),
                is_emptying: status.is_emptying,
                leases: view.tenant_leases(namespace),
                watches,
            },
            id: info.id,
            name: info.name,
            created_at: info.created_at,
            updated_at: info.updated_at,
        }
    }
}

impl Tenants<'_> {
    /// Returns the usage of all tenants at one revision, for billing. The result has no size limit, because it reads
    /// each tenant on demand.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of `Concord::get`.
    pub async fn export(&self) -> Result<TenantExport, Error> {
        let local = self.concord.local()?;
        let seen = local.policy_view().await?;
        Ok(TenantExport {
            local: local.clone(),
            seen,
            page: Vec::new().into_iter(),
            after: None,
            is_over: false,
        })
    }
}

fn page(local: &Local, seen: &AuthorizedView, after: Option<&TenantId>) -> Result<Vec<Tenant>, Error> {
    let found = policy(seen).tenants(after, PAGE_MAX)?;
    let tenants = found.into_iter().map(|info| Tenant::of(info, local, seen.view()));
    Ok(tenants.collect())
}

/// Returns the tenants whose ids begin with `start`, and who have a visible key below one of these roots in their namespace.
fn tenants_with_keys(
    view: &ReadView,
    filter: Option<&dyn KeyFilter>,
    start: &str,
    roots: &[&str],
) -> Vec<String> {
    let has_keys_below = |prefix: String| {
        let mut request = ScanRequest::new(KeyRange::prefix(prefix));
        request.limit = 1;
        request.output = ScanOutput::Keys;
        let page = view.scan_shown(&request, filter);
        page.is_ok_and(|page| !page.records.is_empty())
    };
    let mut ids = Policy::of(view).tenant_ids(start);
    ids.retain(|id| roots.iter().any(|root| has_keys_below(format!("{id}:{root}"))));
    ids
}

fn tenant_id(text: &str) -> Result<TenantId, Error> {
    Ok(TenantId::new(text)?)
}

/// Waits until the keys of a deleted tenant are gone, so that a new tenant with its id sees none of them.
async fn wait_until_emptied(local: &Local, id: &TenantId) -> Result<(), Error> {
    // The change refuses other callers.
    if !local.service().is_administrator(local.caller()) {
        return Ok(());
    }
    // Another node may have deleted the tenant just now.
    local.policy_view().await?;
    let mut views = local.service().node().views();
    let emptied = async {
        while views.peek(|latest| latest.view.namespace(id.namespace()).is_emptying) && views.changed().await
        {
        }
    };
    tokio::time::timeout(local.request_timeout(), emptied).await.map_err(|_| {
        let message = format!("the keys of the deleted tenant {id} are still being removed, and nothing was written: try again");
        Error::new(ErrorKind::Timeout, message)
    })
}

/// Waits until all members keep quotas of leases and watches, if one of them is to be set.
async fn wait_for_shared_quotas(local: &Local, quota: SharedQuota) -> Result<(), Error> {
    if quota == SharedQuota::default() {
        return Ok(());
    }
    local.wait_for_fourth("has no quotas of leases and watches").await
}

/// All tenants at one revision, in the order of their ids: see [`Tenants::export`](crate::tenants::Tenants::export).
#[derive(Debug)]
pub struct TenantExport {
    local: Local,
    seen: AuthorizedView,
    page: std::vec::IntoIter<Tenant>,
    after: Option<TenantId>,
    is_over: bool,
}

impl TenantExport {
    /// Returns the revision of the export.
    pub fn revision(&self) -> Revision {
        self.seen.view().revision()
    }

    /// Returns the time of the export, by the cluster's clock.
    pub fn at(&self) -> Timestamp {
        self.seen.view().now()
    }

    fn turn(&mut self) -> Result<(), Error> {
        let tenants = page(&self.local, &self.seen, self.after.as_ref())?;
        self.is_over = tenants.len() < PAGE_MAX;
        self.after = tenants.last().map(|tenant| tenant.id.clone());
        self.page = tenants.into_iter();
        Ok(())
    }
}

impl Iterator for TenantExport {
    type Item = Result<Tenant, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.len() == 0
            && !self.is_over
            && let Err(unreadable) = self.turn()
        {
            self.is_over = true;
            return Some(Err(unreadable));
        }
        self.page.next().map(Ok)
    }
}

impl QuotaChange {
    fn of(self, quota: Quota) -> Quota {
        Quota {
            max_keys: self.keys.unwrap_or(quota.max_keys),
            max_storage_bytes: self.storage_bytes.unwrap_or(quota.max_storage_bytes),
            max_ops_per_sec: self.ops_per_sec.unwrap_or(quota.max_ops_per_sec),
        }
    }
}
