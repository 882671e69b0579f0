//! One table for all tenants: the rows `TENANT:PREFIX` and an id. See [`Concord::tenant_table`].
//!
//! For one tenant it is an ordinary [`Table`]. Across tenants, no row may stop the rows of another tenant, so the error of a row
//! stands in its place. Not here: which keys are rows (`concord_core::tenant_rows`), and the migration (`migrate/tenants.rs`).

mod index;
mod rows;
#[cfg(test)]
mod tests;
mod watch;

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use concord_auth::policy::TenantId;
use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::namespace_of;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::tenant_rows::TenantRows;
use serde::Serialize;

pub use self::index::EnsureTenantIndex;
pub use self::rows::RowsOfTenants;
pub use self::watch::{TenantBatch, TenantEvent, TenantWatch, TenantWatcher};
use super::{Row, Table, read_levels};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};

/// # Tables of all tenants
impl Concord {
    /// Returns the rows that have this prefix in the namespace of any tenant, as one table of `T`. With `route:`, their keys
    /// are `TENANT:route:ID`.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let db = concord_kv::Concord::open(concord_kv::Config::temporary()).await?;
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Route {
    ///     host: String,
    /// }
    ///
    /// let routes = db.tenant_table::<Route>("route:")?;
    /// routes.ensure_typed_index("route-by-host", "$.host").unique_across_tenants().await?;
    /// routes.tenant("acme")?.put("www", &Route { host: "acme.example".to_owned() }).await?;
    /// for route in routes.lookup("route-by-host").equal("acme.example").await? {
    ///     assert_eq!(route?.tenant, "acme");
    /// }
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` if the prefix overlaps the keys of a recipe or a queue, as `lock:` and `service:` do, or is too long.
    pub fn tenant_table<T>(&self, prefix: impl AsRef<str>) -> Result<TenantTable<T>, Error> {
        let prefix = prefix.as_ref();
        let rows = TenantRows::new(prefix.to_owned())
            .map_err(|invalid| Error::invalid_request(format!("table {prefix:?}: {invalid}")))?;
        Ok(TenantTable {
            concord: self.clone(),
            prefix: prefix.into(),
            rows,
            plan: self.read_plan(),
            row: PhantomData,
        })
    }
}

/// The rows of one type that all tenants have under one prefix: see [`Concord::tenant_table`].
///
/// A row is a key with a valid tenant id before its first `:`, and then the prefix. The tenant need not exist. A caller gets only
/// the rows that it may read, so the token of a tenant sees those of that tenant.
///
/// The error of a single row has the details `tenant` and `row`, which is its key. That of a read or a watch also has `id`.
/// [`Error::text`] returns them.
pub struct TenantTable<T> {
    pub(super) concord: Concord,
    prefix: Arc<str>,
    pub(super) rows: TenantRows,
    plan: ReadPlan,
    row: PhantomData<fn() -> T>,
}

/// A record of a [`TenantTable`]. Dereferences to its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TenantRow<T> {
    /// The id of the tenant.
    pub tenant: TenantId,
    /// The id of the row in the table of that tenant.
    pub id: String,
    /// The value.
    pub value: T,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision of the last write.
    pub mod_revision: Revision,
    /// The number of writes since the key was created; 1 for a new key.
    pub version: u64,
    /// When the key expires, by the cluster's clock, or `None` if it does not expire.
    pub expires_at: Option<Timestamp>,
    /// The lease to which the key is attached.
    pub lease: Option<LeaseId>,
}

impl<T> TenantRow<T> {
    fn new(tenant: TenantId, row: Row<T>) -> Self {
        Self {
            tenant,
            id: row.id,
            value: row.value,
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            expires_at: row.expires_at,
            lease: row.lease,
        }
    }
}

impl<T> Deref for TenantRow<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> TenantTable<T> {
    read_levels!(plan);

    /// Returns the table of one tenant, with the read level of this one. It makes no request, and the tenant need not exist.
    ///
    /// # Errors
    ///
    /// `invalid_request`, with the id, if that is no valid tenant id. So no id leads to the keys of another tenant or table.
    pub fn tenant(&self, id: impl AsRef<str>) -> Result<Table<T>, Error> {
        let id = tenant_id(id.as_ref())?;
        Ok(Table {
            plan: self.plan,
            ..Table::new(&self.concord, format!("{id}:{}", self.prefix))
        })
    }
}

fn tenant_id(id: &str) -> Result<TenantId, Error> {
    TenantId::new(id).map_err(|invalid| {
        Error::invalid_request(format!("{id:?} is no tenant: {invalid}")).with("tenant", id.to_owned())
    })
}

/// Returns the tenant of a row, and the prefix of that tenant's table. The node has checked that the key is a row.
#[inline]
pub(super) fn owner<'k>(rows: &TenantRows, key: &'k [u8]) -> Result<(&'k str, &'k str), Error> {
    let tenant_bytes = namespace_of(key).len();
    let prefix = key.get(..tenant_bytes + 1 + rows.prefix().len());
    let prefix = prefix.and_then(|prefix| str::from_utf8(prefix).ok());
    let parts = prefix.and_then(|prefix| Some((prefix.get(..tenant_bytes)?, prefix)));
    parts.ok_or_else(|| {
        let message = format!("{}: not a key of the table `{rows}`", key.escape_ascii());
        Error::new(ErrorKind::InvalidKey, message)
    })
}

/// Adds the tenant and the key to the error of a row.
#[cold]
pub(super) fn of_tenant_row(error: Error, rows: &TenantRows, key: &[u8]) -> Error {
    let tenant = String::from_utf8_lossy(namespace_of(key)).into_owned();
    let row = String::from_utf8_lossy(key).into_owned();
    let id = String::from_utf8_lossy(rows.split(key).map_or(key, |(_, id)| id)).into_owned();
    error.with("tenant", tenant).with("id", id).with("row", row)
}

impl<T> Clone for TenantTable<T> {
    fn clone(&self) -> Self {
        Self {
            concord: self.concord.clone(),
            prefix: Arc::clone(&self.prefix),
            rows: self.rows.clone(),
            ..*self
        }
    }
}

impl<T> fmt::Debug for TenantTable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TenantTable").field(&self.prefix).finish()
    }
}
