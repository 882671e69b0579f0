//! Errors that name an exceeded quota with its tenant.
//!
//! A rejection is replicated and remembered, and has only the kind of the quota and its limit. The node that answers finds
//! the tenant afterwards.

use std::collections::BTreeSet;

use bytes::Bytes;
use concord_auth::{Permission, Permissions, Place, Request as _};
use concord_core::key::namespace_of;
use concord_core::limits::LEASES_MAX;
use concord_core::reply::{Quota, Rejection};
use concord_core::request::Request;
use concord_core::view::ReadView;
use concord_core::{Command, NamespaceQuota};

use crate::error::{Error, ErrorKind, RETRY_AFTER_MS};

/// How many tenants an error names, if a request writes to several with the same limit.
const NAMED_TENANTS_MAX: usize = 4;

/// Returns the error for a request over the rate of a tenant.
pub(crate) fn rate_limited(tenant: &[u8], wait_ms: u64) -> Error {
    let message = format!(
        "the tenant `{}` has exceeded its quota max_ops_per_sec: try again in {wait_ms} ms",
        tenant.escape_ascii()
    );
    Error::new(ErrorKind::RateLimited, message).with(RETRY_AFTER_MS, wait_ms)
}

/// Returns the error for a rejection by a quota that counts for the caller's tenant: its requests or its leases.
pub(crate) fn of_caller(rejection: &Rejection, tenant: &[u8]) -> Option<Error> {
    if let Rejection::RateLimited { retry_after_ms } = rejection {
        return Some(rate_limited(tenant, *retry_after_ms));
    }
    let (quota, limit) = exceeded(rejection)?;
    // The limit of the whole store has the same kind.
    if quota != Quota::Leases || usize::try_from(limit) == Ok(LEASES_MAX) {
        return None;
    }
    Some(Error::from(rejection.clone()).with_message(format!(
        "the tenant `{}` would exceed its quota max_leases of {limit}: release leases or locks, or have the quota raised",
        tenant.escape_ascii()
    )))
}

/// Returns the error for a rejection by a quota of keys or bytes. These count for the tenant of a key, whoever writes it.
pub(crate) fn of_keys(rejection: &Rejection, request: &Bytes, view: &ReadView) -> Option<Error> {
    let (quota, limit) = exceeded(rejection)?;
    let (setting, limit_of): (_, fn(NamespaceQuota) -> Option<u64>) = if quota == Quota::NamespaceKeys {
        ("max_keys", |quota| quota.max_keys)
    } else if quota == Quota::NamespaceBytes {
        ("max_storage_bytes", |quota| quota.max_storage_bytes)
    } else {
        return None;
    };
    let command = Request::decode(request).ok()?.command;
    let tenants = written_tenants(&command, |tenant| {
        limit_of(view.namespace(tenant).quota) == Some(limit)
    })?;
    if quota == Quota::NamespaceBytes
        && view.has_indexes()
        && let Some(error) = view.name_index_quota(&command, limit)
    {
        let message = format!("{} for the tenant {tenants}", error.message());
        return Some(error.with_message(message));
    }
    Some(Error::from(rejection.clone()).with_message(format!(
        "the tenant {tenants} would exceed its quota {setting} of {limit}: delete keys, or have the quota raised"
    )))
}

fn exceeded(rejection: &Rejection) -> Option<(Quota, u64)> {
    if let Rejection::InPart { cause, .. } = rejection {
        return exceeded(cause);
    }
    let Rejection::QuotaExceeded { quota, limit } = rejection else {
        return None;
    };
    Some((*quota, *limit))
}

/// Names the tenants to which a command writes, and which have the exceeded limit. `None`: there is none.
fn written_tenants(command: &Command, has_limit: impl Fn(&[u8]) -> bool) -> Option<String> {
    let mut tenants = BTreeSet::new();
    command.demands(&mut |scope, needs| {
        let tenant = match scope {
            Place::Key(key) => namespace_of(key),
            Place::Range(range) => namespace_of(range.start()),
            Place::Anywhere | Place::Cluster => return,
        };
        if needs.covers(Permissions::of(&[Permission::Write])) && has_limit(tenant) {
            tenants.insert(format!("`{}`", tenant.escape_ascii()));
        }
    });
    let mut named: Vec<&str> = tenants
        .iter()
        .take(NAMED_TENANTS_MAX)
        .map(String::as_str)
        .collect();
    if tenants.len() > NAMED_TENANTS_MAX {
        named.push("another one of this request");
    }
    (!named.is_empty()).then(|| named.join(" or "))
}
