//! Describes the effect of a policy change in words, for the audit log.
//!
//! The text comes from the records before and after the change, so it states the effect and not the request.
//! It never contains the hash of a secret.

use std::collections::BTreeSet;

use concord_core::namespace::SharedQuota;
use concord_core::{NamespaceEdit, PolicyChange};

use super::stored::{
    self, BUILTIN_ROLES, LOGINS, PASSWORDS, REQUIRED, ROLES, StoredPassword, StoredRole, StoredToken,
    TENANTS, TOKENS,
};
use super::{Edit, Policy, Records};
use crate::permission::Permissions;
use crate::principal::BuiltinRole;
use crate::token::TokenId;

impl<R: Records> Policy<R> {
    /// Describes the effect of a change of this policy, without repetitions. `shows_patterns` controls
    /// whether the text contains key patterns.
    #[must_use]
    pub fn differences(&self, change: &PolicyChange, shows_patterns: bool) -> Vec<String> {
        let (mut reported, mut lines) = (BTreeSet::new(), Vec::new());
        let mut report = |text: String| {
            if reported.insert(text.clone()) {
                lines.push(text);
            }
        };
        for edit in &change.edits {
            if edit.key.starts_with(TOKENS) {
                self.describe_token(edit, &change.edits, &mut report);
            } else if edit.key.starts_with(ROLES) || edit.key.starts_with(BUILTIN_ROLES) {
                self.describe_role(edit, shows_patterns, &mut report);
            } else if edit.key.starts_with(TENANTS) {
                let verb = match (self.records.get(&edit.key), &edit.record) {
                    (None, Some(_)) => "created",
                    (Some(_), Some(_)) => "changed",
                    (_, None) => "deleted",
                };
                report(format!("tenant {}: {verb}", name_in(&edit.key)));
            } else if edit.key.starts_with(PASSWORDS) || edit.key.starts_with(LOGINS) {
                self.describe_user(edit, &mut report);
            } else if edit.key.starts_with(SharedQuota::KEY_PREFIX) {
                shared_quota(edit).into_iter().for_each(&mut report);
            } else if edit.key == REQUIRED {
                let what = if edit.record.is_some() {
                    "required of"
                } else {
                    "no longer required of"
                };
                report(format!("authentication: {what} every client"));
            } else if edit.key == stored::PROTECTED {
                report("authentication: the cluster is protected".to_owned());
            }
        }
        for edit in change.namespaces.iter().filter(|edit| !edit.delete_keys) {
            report(quota(edit));
        }
        lines
    }

    fn describe_token(&self, edit: &Edit, all: &[Edit], report: &mut impl FnMut(String)) {
        let read = |record: &[u8]| StoredToken::decode(&edit.key, record).ok();
        let before = self.records.get(&edit.key).and_then(|record| read(&record));
        let after = edit.record.as_ref().and_then(|record| read(record));
        let Some(token) = after.as_ref().or(before.as_ref()) else {
            return;
        };
        let who = match &token.name {
            Some(name) => format!("token {name} ({})", token.principal),
            None => format!("token {}", token.principal),
        };
        match (&before, &after) {
            (None, Some(new)) if new.hash.id() == new.principal => {
                report(format!("{who}: created"));
                for (role, _) in &new.roles {
                    report(format!("{who}: role {role} granted"));
                }
                if new.permissions != Permissions::NONE {
                    report(format!("{who}: permissions {} granted", new.permissions));
                }
            }
            (None, Some(_)) => report(format!("{who}: new secret")),
            (Some(old), Some(new)) => {
                for (role, _) in new.roles.iter().filter(|role| !old.roles.contains(role)) {
                    report(format!("{who}: role {role} granted"));
                }
                for (role, _) in old.roles.iter().filter(|role| !new.roles.contains(role)) {
                    report(format!("{who}: role {role} taken"));
                }
            }
            // The text about a new secret covers the secret that it replaces.
            (Some(old), None) if !gets_secret(all, old.principal) => report(format!("{who}: revoked")),
            (Some(_), None) | (None, None) => {}
        }
    }

    /// Passwords that end with their user, and logins that have expired, need no text of their own.
    fn describe_user(&self, edit: &Edit, report: &mut impl FnMut(String)) {
        let Some(record) = &edit.record else { return };
        let user = edit.key.get(1..).and_then(|rest| rest.split_first_chunk());
        let Some(user) = user.map(|(id, _)| TokenId::from_bytes(*id)) else {
            return;
        };
        let key = stored::password_key(user);
        let read = |record: &[u8]| StoredPassword::decode(&key, record).ok();
        let before = self.records.get(&key).and_then(|record| read(&record));
        let after = (edit.key == key).then(|| read(record)).flatten();
        let what = match (&before, &after) {
            (_, None) => "logged in",
            (Some(before), Some(after)) if before.hash == after.hash => "logins ended",
            (_, Some(_)) => "password set",
        };
        match after.or(before) {
            Some(password) => report(format!("token {} ({user}): {what}", password.name)),
            None => report(format!("token {user}: {what}")),
        }
    }

    fn describe_role(&self, edit: &Edit, shows_patterns: bool, report: &mut impl FnMut(String)) {
        let role = name_in(&edit.key);
        let read = |record: &[u8]| StoredRole::decode(&edit.key, record).ok();
        let original = || BuiltinRole::named(&role).map(StoredRole::builtin);
        let before = self
            .records
            .get(&edit.key)
            .and_then(|record| read(&record))
            .or_else(original);
        let Some(after) = edit
            .record
            .as_ref()
            .and_then(|record| read(record))
            .or_else(original)
        else {
            report(format!("role {role}: deleted"));
            return;
        };
        match &before {
            None if after.acls.is_empty() => {
                report(format!(
                    "role {role}: created, {} at every key",
                    words(after.permissions)
                ));
            }
            None => report(format!(
                "role {role}: created, {} at most",
                words(after.permissions)
            )),
            Some(before) if before.permissions != after.permissions => {
                report(format!("role {role}: permissions {}", words(after.permissions)));
            }
            Some(_) => {}
        }
        let known = before.map(|role| role.acls).unwrap_or_default();
        let shown = |pattern: &crate::Pattern| match shows_patterns {
            true => format!("`{}`", pattern.to_string().escape_debug()),
            false => "a pattern".to_owned(),
        };
        for (pattern, permissions) in after.acls.iter().filter(|acl| !known.contains(acl)) {
            report(format!(
                "role {role}: {} at {}",
                words(*permissions),
                shown(pattern)
            ));
        }
        let stays = |pattern| after.acls.iter().any(|(other, _)| other == pattern);
        for (pattern, _) in known.iter().filter(|(pattern, _)| !stays(pattern)) {
            report(format!("role {role}: ACL at {} removed", shown(pattern)));
        }
        if edit.record.is_none() {
            report(format!("role {role}: {} at every key", words(after.permissions)));
        }
    }
}

/// Returns whether these edits write a secret of this token.
fn gets_secret(edits: &[Edit], principal: TokenId) -> bool {
    let tokens = edits.iter().filter(|edit| edit.key.starts_with(TOKENS));
    let mut written = tokens.filter_map(|edit| StoredToken::decode(&edit.key, edit.record.as_ref()?).ok());
    written.any(|token| token.principal == principal)
}

fn quota(edit: &NamespaceEdit) -> String {
    let namespace = String::from_utf8_lossy(&edit.namespace).into_owned();
    let limits = [
        ("max_keys", edit.quota.max_keys),
        ("max_storage_bytes", edit.quota.max_storage_bytes),
        ("max_ops_per_sec", edit.quota.max_ops_per_sec),
    ];
    let set = limits
        .into_iter()
        .filter_map(|(name, limit)| Some(format!("{name} {}", limit?)));
    let set = set.collect::<Vec<_>>().join(", ");
    let set = if set.is_empty() { "none" } else { &set };
    format!("tenant {namespace}: quota {set}")
}

/// The record is removed only with its tenant, which has a text of its own.
fn shared_quota(edit: &Edit) -> Option<String> {
    let quota = SharedQuota::decode(edit.record.as_ref()?).ok()?;
    let limits = [
        ("max_leases", quota.max_leases),
        ("max_watches_per_node", quota.max_watches_per_node),
    ];
    let set = limits.into_iter().filter_map(|(name, limit)| match limit? {
        u64::MAX => Some(format!("{name} unlimited")),
        limit => Some(format!("{name} {limit}")),
    });
    let set = set.collect::<Vec<_>>().join(", ");
    Some(format!("tenant {}: quota {set}", name_in(&edit.key)))
}

fn words(permissions: Permissions) -> String {
    match permissions {
        Permissions::NONE => "nothing".to_owned(),
        some => some.to_string(),
    }
}

fn name_in(key: &[u8]) -> String {
    String::from_utf8_lossy(key.get(1..).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use concord_core::NamespaceQuota;
    use concord_core::ids::Timestamp;

    use super::*;
    use crate::Permission;
    use crate::name::Name;
    use crate::pattern::Pattern;
    use crate::policy::tests::{Stored, name, new_token, secret};
    use crate::policy::{NewTenant, NewToken, PolicyError, TenantId};

    const READ: Permissions = Permissions::of(&[Permission::Read]);

    fn change(
        stored: &mut Stored,
        draft: impl Fn(&Policy<&Stored>) -> Result<Vec<Edit>, PolicyError>,
    ) -> Vec<String> {
        let edits = draft(&stored.policy()).unwrap();
        let reported = stored
            .policy()
            .differences(&PolicyChange::new(stored.revision, edits), true);
        stored.change(draft).unwrap();
        reported
    }

    #[test]
    fn a_change_says_who_got_which_right() {
        let mut stored = Stored::default();
        let admin = Name::new(BuiltinRole::Admin.name()).unwrap();
        let new = NewToken {
            name: Some(name("joe")),
            roles: vec![name("viewer")],
            ..new_token(1)
        };
        let (id, now, later) = (new.hash.id(), Timestamp::new(1_000), Timestamp::new(2_000));
        let joe = |text: &str| format!("token joe ({id}): {text}");
        let reported = change(&mut stored, |policy| policy.create_token(&new));
        assert_eq!(reported, [joe("created"), joe("role viewer granted")]);
        let reported = change(&mut stored, |policy| {
            policy.rotate_token(id, secret(2).hash(), now, later)
        });
        assert_eq!(reported, [joe("new secret")]);
        let reported = change(&mut stored, |policy| policy.grant_role(id, &admin));
        assert_eq!(reported, [joe("role admin granted")], "once for all secrets");
        let reported = change(&mut stored, |policy| policy.take_role(id, &admin));
        assert_eq!(reported, [joe("role admin taken")]);
        let reported = change(&mut stored, |policy| policy.revoke_token(id));
        assert_eq!(reported, [joe("revoked")]);
    }

    #[test]
    fn a_change_says_which_patterns_and_permissions() {
        let mut stored = Stored::default();
        let (role, pattern) = (name("sales"), Pattern::new("orders:*").unwrap());
        let reported = change(&mut stored, |policy| policy.create_role(&role, Permissions::ALL));
        assert_eq!(
            reported,
            ["role sales: created, read+write+delete+admin at every key"]
        );
        let reported = change(&mut stored, |policy| policy.update_role(&role, READ));
        assert_eq!(reported, ["role sales: permissions read"]);
        let acl = |policy: &Policy<&Stored>| policy.set_acl(&role, &pattern, READ);
        let hidden = PolicyChange::new(stored.revision, acl(&stored.policy()).unwrap());
        assert_eq!(
            stored.policy().differences(&hidden, false),
            ["role sales: read at a pattern"]
        );
        assert_eq!(change(&mut stored, acl), ["role sales: read at `orders:*`"]);
        let reported = change(&mut stored, |policy| policy.delete_role(&role));
        assert_eq!(reported, ["role sales: deleted"]);
        let new = NewTenant {
            id: TenantId::new("acme").unwrap(),
            name: None,
            quota: NamespaceQuota {
                max_keys: Some(5),
                ..NamespaceQuota::UNLIMITED
            },
            now: Timestamp::new(1),
        };
        let tenant = stored.policy().create_tenant(&new).unwrap();
        let reported = stored.policy().differences(&tenant, true);
        assert_eq!(
            reported,
            [
                "role tenant_acme: created, read+write+delete at most",
                "role tenant_acme: read+write+delete at `acme:*`",
                "tenant acme: created",
                "tenant acme: quota max_keys 5",
            ]
        );
    }
}
