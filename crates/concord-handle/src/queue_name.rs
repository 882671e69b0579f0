//! Names of queues, and the keys that belong to them.

use concord_auth::policy::TenantId;
use concord_query::queue::QueueKeys;

use crate::error::Error;
use crate::recipe_name::check_name;

/// Splits a name into its tenant and the rest.
pub(crate) fn split_name(name: &str) -> Result<(Option<&str>, &str), Error> {
    let Some((tenant, bare)) = name.split_once('#') else {
        return Ok((None, name));
    };
    TenantId::new(tenant)?;
    Ok((Some(tenant), bare))
}

pub(crate) fn keys_of(name: &str) -> Result<QueueKeys, Error> {
    check_name(split_name(name)?.1)?;
    Ok(QueueKeys::new(name))
}
