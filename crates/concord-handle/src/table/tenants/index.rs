//! The index of a table of all tenants.

use std::future::IntoFuture;
use std::time::Duration;

use concord_core::index::{IndexStatus, UniqueAmong};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::TenantTable;
use crate::concord::{EnsureIndex, Operation};
use crate::error::Error;
use crate::shape::RowType;

impl<T: Serialize + DeserializeOwned> TenantTable<T> {
    /// Creates one index for the rows of all tenants, unless it exists. Checks and errors are those of
    /// [`Table::ensure_typed_index`](crate::Table::ensure_typed_index), with `unsupported` until the cluster has machine
    /// version 12.
    ///
    /// The table of [one tenant](Self::tenant) uses the index too: for lookups, also in a transaction, and for queries.
    pub fn ensure_typed_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureTenantIndex<'_> {
        let index = self.concord.ensure_index(name, extractor);
        let index = index.of_tenants(self.rows.clone());
        EnsureTenantIndex(index.preferring_json().of_type(RowType::of::<T>()))
    }
}

/// A required index of all tenants, which is ready when this was awaited: see [`TenantTable::ensure_typed_index`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct EnsureTenantIndex<'a>(EnsureIndex<'a>);

impl EnsureTenantIndex<'_> {
    /// Rejects writes that would give two rows of one tenant the same indexed value, with `unique_violation`.
    #[doc(alias = "unique")]
    pub fn unique_per_tenant(self) -> Self {
        Self(self.0.unique_among(UniqueAmong::OneTenant))
    }

    /// Rejects writes that would give any two rows the same indexed value, with `unique_violation`. That error names the
    /// other row only if the caller may read it, so the token of a tenant learns only that the value is taken.
    pub fn unique_across_tenants(self) -> Self {
        Self(self.0.unique_among(UniqueAmong::AllTenants))
    }

    /// See [`EnsureIndex::unchecked`].
    pub fn unchecked(self) -> Self {
        Self(self.0.unchecked())
    }

    /// See [`EnsureIndex::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout))
    }
}

impl<'a> IntoFuture for EnsureTenantIndex<'a> {
    type Output = Result<IndexStatus, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.0.into_future()
    }
}
