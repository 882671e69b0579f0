//! Tells whether a client has written to a store. A store without such writes can give way to another one.

use concord_auth::Policy;
use concord_core::ids::Revision;
use concord_core::view::ReadView;

/// Returns whether a store has more than a node writes by itself: settings, records of members, the first token and the
/// record that it is protected.
pub(crate) fn has_writes(view: &ReadView) -> bool {
    view.restore().is_some() || has_content(view)
}

/// Does the same, but ignores a restore that has not ended.
pub(crate) fn has_content(view: &ReadView) -> bool {
    let policy = Policy::of(view);
    let is_unused = view.revision() <= Revision::EMPTY
        && view.is_vacant()
        && view.subscriptions().next().is_none()
        && !policy.requires_tokens()
        && policy.role_names().is_ok_and(|roles| roles.is_empty())
        && policy.tenants(None, 1).is_ok_and(|tenants| tenants.is_empty())
        && policy
            .tokens(None, 2)
            .is_ok_and(|tokens| match tokens.as_slice() {
                [] => true,
                [first] => {
                    first.name.as_ref().is_some_and(|name| name.as_str() == "root")
                        && !policy.has_password(first.id)
                }
                _ => false,
            });
    !is_unused
}
