//! Tenants: customers or teams that share the store, with their quotas and their usage.
//!
//! A tenant has an id, the keys `<id>:...`, the role `tenant_<id>` that applies only to these keys, and quotas. One
//! command creates or deletes all of them. The usage is calculated from the keys themselves: it needs no reports and
//! is never reset.
//!
//! Not here: checks of quotas (`concord-core`, when it applies a write) and limits on the rate of reads (`rates`).

mod limit;

use std::future::IntoFuture;

use concord_auth::policy::PAGE_MAX;
use concord_core::ids::{Revision, Timestamp};
use concord_core::namespace::SharedQuota;

pub use concord_auth::Name;
pub use concord_auth::policy::TenantId;

pub use self::limit::{InvalidLimit, Limit, Quota};

#[cfg(feature = "embedded")]
pub use super::local::tenants::TenantExport;
use super::operation::Operation;
use super::{Concord, call};
use crate::error::{Error, ErrorKind};

/// A tenant at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tenant {
    /// The id. The keys of the tenant begin with this id and a `:`.
    pub id: TenantId,
    /// The display name. It can be free text.
    pub name: Name,
    /// The limits on storage and request rate.
    pub quota: Quota,
    /// The maximum number of leases: the quota, or its default.
    pub max_leases: Limit,
    /// The maximum number of open watches on each node: the quota, or its default.
    pub max_watches_per_node: Limit,
    /// The current usage.
    pub usage: TenantUsage,
    /// When the tenant was created, by the cluster's clock.
    pub created_at: Timestamp,
    /// When the tenant or its quota last changed.
    pub updated_at: Timestamp,
}

impl Tenant {
    /// Returns the role for the tokens of this tenant.
    pub fn role(&self) -> &Name {
        self.id.role()
    }

    /// Returns the pattern that matches its keys.
    pub fn namespace(&self) -> String {
        format!("{}:*", self.id)
    }
}

/// The usage of a tenant, calculated from its keys at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantUsage {
    /// The number of keys.
    pub keys: u64,
    /// The size of the keys and of their stored values.
    pub storage_bytes: u64,
    /// The number of writes that the rate limit allows immediately, or `None` without a limit.
    pub operations_left: Option<u64>,
    /// Whether Concord is still deleting the keys of an earlier tenant with this id. Until that is complete, the
    /// tenant accepts no writes.
    pub is_emptying: bool,
    /// The number of leases.
    pub leases: u64,
    /// The number of open watches on the node that answers.
    pub watches: u64,
}

/// The tenants of a cluster: see [`Concord::tenants`].
#[derive(Clone, Copy, Debug)]
pub struct Tenants<'a> {
    pub(super) concord: &'a Concord,
}

/// # Tenants
impl Concord {
    /// Returns the tenant of the caller, if its id begins with `prefix`. `of_all`: all such tenants with services that the caller
    /// may read.
    pub(crate) async fn tenants_with_services(
        &self,
        plan: concord_core::options::ReadPlan,
        prefix: &str,
        of_all: bool,
    ) -> Result<Vec<String>, Error> {
        if of_all && !prefix.is_empty() {
            match call::tenants_with_services_named(self, plan, prefix.to_owned()).await {
                // A server of release 0.12.0 examines all tenants.
                Err(error) if error.kind() == ErrorKind::Unsupported => {}
                found => return found,
            }
        }
        let mut tenants = call::tenants_with_services(self, plan, of_all).await?;
        tenants.retain(|tenant| tenant.starts_with(prefix));
        Ok(tenants)
    }

    /// Returns the tenant to which the token of the caller belongs: for interfaces.
    #[doc(hidden)]
    pub async fn own_tenant(&self, plan: concord_core::options::ReadPlan) -> Result<Option<String>, Error> {
        Ok(self.tenants_with_services(plan, "", false).await?.pop())
    }

    /// Returns the interface to the tenants of this store.
    ///
    /// ```
    /// use concord_kv::tenants::Limit;
    /// use concord_kv::{Concord, Config, Error, ErrorKind};
    ///
    /// # async fn example(db: &Concord) -> Result<(), Error> {
    /// db.tenants().create("acme").max_keys(2).max_ops_per_sec(Limit::Unlimited).await?;
    /// let token = db.create_token().role("tenant_acme").await?;
    ///
    /// let acme = db.as_principal(token.secret.expose());
    /// acme.put("acme:a", "1").await?;
    /// acme.put("acme:b", "2").await?;
    /// let refused = acme.put("acme:c", "3").await.unwrap_err();
    /// assert_eq!(refused.kind(), ErrorKind::QuotaExceeded);
    /// let foreign = acme.get("other:a").await.unwrap_err();
    /// assert_eq!(foreign.kind(), ErrorKind::Forbidden);
    ///
    /// assert_eq!(db.tenants().usage("acme").await?.keys, 2);
    /// db.tenants().update("acme").max_keys(3).await?;
    /// acme.put("acme:c", "3").await?;
    /// db.tenants().delete("acme").with_keys().await?;
    /// # Ok(())
    /// # }
    /// # let directory = std::env::temp_dir().join(format!("concord-doc-tenants-{}", std::process::id()));
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// #     let db = Concord::open(Config::at(&directory)).await.unwrap();
    /// #     example(&db).await.unwrap();
    /// #     db.shutdown().await.unwrap();
    /// # });
    /// # std::fs::remove_dir_all(directory).unwrap();
    /// ```
    pub fn tenants(&self) -> Tenants<'_> {
        Tenants { concord: self }
    }
}

impl<'a> Tenants<'a> {
    /// Creates a tenant with its role and its quotas. The default quotas are [`Quota::INITIAL`]. Its namespace
    /// must have no keys, unless it [adopts](CreateTenant::adopt_keys) them.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid or reserved id, or with the reason `has_keys`; `already_exists`, `quota_exceeded` if there are too many
    /// tenants; `forbidden`; otherwise those of [`Concord::put`].
    pub fn create(&self, id: impl Into<String>) -> CreateTenant<'a> {
        CreateTenant {
            concord: self.concord,
            id: id.into(),
            name: None,
            quota: Quota::INITIAL,
            shared: SharedQuota::default(),
            adopts_keys: false,
        }
    }

    /// Returns a tenant with its quotas and its usage.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn get(&self, id: &str) -> Result<Tenant, Error> {
        call::tenant(self.concord, id.to_owned()).await
    }

    /// Returns all tenants, in the order of their ids. It reads them [in pages](Tenants::page), so it can miss a tenant
    /// that is created during the call.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of [`Concord::get`].
    pub async fn list(&self) -> Result<Vec<Tenant>, Error> {
        let mut all: Vec<Tenant> = Vec::new();
        loop {
            let after = all.last().map(|last| last.id.as_str());
            let page = self.page(after).await?;
            let is_last = page.len() < PAGE_MAX;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Returns up to 1,000 tenants after `after`, in the order of their ids.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of [`Concord::get`].
    pub async fn page(&self, after: Option<&str>) -> Result<Vec<Tenant>, Error> {
        call::tenants(self.concord, after.map(str::to_owned)).await
    }

    /// Changes the quotas that you set, and keeps the others. The recorded usage and request rate continue to count.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub fn update(&self, id: impl Into<String>) -> UpdateTenant<'a> {
        UpdateTenant {
            concord: self.concord,
            id: id.into(),
            change: QuotaChange::default(),
            shared: SharedQuota::default(),
        }
    }

    /// Deletes a tenant with its role and quotas. Its keys remain, unless you [request their
    /// deletion](DeleteTenant::with_keys). Its tokens remain too, without the permissions of the role.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub fn delete(&self, id: impl Into<String>) -> DeleteTenant<'a> {
        DeleteTenant {
            concord: self.concord,
            id: id.into(),
            delete_keys: false,
        }
    }

    /// Returns the usage of a tenant. This requires an administrator, or permission to read all keys of the tenant,
    /// which its own tokens have.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn usage(&self, id: &str) -> Result<TenantUsage, Error> {
        Ok(self.report(id).await?.usage)
    }

    /// Returns a tenant as [`Tenants::get`] does, to every caller that may read its usage.
    ///
    /// # Errors
    ///
    /// Those of [`Tenants::usage`].
    pub async fn report(&self, id: &str) -> Result<Tenant, Error> {
        call::tenant_report(self.concord, id.to_owned()).await
    }
}

/// The quotas to change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QuotaChange {
    pub(super) keys: Option<Limit>,
    pub(super) storage_bytes: Option<Limit>,
    pub(super) ops_per_sec: Option<Limit>,
}

/// A new tenant, which is created when awaited: see [`Tenants::create`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct CreateTenant<'a> {
    concord: &'a Concord,
    id: String,
    name: Option<String>,
    quota: Quota,
    shared: SharedQuota,
    adopts_keys: bool,
}

impl CreateTenant<'_> {
    /// Gives the tenant the keys that already begin with `<id>:`. Without this, such keys prevent its creation.
    pub fn adopt_keys(mut self) -> Self {
        self.adopts_keys = true;
        self
    }

    /// Sets the display name: any text of up to 128 bytes without control characters. The default is the id.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the maximum number of keys.
    pub fn max_keys(mut self, limit: impl Into<Limit>) -> Self {
        self.quota.max_keys = limit.into();
        self
    }

    /// Sets the maximum size of the keys and their stored values.
    pub fn max_storage_bytes(mut self, limit: impl Into<Limit>) -> Self {
        self.quota.max_storage_bytes = limit.into();
        self
    }

    /// Sets how many requests the tokens of the tenant may send per second, in total.
    pub fn max_ops_per_sec(mut self, limit: impl Into<Limit>) -> Self {
        self.quota.max_ops_per_sec = limit.into();
        self
    }

    /// Sets the maximum number of leases. The default is the maximum number of keys, but at least 1,000 and at most
    /// 500,000.
    pub fn max_leases(mut self, limit: impl Into<Limit>) -> Self {
        self.shared.max_leases = Some(limit.into().number().unwrap_or(u64::MAX));
        self
    }

    /// Sets the maximum number of open watches on each node. By default the tenant can open a watch while it has fewer
    /// than are free on the node.
    pub fn max_watches_per_node(mut self, limit: impl Into<Limit>) -> Self {
        self.shared.max_watches_per_node = Some(limit.into().number().unwrap_or(u64::MAX));
        self
    }

    /// Sets the quotas of keys, bytes and requests.
    pub fn quota(mut self, quota: Quota) -> Self {
        self.quota = quota;
        self
    }
}

/// A change of quotas, which runs when awaited: see [`Tenants::update`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct UpdateTenant<'a> {
    concord: &'a Concord,
    id: String,
    change: QuotaChange,
    /// `None` keeps a quota as it is.
    shared: SharedQuota,
}

impl UpdateTenant<'_> {
    /// Sets the maximum number of keys. If the tenant already has more, it keeps them but cannot add any.
    pub fn max_keys(mut self, limit: impl Into<Limit>) -> Self {
        self.change.keys = Some(limit.into());
        self
    }

    /// Sets the maximum size of the keys and their stored values. If the tenant already uses more, it keeps its data
    /// but cannot add any.
    pub fn max_storage_bytes(mut self, limit: impl Into<Limit>) -> Self {
        self.change.storage_bytes = Some(limit.into());
        self
    }

    /// Sets how many requests the tokens of the tenant may send per second, in total.
    pub fn max_ops_per_sec(mut self, limit: impl Into<Limit>) -> Self {
        self.change.ops_per_sec = Some(limit.into());
        self
    }

    /// Sets the maximum number of leases. The default is the maximum number of keys, but at least 1,000 and at most
    /// 500,000.
    pub fn max_leases(mut self, limit: impl Into<Limit>) -> Self {
        self.shared.max_leases = Some(limit.into().number().unwrap_or(u64::MAX));
        self
    }

    /// Sets the maximum number of open watches on each node. By default the tenant can open a watch while it has fewer
    /// than are free on the node.
    pub fn max_watches_per_node(mut self, limit: impl Into<Limit>) -> Self {
        self.shared.max_watches_per_node = Some(limit.into().number().unwrap_or(u64::MAX));
        self
    }

    /// Sets the quotas of keys, bytes and requests.
    pub fn quota(self, quota: Quota) -> Self {
        self.max_keys(quota.max_keys)
            .max_storage_bytes(quota.max_storage_bytes)
            .max_ops_per_sec(quota.max_ops_per_sec)
    }
}

/// A deletion of a tenant, which runs when awaited: see [`Tenants::delete`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct DeleteTenant<'a> {
    concord: &'a Concord,
    id: String,
    delete_keys: bool,
}

impl DeleteTenant<'_> {
    /// Also deletes the keys, in the background, 1,000 at each revision. Until all are deleted, the namespace accepts
    /// no writes, and reads still return the remaining keys.
    pub fn with_keys(mut self) -> Self {
        self.delete_keys = true;
        self
    }
}

impl<'a> IntoFuture for CreateTenant<'a> {
    type Output = Result<Revision, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        match self.adopts_keys {
            true => call::create_adopting_tenant(self.concord, self.id, self.name, self.quota, self.shared),
            false => call::create_tenant(self.concord, self.id, self.name, self.quota, self.shared),
        }
    }
}

impl<'a> IntoFuture for UpdateTenant<'a> {
    type Output = Result<Revision, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::update_tenant(self.concord, self.id, self.change, self.shared)
    }
}

impl<'a> IntoFuture for DeleteTenant<'a> {
    type Output = Result<Revision, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::delete_tenant(self.concord, self.id, self.delete_keys)
    }
}

concord_core::wire_structs! {
    Tenant { id, name, quota, max_leases, max_watches_per_node, usage, created_at, updated_at }
    TenantUsage { keys, storage_bytes, operations_left, is_emptying, leases, watches }
    Quota { max_keys, max_storage_bytes, max_ops_per_sec }
    QuotaChange { keys, storage_bytes, ops_per_sec }
}

concord_core::wire_enums! {
    Limit { 0 Unlimited, 1 AtMost(number) }
}
