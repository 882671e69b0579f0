//! The names of users and roles. etcd allows any text, and Concord only a [`Name`] that it has not reserved.
//!
//! Another name is stored in the escaped form of [`concord_auth::etcd_name`]: the role `admin` becomes `etcd@admin`.

use concord_auth::etcd_name::{self, escaped, unescaped};
use concord_auth::{BuiltinRole, Name, TENANT_ROLE_PREFIX};

use crate::error::quotable;

/// Returns the name under which a user is stored. One that is too long stays too long.
pub(crate) fn of_user(name: &str) -> String {
    etcd_name::of_user(quotable(name))
}

/// Returns the name under which a role that a client has created is stored.
pub(crate) fn of_role(name: &str) -> String {
    match is_reserved(name) {
        true => escaped(quotable(name)),
        false => of_user(name),
    }
}

/// Returns whether Concord itself can have a role of this name.
pub(super) fn is_reserved(role: &str) -> bool {
    BuiltinRole::named(role).is_some() || role.starts_with(TENANT_ROLE_PREFIX)
}

/// Returns the name by which clients know a user.
pub(super) fn shown_user(stored: &Name) -> String {
    shown(stored.as_str(), of_user)
}

/// Returns the name by which clients know a role.
pub(super) fn shown_role(stored: &Name) -> String {
    shown(stored.as_str(), of_role)
}

fn shown(stored: &str, store: fn(&str) -> String) -> String {
    let name = unescaped(stored).filter(|name| store(name) == stored);
    name.unwrap_or_else(|| stored.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_shown_as_it_was_given() {
        let names = [
            "joe",
            "a@b",
            "a b@c",
            "*.example.com",
            "_a",
            "ä",
            "admin",
            "tenant_a",
            "etcd@joe",
            "etcd@",
            "etcd@@4",
        ];
        for name in names {
            assert_eq!(shown_user(&Name::new(of_user(name)).unwrap()), name);
            assert_eq!(shown_role(&Name::new(of_role(name)).unwrap()), name);
        }
        assert_eq!([of_user("admin"), of_role("admin")], ["admin", "etcd@admin"]);
        assert_eq!(of_user("system:node"), "etcd@system@3anode");
    }
}
