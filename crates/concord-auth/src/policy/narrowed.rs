//! Counts the tokens that lose permissions by an ACL.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::ids::Timestamp;

use super::access::has_ended;
use super::change::count;
use super::stored::{self, StoredToken};
use super::{Policy, PolicyError, Records};
use crate::name::Name;
use crate::pattern::Pattern;
use crate::permission::Permissions;

impl<R: Records> Policy<R> {
    /// Returns how many valid tokens lose permissions by [`Policy::set_acl`] with these arguments. A token that has
    /// these permissions at every key in another way loses nothing. Reads all tokens, unless the ACL only adds.
    ///
    /// # Errors
    ///
    /// If the role does not exist or is protected, or a record cannot be read.
    pub fn tokens_narrowed(
        &self,
        name: &Name,
        pattern: &Pattern,
        permissions: Permissions,
        now: Timestamp,
    ) -> Result<u64, PolicyError> {
        let role = self.role_for_acls(name)?;
        let lost = match role.acls.iter().find(|(other, _)| other == pattern) {
            Some((_, before)) => before.intersection(role.permissions).without(permissions),
            None if role.acls.is_empty() => role.permissions,
            None => Permissions::NONE,
        };
        if lost == Permissions::NONE {
            return Ok(0);
        }
        let (held, mut narrowed) = ((name.clone(), role.born), BTreeSet::new());
        // Many tokens share a role, which is therefore decoded once.
        let mut known = BTreeMap::new();
        self.each(stored::TOKENS, |key, record| {
            let token = StoredToken::decode(key, record)?;
            if has_ended(&token, now) || !token.roles.contains(&held) {
                return Ok(());
            }
            let mut kept = token.permissions;
            for other in token.roles.into_iter().filter(|other| *other != held) {
                let granted = known
                    .entry(other)
                    .or_insert_with_key(|other| self.everywhere(other));
                kept = kept.union(*granted);
            }
            if !kept.covers(lost) {
                narrowed.insert(token.principal);
            }
            Ok(())
        })?;
        Ok(count(narrowed.len()))
    }

    /// Returns what a role of a token grants at every key.
    fn everywhere(&self, (name, born): &(Name, u64)) -> Permissions {
        let role = self.stored_role(name).ok().flatten();
        role.filter(|role| role.born == *born && role.acls.is_empty())
            .map_or(Permissions::NONE, |role| role.permissions)
    }
}

#[cfg(test)]
mod tests {
    use concord_core::PolicyChange;

    use super::*;
    use crate::permission::Permission;
    use crate::policy::tests::{Stored, name, secret};

    const NOW: Timestamp = Timestamp::new(1_000);
    const READ: Permissions = Permissions::of(&[Permission::Read]);

    #[test]
    fn acls_narrow_a_built_in_role_and_the_last_one_stays() {
        let mut stored = Stored::default();
        stored.token(1, Permissions::NONE, &["viewer"]);
        stored.token(2, Permissions::NONE, &["viewer", "editor"]);
        stored.token(3, READ, &["viewer"]);
        stored.token(4, Permissions::NONE, &["editor"]);
        let viewer = name("viewer");
        let (users, orders) = (
            Pattern::new("users:*").unwrap(),
            Pattern::new("orders:*").unwrap(),
        );
        let narrowed = |stored: &Stored, pattern, permissions| {
            stored
                .policy()
                .tokens_narrowed(&viewer, pattern, permissions, NOW)
                .unwrap()
        };
        let rights_at = |stored: &Stored, key: &str| {
            let principal = stored.policy().authenticate(&secret(1), NOW).unwrap();
            principal.rights().at(key.as_bytes())
        };
        assert_eq!(narrowed(&stored, &users, READ), 1);
        stored
            .change(|policy| policy.set_acl(&viewer, &users, Permissions::ALL))
            .unwrap();
        assert_eq!(rights_at(&stored, "users:1"), READ);
        assert_eq!(rights_at(&stored, "orders:1"), Permissions::NONE);
        assert_eq!(narrowed(&stored, &orders, READ), 0, "a second ACL only adds");
        assert_eq!(narrowed(&stored, &users, Permissions::NONE), 1);
        assert!(stored.policy().role(&viewer).unwrap().is_builtin);
        assert_eq!(stored.policy().roles(None, 10).unwrap(), []);

        let refused = stored.policy().delete_acl(&viewer, &users);
        assert!(matches!(refused, Err(PolicyError::Protected { .. })));
        let all = Pattern::new("*").unwrap();
        stored
            .change(|policy| policy.set_acl(&viewer, &all, READ))
            .unwrap();
        let edits = stored.policy().delete_acl(&viewer, &users).unwrap();
        assert_eq!(
            stored.policy().differences(&PolicyChange::new(0, edits), true),
            ["role viewer: ACL at `users:*` removed"]
        );
        assert_eq!(rights_at(&stored, "orders:1"), READ);
        for fixed in ["admin", "none"] {
            let refused = stored.policy().set_acl(&name(fixed), &users, READ);
            assert!(matches!(refused, Err(PolicyError::Protected { .. })), "{fixed}");
        }
    }
}
