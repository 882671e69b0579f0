//! Tests which changes count as additions (I22).

use concord_core::{NamespaceQuota, PolicyChange};

use super::*;

const END: Timestamp = Timestamp::new(2_000);

fn tenant(id: &str) -> NewTenant {
    NewTenant {
        id: TenantId::new(id).unwrap(),
        name: None,
        quota: NamespaceQuota::UNLIMITED,
        now: NOW,
    }
}

fn named(byte: u8, now: Timestamp, expires_at: Option<Timestamp>) -> NewToken {
    NewToken {
        name: Some(name("session")),
        lifetime: Lifetime { now, expires_at },
        ..new_token(byte)
    }
}

#[test]
fn new_tokens_roles_and_tenants_are_additions_and_no_change_of_an_existing_one_is() {
    let mut stored = Stored::default();
    stored.role("app", READ, &[("a*", READ)]);
    let id = stored.token(1, READ, &["app"]);
    stored
        .change(|policy| Ok(policy.create_tenant(&tenant("acme"))?.edits))
        .unwrap();
    let policy = stored.policy();
    let only_adds = |edits: Result<Vec<Edit>, PolicyError>| {
        policy.only_adds(&PolicyChange::new(stored.revision, edits.unwrap()), NOW)
    };
    assert!(only_adds(policy.create_token(&named(2, NOW, None))));
    assert!(only_adds(policy.create_role(&name("other"), READ)));
    assert!(policy.only_adds(&policy.create_tenant(&tenant("beta")).unwrap(), NOW));

    let pattern = Pattern::new("b*").unwrap();
    assert!(!only_adds(policy.revoke_token(id)));
    assert!(!only_adds(policy.rotate_token(id, secret(3).hash(), NOW, NOW)));
    assert!(!only_adds(policy.rotate_token(id, secret(3).hash(), NOW, END)));
    assert!(!only_adds(policy.update_role(&name("app"), NONE)));
    assert!(!only_adds(policy.delete_role(&name("app"))));
    assert!(!only_adds(policy.set_acl(&name("app"), &pattern, NONE)));
    // These two create a record, and still narrow others.
    assert!(!only_adds(policy.set_acl(&name("viewer"), &pattern, READ)));
    assert!(!only_adds(Ok(vec![change::write(
        Bytes::from_static(stored::REQUIRED),
        Bytes::new()
    )])));
    let deletion = policy.delete_tenant(&tenant("acme").id, false).unwrap();
    assert!(!policy.only_adds(&deletion, NOW));
}

#[test]
fn a_token_that_takes_the_name_of_an_expired_one_is_an_addition() {
    let mut stored = Stored::default();
    stored
        .change(|policy| policy.create_token(&named(1, NOW, Some(END))))
        .unwrap();
    let policy = stored.policy();
    let edits = policy.create_token(&named(2, END, None)).unwrap();
    let change = PolicyChange::new(stored.revision, edits);
    assert!(policy.only_adds(&change, END));
    assert!(!policy.only_adds(&change, NOW), "it would remove a valid token");
}
