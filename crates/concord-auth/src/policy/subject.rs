//! Names the subject of a policy edit, for the audit log.

use std::str;

use super::stored::{BUILTIN_ROLES, LOGINS, NAMES, PASSWORDS, REQUIRED, ROLES, TENANTS, TOKENS};
use crate::token::TokenId;

/// Returns the subject of the record under `key`: `token <id>`, `token name <name>`, `role <name>`,
/// `tenant <id>`, `password of token <id>`, `login of token <id>` or `authentication`. `None` if the record
/// has no subject. Reveals nothing of the record's contents.
#[must_use]
pub fn subject_of(key: &[u8]) -> Option<String> {
    let named = |kind: &[u8]| str::from_utf8(key.strip_prefix(kind)?).ok();
    if let Some(id) = key.strip_prefix(TOKENS) {
        return Some(format!("token {}", TokenId::from_bytes(id.try_into().ok()?)));
    }
    for (kind, what) in [(PASSWORDS, "password"), (LOGINS, "login")] {
        if let Some(rest) = key.strip_prefix(kind) {
            let (id, _) = rest.split_first_chunk()?;
            return Some(format!("{what} of token {}", TokenId::from_bytes(*id)));
        }
    }
    if key == REQUIRED {
        return Some("authentication".to_owned());
    }
    let name = named(NAMES).map(|name| format!("token name {name}"));
    let role = || {
        named(ROLES)
            .or_else(|| named(BUILTIN_ROLES))
            .map(|name| format!("role {name}"))
    };
    name.or_else(role)
        .or_else(|| named(TENANTS).map(|name| format!("tenant {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Name;
    use crate::policy::stored;

    #[test]
    fn records_are_named_by_what_everybody_knows() {
        let name = Name::new("ada").unwrap();
        let id = TokenId::from_bytes([0xab; TokenId::BYTES]);
        let token = subject_of(&stored::token_key(id));
        assert_eq!(token, Some(format!("token {id}")));
        assert_eq!(
            subject_of(&stored::name_key(&name)).as_deref(),
            Some("token name ada")
        );
        assert_eq!(subject_of(&stored::role_key(&name)).as_deref(), Some("role ada"));
        assert_eq!(subject_of(b"oacme").as_deref(), Some("tenant acme"));
        assert_eq!(
            subject_of(&stored::login_key(id, id)),
            Some(format!("login of token {id}"))
        );
        let password = subject_of(&stored::password_key(id));
        assert_eq!(password, Some(format!("password of token {id}")));
        assert_eq!(subject_of(b"a").as_deref(), Some("authentication"));
        assert_eq!(subject_of(b"c"), None);
        assert_eq!(subject_of(b"t short"), None);
    }
}
