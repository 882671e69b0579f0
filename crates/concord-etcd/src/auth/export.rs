//! The users and roles of a view, as a snapshot of etcd has them.
//!
//! etcd verifies only bcrypt hashes, so a user keeps its password only if etcd has set it. A token that expires is left
//! out, because a user of etcd does not.

use std::collections::BTreeMap;

use concord_auth::{BuiltinRole, Name, Policy, PolicyError};
use concord_core::ReadView;

use super::ROOT;
use super::name::{shown_role, shown_user};
use super::permission::granted;
use crate::pb::authpb::{Role, User, UserAddOptions};

/// Users and roles, by name.
#[derive(Default)]
pub(crate) struct Exported {
    pub(crate) is_enabled: bool,
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) roles: BTreeMap<String, Role>,
}

impl Exported {
    /// Leaves out each record that it cannot read, which grants nothing in Concord either.
    pub(crate) fn of(view: &ReadView) -> Self {
        let (policy, mut all) = (Policy::of(view), Self::default());
        for name in policy.role_names().unwrap_or_default() {
            if let Ok(role) = policy.role(&name) {
                let (shown, key_permission) = (shown_role(&name), granted(&role));
                let name = shown.clone().into();
                all.roles.insert(shown, Role { name, key_permission });
            }
        }
        let mut can_root_log_in = false;
        for name in policy.names().unwrap_or_default() {
            if let Ok(Some((user, has_lost_password))) = user(view, &name) {
                can_root_log_in |=
                    user.name == ROOT && user.roles.iter().any(|role| role == ROOT) && !has_lost_password;
                all.users.insert(shown_user(&name), user);
            }
        }
        // Otherwise nobody could administer etcd.
        all.is_enabled = policy.requires_tokens() && can_root_log_in;
        all
    }
}

/// Returns a user, and whether it has a password that etcd cannot verify.
fn user(view: &ReadView, name: &Name) -> Result<Option<(User, bool)>, PolicyError> {
    let policy = Policy::of(view);
    let token = policy.token_named(name)?;
    if token.expires_at.is_some() {
        return Ok(None);
    }
    let is_custom = |role: &&Name| BuiltinRole::named(role.as_str()).is_none();
    let mut roles: Vec<String> = token.roles.iter().filter(is_custom).map(shown_role).collect();
    // In etcd, this name alone gives all rights.
    roles.retain(|role| role != ROOT);
    let principal = policy.recognize_named(name, view.now());
    if principal.is_ok_and(|principal| {
        principal
            .rights()
            .covers_everywhere(BuiltinRole::Admin.permissions())
    }) {
        roles.push(ROOT.to_owned());
    }
    // etcd searches this list by bisection.
    roles.sort_unstable();
    let password = policy
        .password(name, view.now())?
        .map(|(_, hash)| hash.to_bcrypt());
    let (no_password, is_lost) = (password.is_none(), password == Some(None));
    let user = User {
        name: shown_user(name).into(),
        password: password.flatten().unwrap_or_default().into(),
        roles,
        options: Some(UserAddOptions { no_password }),
    };
    Ok(Some((user, is_lost)))
}
