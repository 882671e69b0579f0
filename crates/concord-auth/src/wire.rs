//! The encoding of tokens, roles and rights for a remote handle.

use bytes::Bytes;
use concord_core::{KeyRange, wire_as, wire_enums, wire_structs};

use crate::policy::{Because, Explanation, OldSecret, RoleInfo, TenantId, TokenInfo};
use crate::{Name, Pattern, Permission, Permissions, Secret, TokenId};

wire_as! {
    // A display name may be free text. A node therefore takes the names in a call as text, and checks them itself.
    Name as String: |name| name.as_str().to_owned(),
        |text| Name::new(text.clone()).ok().or_else(|| Name::for_display(text).ok());
    TenantId as String: |id| id.as_str().to_owned(), |text| TenantId::new(text).ok();
    Secret as String: |secret| secret.expose().to_owned(), |text| Secret::parse(&text).ok();
    TokenId as Bytes: |id| Bytes::copy_from_slice(id.as_bytes()),
        |bytes| bytes.as_ref().try_into().ok().map(TokenId::from_bytes);
    Permissions as u64: |set| set.bits().into(), |bits| Permissions::from_bits(bits.try_into().ok()?);
    Pattern as Result<Bytes, KeyRange>:
        |pattern| match pattern.bounds().and(pattern.range()) {
            Some(range) => Err(range),
            None => Ok(Bytes::copy_from_slice(pattern.as_bytes())),
        },
        |form| match form {
            Ok(text) => Pattern::new(text).ok(),
            Err(range) => Pattern::of_range(&range).ok(),
        };
}

wire_structs! {
    TokenInfo { id, principal, name, created_at, expires_at, last_used_day, permissions, roles }
    RoleInfo { name, permissions, acls, is_builtin }
    OldSecret { expires_at, last_used_day }
    Explanation { permissions, because }
}

wire_enums! {
    Permission { 0 Read, 1 Write, 2 Delete, 3 Admin }
    Because {
        0 Token { permissions },
        1 Role { role, permissions },
        2 Acl { role, pattern, permissions },
        3 NoAcl { role },
        4 Removed { role },
    }
}
