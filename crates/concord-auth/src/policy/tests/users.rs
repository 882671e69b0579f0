//! Tests of users: passwords, logins, and the record that makes every client need a token.

use super::*;
use crate::login::{LoggedIn, LoginToken, ShownLogin};
use crate::password::{Cost, PasswordHash, SALT_BYTES};
use crate::policy::user::LOGINS_PER_USER_MAX;

/// A hash that no test verifies, so that it costs nothing.
fn hash(byte: u8) -> PasswordHash {
    PasswordHash {
        cost: Cost::checked(8, 1).unwrap(),
        salt: [byte; SALT_BYTES],
        hash: [byte; 32],
    }
}

fn user(stored: &mut Stored, byte: u8, user: &str, roles: &[&str]) -> TokenId {
    let new = NewToken {
        name: Some(name(user)),
        roles: roles.iter().map(|role| name(role)).collect(),
        ..new_token(byte)
    };
    stored
        .change(|policy| policy.create_user(&new, Some(&hash(byte))))
        .unwrap();
    new.hash.id()
}

/// Logs a user in as after a correct password. Like in the store, the policy revision stays the same.
fn log_in(stored: &mut Stored, user: &str, byte: u8, now: u64, end: u64) -> (ShownLogin, LoggedIn) {
    let (login, _) = stored
        .policy()
        .password(&name(user), Timestamp::new(now))
        .unwrap()
        .unwrap();
    let token = LoginToken::new(login.user, &Zeroizing::new([byte; ENTROPY_BYTES]));
    let shown = ShownLogin::parse(token.expose()).unwrap();
    let revision = stored.revision;
    stored
        .change(|policy| Ok(policy.add_login(login, *shown.hash(), Timestamp::new(now), Timestamp::new(end))))
        .unwrap();
    stored.revision = revision;
    (shown, login)
}

fn logins(stored: &Stored) -> usize {
    stored.records.keys().filter(|key| key.starts_with(b"l")).count()
}

#[test]
fn a_login_has_the_rights_of_its_user_until_it_expires() {
    let mut stored = Stored::default();
    let joe = user(&mut stored, 1, "joe", &["viewer"]);
    let (shown, login) = log_in(&mut stored, "joe", 9, 1_000, 2_000);
    let principal = stored.policy().recognize_login(&shown, NOW).unwrap();
    assert_eq!(principal.token_id(), Some(joe));
    assert_eq!(principal.name(), Some("joe"));
    assert_eq!(principal.rights().at(b"a"), READ);
    assert_eq!(principal.expires_at(), Some(Timestamp::new(2_000)));
    assert_eq!(principal.login(), Some(login));
    let at = |now| stored.policy().recognize_login(&shown, Timestamp::new(now));
    assert!(at(1_999).is_ok());
    assert_eq!(at(2_000).unwrap_err(), Unauthorized);
    let later = stored
        .policy()
        .recognize_user(&login, Timestamp::new(2_000))
        .unwrap();
    assert_eq!(later.expires_at(), None, "what the login has begun goes on");
    stored
        .change(|policy| policy.grant_role(joe, &name("editor")))
        .unwrap();
    let principal = stored.policy().recognize_login(&shown, NOW).unwrap();
    assert!(principal.rights().at(b"a").covers(WRITE));
}

#[test]
fn a_login_ends_with_its_password_and_with_its_user() {
    let mut stored = Stored::default();
    let joe = user(&mut stored, 1, "joe", &["viewer"]);
    let (shown, login) = log_in(&mut stored, "joe", 9, 1_000, 2_000);
    let is_good = |stored: &Stored| {
        let policy = stored.policy();
        let is_good = policy.recognize_login(&shown, NOW).is_ok();
        assert_eq!(policy.recognize_user(&login, NOW).is_ok(), is_good);
        is_good
    };
    let mut changed = stored.clone();
    changed
        .change(|policy| policy.set_password(&name("joe"), Some(&hash(1))))
        .unwrap();
    assert!(!is_good(&changed), "the same password is a new one");
    let mut rotated = stored.clone();
    rotated
        .change(|policy| policy.rotate_token(joe, secret(5).hash(), NOW, NOW))
        .unwrap();
    assert!(!is_good(&rotated), "a rotation ends the logins");
    let (_, kept) = rotated.policy().password(&name("joe"), NOW).unwrap().unwrap();
    assert_eq!(
        kept,
        stored.policy().password(&name("joe"), NOW).unwrap().unwrap().1
    );
    stored.change(|policy| policy.revoke_token(joe)).unwrap();
    assert!(!is_good(&stored));
    assert!(!stored.records.keys().any(|key| key.starts_with(b"p")));
    user(&mut stored, 2, "joe", &["admin"]);
    assert!(!is_good(&stored), "a new user with the name is another one");
}

/// An earlier release revokes a token without its password. The name may then get another token.
#[test]
fn a_password_that_outlives_its_user_is_of_no_use() {
    let mut stored = Stored::default();
    user(&mut stored, 1, "joe", &[]);
    let (shown, login) = log_in(&mut stored, "joe", 9, 1_000, 2_000);
    let left = stored.records.clone();
    let joe = stored.policy().token_named(&name("joe")).unwrap().id;
    stored.change(|policy| policy.revoke_token(joe)).unwrap();
    let new = NewToken {
        name: Some(name("joe")),
        ..new_token(2)
    };
    stored.change(|policy| policy.create_token(&new)).unwrap();
    let beside = left
        .into_iter()
        .filter(|(key, _)| key.starts_with(b"p") || key.starts_with(b"l"));
    stored.records.extend(beside);
    assert_eq!(
        stored.policy().recognize_login(&shown, NOW).unwrap_err(),
        Unauthorized
    );
    assert_eq!(
        stored.policy().recognize_user(&login, NOW).unwrap_err(),
        Unauthorized
    );
    assert_eq!(stored.policy().password(&name("joe"), NOW).unwrap(), None);
}

#[test]
fn only_users_with_a_password_have_one() {
    let mut stored = Stored::default();
    let new = NewToken {
        name: Some(name("cert")),
        ..new_token(1)
    };
    stored.change(|policy| policy.create_user(&new, None)).unwrap();
    for other in ["cert", "unknown"] {
        assert_eq!(stored.policy().password(&name(other), NOW).unwrap(), None);
    }
    stored
        .change(|policy| policy.set_password(&name("cert"), Some(&hash(3))))
        .unwrap();
    let (_, found) = stored.policy().password(&name("cert"), NOW).unwrap().unwrap();
    assert_eq!(found, hash(3));
    stored
        .change(|policy| policy.set_password(&name("cert"), None))
        .unwrap();
    assert_eq!(stored.policy().password(&name("cert"), NOW).unwrap(), None);
    let refused = stored
        .policy()
        .set_password(&name("unknown"), Some(&hash(3)))
        .unwrap_err();
    assert!(matches!(refused, PolicyError::NotFound { .. }));
}

#[test]
fn expired_logins_make_room_and_one_user_has_a_bounded_number() {
    let mut stored = Stored::default();
    user(&mut stored, 1, "joe", &[]);
    user(&mut stored, 2, "ann", &[]);
    for byte in 0..200 {
        log_in(
            &mut stored,
            "joe",
            byte,
            1_000 + u64::from(byte),
            1_050 + u64::from(byte),
        );
    }
    assert!(
        logins(&stored) < 70,
        "{} logins, of which 50 are valid",
        logins(&stored)
    );
    log_in(&mut stored, "ann", 1, 5_000, 6_000);
    log_in(&mut stored, "ann", 2, 5_000, 6_000);
    log_in(&mut stored, "ann", 3, 5_000, 6_000);
    assert_eq!(logins(&stored), 3, "logins of others make room, too");
    let (login, _) = stored.policy().password(&name("joe"), NOW).unwrap().unwrap();
    for number in 0..=LOGINS_PER_USER_MAX {
        let mut bytes = [7; 32];
        bytes[..8].copy_from_slice(&u64::try_from(number).unwrap().to_be_bytes());
        let end = Timestamp::new(9_000 + u64::try_from(number).unwrap());
        let added = stored
            .policy()
            .add_login(login, TokenHash::from_bytes(bytes), NOW, end);
        stored.change(|_| Ok(added)).unwrap();
    }
    assert_eq!(logins(&stored), 3 + LOGINS_PER_USER_MAX);
    let records = stored.records.iter().filter(|(key, _)| key.starts_with(b"l"));
    let ends = records.map(|(key, record)| stored::StoredLogin::decode(key, record).unwrap().expires_at);
    assert!(
        !ends.into_iter().any(|end| end == Timestamp::new(9_000)),
        "the first to expire has ended"
    );
}

#[test]
fn tokens_are_required_until_they_are_not() {
    let mut stored = Stored::default();
    assert!(!stored.policy().requires_tokens());
    for required in [true, false] {
        stored
            .change(|policy| Ok(policy.require_tokens(required)))
            .unwrap();
        assert_eq!(stored.policy().requires_tokens(), required);
        assert!(stored.policy().require_tokens(required).is_empty());
    }
}

#[test]
fn damaged_records_of_users_fail_closed() {
    let mut stored = Stored::default();
    user(&mut stored, 1, "joe", &["viewer"]);
    let (shown, _) = log_in(&mut stored, "joe", 9, 1_000, 2_000);
    for (key, record) in stored.records.clone() {
        if !key.starts_with(b"p") && !key.starts_with(b"l") {
            continue;
        }
        for cut in 0..record.len() {
            let mut damaged = stored.clone();
            damaged.records.insert(key.clone(), record.slice(..cut));
            assert_eq!(
                damaged.policy().recognize_login(&shown, NOW).unwrap_err(),
                Unauthorized
            );
        }
    }
    let costly = PasswordHash {
        cost: Cost {
            memory_kib: u32::MAX,
            passes: 1,
        },
        ..hash(1)
    };
    stored
        .change(|policy| policy.set_password(&name("joe"), Some(&costly)))
        .unwrap();
    let refused = stored.policy().password(&name("joe"), NOW).unwrap_err();
    assert!(matches!(refused, PolicyError::Unreadable(_)), "{refused}");
}

#[test]
fn the_audit_log_names_users_and_shows_no_hash() {
    use concord_core::PolicyChange;
    let mut stored = Stored::default();
    let joe = user(&mut stored, 1, "joe", &[]);
    let words = |edits| stored.policy().differences(&PolicyChange::unjudged(edits), true);
    let set = stored
        .policy()
        .set_password(&name("joe"), Some(&hash(2)))
        .unwrap();
    assert_eq!(words(set), [format!("token joe ({joe}): password set")]);
    let (login, _) = stored.policy().password(&name("joe"), NOW).unwrap().unwrap();
    let added = stored
        .policy()
        .add_login(login, secret(7).hash(), NOW, Timestamp::new(2_000));
    assert_eq!(words(added), [format!("token joe ({joe}): logged in")]);
    let required = stored.policy().require_tokens(true);
    assert_eq!(words(required), ["authentication: required of every client"]);
}
