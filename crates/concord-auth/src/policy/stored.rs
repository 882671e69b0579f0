//! The storage format of the policy: records of bytes under keys of bytes. The store replicates them without
//! interpreting them.
//!
//! ```text
//! key                          record
//! t <id of a secret>           version, hash, principal, name, created_at, expires_at, permissions, roles [(name, born)]
//! n <name of a token>          the id of its current secret
//! f <principal>                version, ids of former secrets of the token
//! r <name of a role>           version, born, permissions, ACLs [(pattern, permissions)], and in version 2
//!                              ranges [(start, end, permissions)]
//! b <name of a built-in role>  the same, while the role has ACLs
//! o <id of a tenant>           version, name, created_at, updated_at. In version 2 the name is free text
//! q <id of a tenant>           its quotas of leases and watches: see `concord_core::namespace::SharedQuota`
//! d <2 bytes>                  version, revision of the last deletion of a tenant whose id has this start of its SHA-256
//! h <id of a tenant>           version, the oldest revision that its tokens may read
//! w <id of a tenant>           version, a random number from its creation
//! v                            version, revision of the restore that the records `h` account for, policy revision after it
//! c                            version, the numbers of tokens, roles, ACLs and tenants
//! u <id of a secret>           version, the last day on which it was used
//! s                            the key that seals cursors
//! p <principal>                version, name, policy revision that set the password, memory in KiB, passes, salt, hash
//!                              (memory 0: bcrypt, whose cost stands in place of the passes)
//! l <principal> <id>           version, hash, policy revision that set the password, expires_at
//! i <hash>                     version, time, hash of a request with an idempotency key, its outcome
//! a                            version. While it exists, every client needs a token
//! m                            version. A member has run with `auth.mode = "on"`
//! g                            the latest revisions that have only added: see `ReadView::policy_addition_mark`
//! ```
//!
//! Records are `MessagePack` arrays. `born` is the policy revision at which a role was created. A token
//! refers to a role by name and `born`. A role that is recreated under an old name therefore grants nothing
//! to tokens that had the old one (D-SEC-7), and deleting a role removes only one record.
//!
//! A role has version 2 only if it has ranges. A release that does not know them cannot read the record, so it
//! gives the tokens with this role no rights.
//!
//! The records `b` and `q`, and tenants of version 2, are written only from machine version 4 on, and `m` from 11 on.

use std::num::NonZeroU64;

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};
use concord_core::{KeyRange, PrincipalId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::tenant::TenantId;
use crate::name::Name;
use crate::password::{Cost, PasswordHash, SALT_BYTES};
use crate::pattern::Pattern;
use crate::permission::Permissions;
use crate::principal::BuiltinRole;
use crate::token::{TokenHash, TokenId};

const VERSION: u8 = 1;

/// The version of roles with ranges.
const VERSION_WITH_RANGES: u8 = 2;

/// The version of tenants whose display name is free text.
const VERSION_WITH_FREE_TEXT: u8 = 2;

/// The error for a record that this version cannot read. Tokens that depend on the record get no rights from
/// it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("policy record {key} cannot be read: {reason}")]
pub struct Unreadable {
    /// The key of the record, with special characters escaped.
    pub key: String,
    /// Why the record cannot be read.
    pub reason: String,
}

/// The record of one secret of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredToken {
    pub(super) hash: TokenHash,
    /// The id of the token's first secret, which all of its secrets share. It is the public id of the token,
    /// and the id under which the store keeps its leases and idempotency keys.
    pub(super) principal: TokenId,
    pub(super) name: Option<Name>,
    pub(super) created_at: Timestamp,
    pub(super) expires_at: Option<Timestamp>,
    pub(super) permissions: Permissions,
    /// Sorted by name.
    pub(super) roles: Vec<(Name, u64)>,
}

/// The record of a custom role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredRole {
    pub(super) born: u64,
    pub(super) permissions: Permissions,
    /// Sorted by pattern.
    pub(super) acls: Vec<(Pattern, Permissions)>,
}

/// The record of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredTenant {
    pub(super) name: Name,
    pub(super) created_at: Timestamp,
    pub(super) updated_at: Timestamp,
}

/// The record of a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredPassword {
    /// The name of the token. It never changes.
    pub(super) name: Name,
    /// The revision of the policy that set the password. It identifies the password in logins.
    pub(super) set_at: NonZeroU64,
    pub(super) hash: PasswordHash,
}

/// The record of a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredLogin {
    pub(super) hash: TokenHash,
    /// The revision of the policy that set the password.
    pub(super) password: NonZeroU64,
    pub(super) expires_at: Timestamp,
}

/// The record of a change that had an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredReceipt {
    pub(super) at: Timestamp,
    pub(super) fingerprint: [u8; 32],
    pub(super) outcome: Vec<u8>,
}

/// Counters, so that limits can be checked without a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) tokens: u64,
    pub(super) roles: u64,
    pub(super) acls: u64,
    pub(super) tenants: u64,
}

pub(super) fn token_key(id: TokenId) -> Bytes {
    keyed(b't', id.as_bytes())
}

pub(super) fn name_key(name: &Name) -> Bytes {
    keyed(b'n', name.as_str().as_bytes())
}

pub(super) fn role_key(name: &Name) -> Bytes {
    let is_builtin = BuiltinRole::named(name.as_str()).is_some();
    keyed(if is_builtin { b'b' } else { b'r' }, name.as_str().as_bytes())
}

pub(super) fn tenant_key(id: &TenantId) -> Bytes {
    keyed(b'o', id.as_str().as_bytes())
}

pub(super) fn former_key(principal: TokenId) -> Bytes {
    keyed(b'f', principal.as_bytes())
}

/// Separate from the token record, because it changes without a new policy revision.
pub(super) fn used_key(id: TokenId) -> Bytes {
    keyed(b'u', id.as_bytes())
}

pub(super) fn password_key(principal: TokenId) -> Bytes {
    keyed(b'p', principal.as_bytes())
}

/// Returns the start of the keys of all logins of a user.
pub(super) fn logins_key(principal: TokenId) -> Bytes {
    keyed(b'l', principal.as_bytes())
}

pub(super) fn login_key(principal: TokenId, login: TokenId) -> Bytes {
    [logins_key(principal).as_ref(), login.as_bytes()].concat().into()
}

pub(super) const TENANTS: &[u8] = b"o";
pub(super) const TOKENS: &[u8] = b"t";
pub(super) const FORMER: &[u8] = b"f";
pub(super) const NAMES: &[u8] = b"n";
pub(super) const ROLES: &[u8] = b"r";
pub(super) const BUILTIN_ROLES: &[u8] = b"b";
pub(super) const TOTALS: &[u8] = b"c";
pub(super) const SEAL: &[u8] = b"s";
pub(super) const PASSWORDS: &[u8] = b"p";
pub(super) const LOGINS: &[u8] = b"l";
pub(super) const RECEIPTS: &[u8] = b"i";
pub(super) const REOPENED: &[u8] = b"v";
pub(super) const REQUIRED: &[u8] = concord_core::policy::TOKENS_REQUIRED_KEY;
/// The key of the record that closes the nodes without a stated mode.
pub(super) const PROTECTED: &[u8] = concord_core::policy::PROTECTED_KEY;

pub(super) fn keyed(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

#[derive(Serialize, Deserialize)]
struct TokenRecord {
    version: u8,
    hash: [u8; 32],
    principal: [u8; TokenId::BYTES],
    name: Option<String>,
    created_at: u64,
    expires_at: Option<u64>,
    permissions: u8,
    roles: Vec<(String, u64)>,
}

#[derive(Serialize, Deserialize)]
struct RoleRecord {
    version: u8,
    born: u64,
    permissions: u8,
    acls: Vec<(serde_bytes::ByteBuf, u8)>,
    /// Start, end if there is one, permissions. Only in version 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ranges: Vec<(serde_bytes::ByteBuf, Option<serde_bytes::ByteBuf>, u8)>,
}

impl StoredToken {
    pub(super) fn encode(&self) -> Bytes {
        encode(&TokenRecord {
            version: VERSION,
            hash: *self.hash.as_bytes(),
            principal: *self.principal.as_bytes(),
            name: self.name.as_ref().map(|name| name.as_str().to_owned()),
            created_at: self.created_at.get(),
            expires_at: self.expires_at.map(Timestamp::get),
            permissions: self.permissions.bits(),
            roles: self
                .roles
                .iter()
                .map(|(name, born)| (name.as_str().to_owned(), *born))
                .collect(),
        })
    }

    pub(super) fn decode(key: &[u8], record: &[u8]) -> Result<Self, Unreadable> {
        let unreadable = |reason: String| unreadable(key, reason);
        let record: TokenRecord = decode(key, record)?;
        check_version(key, record.version)?;
        let name = |text: String| Name::new(text).map_err(|error| unreadable(error.to_string()));
        Ok(Self {
            hash: TokenHash::from_bytes(record.hash),
            principal: TokenId::from_bytes(record.principal),
            name: record.name.map(name).transpose()?,
            created_at: Timestamp::new(record.created_at),
            expires_at: record.expires_at.map(Timestamp::new),
            permissions: permissions(key, record.permissions)?,
            roles: record
                .roles
                .into_iter()
                .map(|(role, born)| Ok((name(role)?, born)))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl StoredRole {
    /// Returns a built-in role without ACLs.
    pub(super) const fn builtin(role: BuiltinRole) -> Self {
        Self {
            born: 0,
            permissions: role.permissions(),
            acls: Vec::new(),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let bytes = |bytes: &[u8]| serde_bytes::ByteBuf::from(bytes);
        let (mut acls, mut ranges) = (Vec::new(), Vec::new());
        for (pattern, permissions) in &self.acls {
            match pattern.bounds() {
                None => acls.push((bytes(pattern.as_bytes()), permissions.bits())),
                Some((start, end)) => ranges.push((bytes(start), end.map(bytes), permissions.bits())),
            }
        }
        encode(&RoleRecord {
            version: if ranges.is_empty() {
                VERSION
            } else {
                VERSION_WITH_RANGES
            },
            born: self.born,
            permissions: self.permissions.bits(),
            acls,
            ranges,
        })
    }

    pub(super) fn decode(key: &[u8], record: &[u8]) -> Result<Self, Unreadable> {
        let record: RoleRecord = decode(key, record)?;
        if record.version != VERSION_WITH_RANGES {
            check_version(key, record.version)?;
        }
        if record.ranges.is_empty() != (record.version == VERSION) {
            return Err(unreadable(key, "its ranges do not fit its version".to_owned()));
        }
        let acl = |(pattern, bits): (serde_bytes::ByteBuf, u8)| {
            let pattern =
                Pattern::new(pattern.into_vec()).map_err(|error| unreadable(key, error.to_string()))?;
            Ok((pattern, permissions(key, bits)?))
        };
        let range = |(start, end, bits): (serde_bytes::ByteBuf, Option<serde_bytes::ByteBuf>, u8)| {
            let range = match end {
                Some(end) => KeyRange::between(start.into_vec(), end.into_vec()),
                None => KeyRange::from(start.into_vec()),
            };
            let pattern = Pattern::of_range(&range).map_err(|error| unreadable(key, error.to_string()))?;
            Ok((pattern, permissions(key, bits)?))
        };
        let acls = record.acls.into_iter().map(acl);
        Ok(Self {
            born: record.born,
            permissions: permissions(key, record.permissions)?,
            acls: acls
                .chain(record.ranges.into_iter().map(range))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl StoredPassword {
    pub(super) fn encode(&self) -> Bytes {
        let PasswordHash { cost, salt, hash } = &self.hash;
        encode(&(
            VERSION,
            self.name.as_str(),
            self.set_at,
            cost.memory_kib,
            cost.passes,
            salt,
            hash,
        ))
    }

    pub(super) fn decode(key: &[u8], record: &[u8]) -> Result<Self, Unreadable> {
        type Fields = (u8, String, NonZeroU64, u32, u32, [u8; SALT_BYTES], [u8; 32]);
        let (version, name, set_at, memory_kib, passes, salt, hash): Fields = decode(key, record)?;
        check_version(key, version)?;
        let cost = Cost::checked(memory_kib, passes)
            .ok_or_else(|| unreadable(key, "its hash costs too much".to_owned()))?;
        Ok(Self {
            name: Name::new(name).map_err(|error| unreadable(key, error.to_string()))?,
            set_at,
            hash: PasswordHash { cost, salt, hash },
        })
    }
}

impl StoredLogin {
    pub(super) fn encode(&self) -> Bytes {
        encode(&(
            VERSION,
            self.hash.as_bytes(),
            self.password,
            self.expires_at.get(),
        ))
    }

    pub(super) fn decode(key: &[u8], record: &[u8]) -> Result<Self, Unreadable> {
        let (version, hash, password, expires_at): (u8, [u8; 32], NonZeroU64, u64) = decode(key, record)?;
        check_version(key, version)?;
        Ok(Self {
            hash: TokenHash::from_bytes(hash),
            password,
            expires_at: Timestamp::new(expires_at),
        })
    }
}

impl StoredReceipt {
    pub(super) fn encode(&self) -> Bytes {
        encode(&(VERSION, self.at.get(), self.fingerprint, &self.outcome))
    }

    pub(super) fn decode(key: &[u8], record: &[u8]) -> Result<Self, Unreadable> {
        let (version, at, fingerprint, outcome) = decode(key, record)?;
        check_version(key, version)?;
        Ok(Self {
            at: Timestamp::new(at),
            fingerprint,
            outcome,
        })
    }
}

/// Returns the name in the key of a record.
pub(super) fn name_in(key: &[u8]) -> Result<Name, Unreadable> {
    let name = String::from_utf8_lossy(key.get(1..).unwrap_or_default());
    Name::new(name).map_err(|error| unreadable(key, error.to_string()))
}

/// Returns the record that makes every client send a token.
pub(super) fn encode_required() -> Bytes {
    encode(&(VERSION,))
}

impl StoredTenant {
    pub(super) fn encode(&self) -> Bytes {
        let (created_at, updated_at) = (self.created_at.get(), self.updated_at.get());
        let version = match self.name.is_free_text() {
            true => VERSION_WITH_FREE_TEXT,
            false => VERSION,
        };
        encode(&(version, self.name.as_str(), created_at, updated_at))
    }

    pub(super) fn decode(key: &[u8], record: &[u8]) -> Result<Self, Unreadable> {
        let (version, name, created_at, updated_at): (u8, String, u64, u64) = decode(key, record)?;
        if version != VERSION_WITH_FREE_TEXT {
            check_version(key, version)?;
        }
        Ok(Self {
            name: Name::for_display(name).map_err(|error| unreadable(key, error.to_string()))?,
            created_at: Timestamp::new(created_at),
            updated_at: Timestamp::new(updated_at),
        })
    }
}

impl Totals {
    pub(super) fn encode(self) -> Bytes {
        encode(&(VERSION, self))
    }

    pub(super) fn decode(record: &[u8]) -> Result<Self, Unreadable> {
        let (version, totals) = decode(TOTALS, record)?;
        check_version(TOTALS, version)?;
        Ok(totals)
    }
}

/// Returns the id under which the store knows a token.
pub(crate) fn principal_id(first: TokenId) -> PrincipalId {
    PrincipalId::new(first.as_bytes()).expect("ids of tokens are shorter than those of principals may be")
}

pub(super) fn encode_id(id: TokenId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

pub(super) fn decode_id(key: &[u8], record: &[u8]) -> Result<TokenId, Unreadable> {
    let id = record
        .try_into()
        .map_err(|_| unreadable(key, "it is not a token id".to_owned()))?;
    Ok(TokenId::from_bytes(id))
}

/// Encodes a principal as it appears in the record of a token.
pub(super) fn encode_principal(principal: TokenId) -> Bytes {
    encode(principal.as_bytes())
}

pub(super) fn encode_ids(ids: &[TokenId]) -> Bytes {
    let ids: Vec<&[u8; TokenId::BYTES]> = ids.iter().map(TokenId::as_bytes).collect();
    encode(&(VERSION, ids))
}

pub(super) fn decode_ids(key: &[u8], record: &[u8]) -> Result<Vec<TokenId>, Unreadable> {
    let (version, ids): (u8, Vec<[u8; TokenId::BYTES]>) = decode(key, record)?;
    check_version(key, version)?;
    Ok(ids.into_iter().map(TokenId::from_bytes).collect())
}

pub(super) fn encode_day(day: u32) -> Bytes {
    encode(&(VERSION, day))
}

pub(super) fn decode_day(key: &[u8], record: &[u8]) -> Result<u32, Unreadable> {
    let (version, day) = decode(key, record)?;
    check_version(key, version)?;
    Ok(day)
}

pub(super) fn encode_revision(revision: Revision) -> Bytes {
    encode(&(VERSION, revision.get()))
}

pub(super) fn decode_revision(key: &[u8], record: &[u8]) -> Result<Revision, Unreadable> {
    let (version, revision) = decode(key, record)?;
    check_version(key, version)?;
    Ok(Revision::new(revision))
}

/// The record is only compared, and never decoded.
pub(super) fn encode_nonce(random: u64) -> Bytes {
    encode(&(VERSION, random))
}

pub(super) fn encode_reopened(restore: Revision, policy_revision: u64) -> Bytes {
    encode(&(VERSION, restore.get(), policy_revision))
}

pub(super) fn decode_reopened(record: &[u8]) -> Result<(Revision, u64), Unreadable> {
    let (version, restore, policy_revision) = decode(REOPENED, record)?;
    check_version(REOPENED, version)?;
    Ok((Revision::new(restore), policy_revision))
}

fn encode<T: Serialize>(record: &T) -> Bytes {
    // Serializing numbers, text and arrays of them to memory cannot fail.
    rmp_serde::to_vec(record).unwrap_or_default().into()
}

fn decode<T: DeserializeOwned>(key: &[u8], record: &[u8]) -> Result<T, Unreadable> {
    rmp_serde::from_slice(record).map_err(|error| unreadable(key, error.to_string()))
}

fn check_version(key: &[u8], version: u8) -> Result<(), Unreadable> {
    match version {
        VERSION => Ok(()),
        other => Err(unreadable(
            key,
            format!("it has version {other}, but this node supports only version {VERSION}"),
        )),
    }
}

fn permissions(key: &[u8], bits: u8) -> Result<Permissions, Unreadable> {
    Permissions::from_bits(bits).ok_or_else(|| unreadable(key, format!("unknown permissions {bits}")))
}

fn unreadable(key: &[u8], reason: String) -> Unreadable {
    Unreadable {
        key: key.escape_ascii().to_string(),
        reason,
    }
}
