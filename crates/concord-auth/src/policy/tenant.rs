//! Tenants: a namespace of keys with a role and a quota, created and deleted together.
//!
//! A tenant consists of a record with its name and times, the role `tenant_<id>` with the single ACL
//! `<id>:*`, and the quota of the namespace `<id>`, which the store enforces. One command creates or deletes
//! all of it (D-SEC-9). Tokens that have the role belong to the tenant. The usage of a tenant is the size of
//! its namespace, which the store measures itself.

use core::fmt;
use core::hash::{Hash, Hasher};
use std::sync::Arc;

use concord_core::ids::Timestamp;
use concord_core::namespace::SharedQuota;
use concord_core::{NamespaceEdit, NamespaceQuota, PolicyChange};

use super::change::{check_limit, check_no_secret, count, remove, write, write_totals};
use super::stored::{self, StoredRole, StoredTenant};
use super::{
    ACLS_MAX, Edit, PAGE_MAX, Policy, PolicyError, ROLES_MAX, Records, Subject, TENANTS_MAX, Unreadable,
};
use crate::name::{InvalidName, NAME_BYTES_MAX, Name, TENANT_ROLE_PREFIX};
use crate::pattern::Pattern;
use crate::principal::BuiltinRole;

/// Ids that no tenant can have, because the store's recipes use these namespaces for all callers.
pub const RESERVED_TENANT_IDS: [&str; 9] = [
    "barrier",
    "double-barrier",
    "election",
    "lock",
    "rate-limiter",
    "rwlock",
    "semaphore",
    "sequence",
    "service",
];

/// The maximum length of a tenant id. The name of the tenant's role then has the maximum length of a name.
pub const TENANT_ID_BYTES_MAX: usize = NAME_BYTES_MAX - TENANT_ROLE_PREFIX.len();

/// The id of a tenant, which is also its namespace. It follows the rules of a [`Name`], has at most
/// [`TENANT_ID_BYTES_MAX`] bytes, and is none of [`RESERVED_TENANT_IDS`].
///
/// It dereferences to `str`, compares and serializes as text, and is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantId {
    /// The id with the prefix [`TENANT_ROLE_PREFIX`]. The rows of a list share it.
    role: Arc<Name>,
}

/// The error for text that is not a valid tenant id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTenantId {
    /// The text is not a valid name.
    #[error("invalid tenant id: {0}")]
    Name(#[from] InvalidName),
    /// The text is too long.
    #[error("tenant id is {size_bytes} bytes, limit is {TENANT_ID_BYTES_MAX}")]
    TooLong {
        /// The length of the text.
        size_bytes: usize,
    },
    /// The id is reserved for keys of the store's recipes.
    #[error("tenant id `{id}` is reserved for the keys of recipes")]
    Reserved {
        /// The rejected id.
        id: String,
    },
}

impl TenantId {
    /// Parses a tenant id.
    ///
    /// # Errors
    ///
    /// If the text is not a valid name, is too long or is reserved.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidTenantId> {
        let text = text.into();
        let size_bytes = text.len();
        if size_bytes > TENANT_ID_BYTES_MAX {
            return Err(InvalidTenantId::TooLong { size_bytes });
        }
        let id = Name::new(text)?;
        if RESERVED_TENANT_IDS.contains(&id.as_str()) {
            let id = id.to_string();
            return Err(InvalidTenantId::Reserved { id });
        }
        let role = Arc::new(Name::new([TENANT_ROLE_PREFIX, id.as_str()].concat())?);
        Ok(Self { role })
    }

    /// Returns the tenant that this role belongs to. `None` if it is not a tenant role.
    #[must_use]
    pub(crate) fn of_role(role: &Name) -> Option<Self> {
        let id = role.as_str().strip_prefix(TENANT_ROLE_PREFIX)?;
        Self::new(id).ok()
    }

    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let role = self.role.as_str();
        role.strip_prefix(TENANT_ROLE_PREFIX).unwrap_or(role)
    }

    /// Returns the namespace of the tenant's keys: see [`concord_core::key::namespace_of`].
    #[must_use]
    pub fn namespace(&self) -> &[u8] {
        self.as_str().as_bytes()
    }

    /// Returns the role of the tokens that belong to the tenant.
    #[must_use]
    pub fn role(&self) -> &Name {
        &self.role
    }

    /// Returns the pattern of the tenant's keys, `<id>:*`.
    fn pattern(&self) -> Pattern {
        Pattern::new(format!("{self}:*")).expect("an id is far shorter than a pattern may be")
    }

    fn edit(&self, quota: NamespaceQuota, delete_keys: bool) -> NamespaceEdit {
        NamespaceEdit {
            namespace: self.namespace().to_vec().into(),
            quota,
            delete_keys,
            needs_empty: false,
        }
    }
}

impl core::ops::Deref for TenantId {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for TenantId {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl From<&TenantId> for String {
    fn from(id: &TenantId) -> Self {
        id.as_str().to_owned()
    }
}

impl From<TenantId> for String {
    fn from(id: TenantId) -> Self {
        Self::from(&id)
    }
}

impl core::borrow::Borrow<str> for TenantId {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

/// The hash of its text, as `Borrow` requires.
impl Hash for TenantId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

macro_rules! compares_with {
    ($($text:ty),+) => {$(
        impl PartialEq<$text> for TenantId {
            fn eq(&self, text: &$text) -> bool {
                self.as_str() == AsRef::<str>::as_ref(text)
            }
        }
    )+};
}
compares_with!(str, &str, String);

impl serde::Serialize for TenantId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A tenant. Its quota and usage are those of its namespace in the same view of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantInfo {
    /// The id of the tenant.
    pub id: TenantId,
    /// The display name of the tenant.
    pub name: Name,
    /// When the tenant was created, by the replicated clock.
    pub created_at: Timestamp,
    /// When the tenant or its quota last changed, by the replicated clock.
    pub updated_at: Timestamp,
}

/// A tenant to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTenant {
    /// The id, unique among tenants.
    pub id: TenantId,
    /// The display name. `None`: the id is used.
    pub name: Option<Name>,
    /// The limits on storage and request rate of the tenant's namespace.
    pub quota: NamespaceQuota,
    /// The current time, by the replicated clock.
    pub now: Timestamp,
}

impl<R: Records> Policy<R> {
    /// Returns a tenant by its id.
    ///
    /// # Errors
    ///
    /// If there is no such tenant, or its record cannot be read.
    pub fn tenant(&self, id: &TenantId) -> Result<TenantInfo, PolicyError> {
        match self.stored_tenant(id)? {
            Some(tenant) => Ok(TenantInfo::of(id.clone(), tenant)),
            None => Err(PolicyError::not_found(Subject::Tenant, id)),
        }
    }

    /// Returns up to `limit` tenants with ids after `after`, in the order of their ids.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn tenants(&self, after: Option<&TenantId>, limit: usize) -> Result<Vec<TenantInfo>, PolicyError> {
        let after = after.map(stored::tenant_key);
        let found = self
            .records
            .list(stored::TENANTS, after.as_deref(), limit.min(PAGE_MAX));
        found
            .into_iter()
            .map(|(key, record)| {
                let id = String::from_utf8_lossy(key.get(1..).unwrap_or_default()).into_owned();
                let id = TenantId::new(id).map_err(|error| Unreadable {
                    key: key.escape_ascii().to_string(),
                    reason: error.to_string(),
                })?;
                Ok(TenantInfo::of(id, StoredTenant::decode(&key, &record)?))
            })
            .collect()
    }

    /// Returns the ids of the tenants that begin with `prefix`, in order. It reads no other tenant.
    #[doc(hidden)]
    pub fn tenant_ids(&self, prefix: &str) -> Vec<String> {
        let prefix = [stored::TENANTS, prefix.as_bytes()].concat();
        let mut ids = Vec::new();
        let mut page = self.records.list(&prefix, None, PAGE_MAX);
        while let Some((last, _)) = page.last() {
            let names = page
                .iter()
                .filter_map(|(key, _)| key.strip_prefix(stored::TENANTS));
            ids.extend(names.map(|id| String::from_utf8_lossy(id).into_owned()));
            page = self.records.list(&prefix, Some(last.as_ref()), PAGE_MAX);
        }
        ids
    }

    /// Creates a tenant with its role, its ACL and its quota. Keys that already exist in its namespace belong
    /// to it, unless [`Policy::require_empty`] prevents that.
    ///
    /// # Errors
    ///
    /// If the id is taken, or a limit is reached.
    pub fn create_tenant(&self, new: &NewTenant) -> Result<PolicyChange, PolicyError> {
        let id = &new.id;
        if self.stored_tenant(id)?.is_some() {
            return Err(PolicyError::exists(Subject::Tenant, id));
        }
        let name = match &new.name {
            Some(name) => name.clone(),
            None => Name::new(id.as_str())?,
        };
        check_no_secret(id.as_str())?;
        check_no_secret(name.as_str())?;
        let mut totals = self.totals()?;
        check_limit("tenants", totals.tenants, TENANTS_MAX)?;
        check_limit("roles", totals.roles, ROLES_MAX)?;
        check_limit("ACLs", totals.acls, ACLS_MAX)?;
        totals.tenants += 1;
        totals.roles += 1;
        totals.acls += 1;
        let permissions = BuiltinRole::Editor.permissions();
        let role = StoredRole {
            // A token that had the role of an earlier tenant with this id gets no rights from the new role
            // (D-SEC-7).
            born: self.revision,
            permissions,
            acls: vec![(id.pattern(), permissions)],
        };
        let tenant = StoredTenant {
            name,
            created_at: new.now,
            updated_at: new.now,
        };
        let edits = vec![
            write_totals(totals),
            write(stored::role_key(id.role()), role.encode()),
            write(stored::tenant_key(id), tenant.encode()),
        ];
        Ok(PolicyChange::new(self.revision, edits).with_namespaces(vec![id.edit(new.quota, false)]))
    }

    /// Changes the quota of a tenant. Its usage and its request counters are not reset.
    ///
    /// # Errors
    ///
    /// If there is no such tenant.
    pub fn update_tenant(
        &self,
        id: &TenantId,
        quota: NamespaceQuota,
        now: Timestamp,
    ) -> Result<PolicyChange, PolicyError> {
        let tenant = self.stored_tenant(id)?;
        let tenant = tenant.ok_or_else(|| PolicyError::not_found(Subject::Tenant, id))?;
        let updated = StoredTenant {
            updated_at: now,
            ..tenant
        };
        let edits = vec![write(stored::tenant_key(id), updated.encode())];
        Ok(PolicyChange::new(self.revision, edits).with_namespaces(vec![id.edit(quota, false)]))
    }

    /// Deletes a tenant with its role, its ACL and its quota. With `delete_keys`, its keys are deleted too.
    /// Otherwise they remain for administrators, and for a later tenant that adopts them. Tokens keep their
    /// other roles and permissions.
    ///
    /// # Errors
    ///
    /// If there is no such tenant.
    pub fn delete_tenant(&self, id: &TenantId, delete_keys: bool) -> Result<PolicyChange, PolicyError> {
        if self.stored_tenant(id)?.is_none() {
            return Err(PolicyError::not_found(Subject::Tenant, id));
        }
        let mut totals = self.totals()?;
        totals.tenants = totals.tenants.saturating_sub(1);
        if let Some(role) = self.stored_role(id.role())? {
            totals.roles = totals.roles.saturating_sub(1);
            totals.acls = totals.acls.saturating_sub(count(role.acls.len()));
        }
        let mut edits = vec![
            write_totals(totals),
            remove(stored::role_key(id.role())),
            remove(stored::tenant_key(id)),
        ];
        edits.extend(self.set_shared_quota(id, SharedQuota::default()));
        let namespace = id.edit(NamespaceQuota::UNLIMITED, delete_keys);
        Ok(PolicyChange::new(self.revision, edits).with_namespaces(vec![namespace]))
    }

    /// Returns the edit that sets a tenant's quotas of leases and watches, if they differ. Add it to a change that
    /// creates or updates the tenant.
    #[must_use]
    pub fn set_shared_quota(&self, id: &TenantId, quota: SharedQuota) -> Option<Edit> {
        let edit = quota.edit(id.namespace());
        (self.records.get(&edit.key) != edit.record).then_some(edit)
    }

    fn stored_tenant(&self, id: &TenantId) -> Result<Option<StoredTenant>, PolicyError> {
        let key = stored::tenant_key(id);
        let record = self.records.get(&key);
        Ok(record
            .map(|record| StoredTenant::decode(&key, &record))
            .transpose()?)
    }
}

impl TenantInfo {
    fn of(id: TenantId, tenant: StoredTenant) -> Self {
        Self {
            id,
            name: tenant.name,
            created_at: tenant.created_at,
            updated_at: tenant.updated_at,
        }
    }
}

#[cfg(test)]
mod tests;
