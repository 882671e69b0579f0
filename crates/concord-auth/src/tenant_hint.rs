//! Tells a tenant which key or name would work, after a request outside its namespace was denied.
//!
//! The hint depends only on the request and on the caller's own rights, so it reveals nothing about the store.

use crate::authorize::{Denied, Spot};
use crate::policy::RESERVED_TENANT_IDS;

/// The namespace of the keys of queues. Those of the recipes are [`RESERVED_TENANT_IDS`].
const QUEUES: &str = "@queue";
/// The namespace of the states and drain marks of instances.
const INSTANCE_STATES: &str = "@service";

/// Returns the hint. `None`: the caller is no tenant, or the request would also be denied in its namespace.
pub(crate) fn hint(denied: &Denied) -> Option<String> {
    let tenant = str::from_utf8(denied.principal.tenant()?).ok()?;
    let prefix = format!("{tenant}:");
    if !denied
        .principal
        .rights()
        .at(prefix.as_bytes())
        .covers(denied.missing.needs)
    {
        return None;
    }
    let (what, asked): (_, &[u8]) = match &denied.missing.spot {
        Spot::Key(key) => ("the key", key),
        Spot::Range(range) => ("keys from", range.start()),
        Spot::Anywhere => ("keys", b""),
        Spot::Everywhere => return None,
    };
    let asked = str::from_utf8(asked).unwrap_or_default();
    if asked.is_empty() || asked.starts_with(&prefix) {
        return Some(format!(
            "the keys of the tenant `{tenant}` begin with `{prefix}`, and its names with `{tenant}#`"
        ));
    }
    let key = format!(
        "{what} `{prefix}{}`",
        without_tenant(asked, tenant).escape_debug()
    );
    let remedy = match after_root(asked) {
        None => key,
        Some(rest) => match rest.split_once('#') {
            Some((name, _)) => format!(
                "the name `{tenant}#{}`",
                without_tenant(name, tenant).escape_debug()
            ),
            // The key of a sequence, for example, looks like one that the caller has chosen.
            None => format!(
                "the name `{tenant}#{}`, or {key}",
                without_tenant(rest, tenant).escape_debug()
            ),
        },
    };
    Some(format!("as the tenant `{tenant}`, use {remedy}"))
}

/// Removes the tenant's id from a key or name that has it with the wrong separator.
fn without_tenant<'a>(text: &'a str, tenant: &str) -> &'a str {
    let rest = text.strip_prefix(tenant);
    rest.and_then(|rest| rest.strip_prefix([':', '#', '/']))
        .unwrap_or(text)
}

/// Returns the rest of the key of a recipe or queue, from its name on. The key can be that of another tenant.
fn after_root(key: &str) -> Option<&str> {
    let is_root = |part| part == QUEUES || part == INSTANCE_STATES || RESERVED_TENANT_IDS.contains(&part);
    let (first, rest) = key.split_once(':')?;
    if is_root(first) {
        return Some(rest);
    }
    let (second, rest) = rest.split_once(':')?;
    is_root(second).then_some(rest)
}
