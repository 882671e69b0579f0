//! The replicated policy, and the guard that names the principal of a request.
//!
//! The policy consists of records under keys. To the store both are opaque bytes, which only `concord-auth`
//! interprets. The exceptions are [`SharedQuota`](crate::namespace::SharedQuota), the record of additions, and the two records
//! that require tokens.
//!
//! The policy has its own revision. The [`Guard`] of a request contains the policy revision by
//! which the request was authorized. If the policy has changed since, the state machine rejects the request,
//! and it must be authorized again. A request therefore never applies by a right that no longer exists (I22).
//! Changes that only add to the policy take no right away, so they reject no request: see `policy/additions.rs`.

pub(crate) mod additions;

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::ids::Timestamp;
use crate::limits::PRINCIPAL_ID_BYTES_MAX;
use crate::namespace::NamespaceEdit;

/// The key of the record by which all nodes require tokens. A restore never removes it.
pub const TOKENS_REQUIRED_KEY: &[u8] = b"a";
/// The key of the record by which nodes without a stated mode require tokens. A restore never removes it.
pub const PROTECTED_KEY: &[u8] = b"m";

/// A policy record to write or delete.
#[derive(Clone, PartialEq, Eq)]
pub struct PolicyEdit {
    /// The key of the record: 1 to [`crate::limits::POLICY_KEY_BYTES_MAX`] bytes.
    pub key: Bytes,
    /// The new record; `None` deletes the key.
    pub record: Option<Bytes>,
}

/// Omits the record, which may contain the hash of a secret.
impl fmt::Debug for PolicyEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.record.is_some() { "write" } else { "remove" };
        write!(f, "PolicyEdit({what} {})", self.key.escape_ascii())
    }
}

/// A change of the policy. It applies completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyChange {
    /// The change applies only if the policy is at this revision, and then increases it. `None` applies at
    /// any revision and does not increase it. Use `None` only for records that do not affect authorization.
    pub expected: Option<u64>,
    /// The records to write and delete. If several edits have the same key, the last one wins.
    pub edits: Vec<PolicyEdit>,
    /// The changes to namespaces that belong to this change, in order.
    pub namespaces: Vec<NamespaceEdit>,
}

impl PolicyChange {
    /// Creates a change that applies to the policy at revision `expected`.
    #[must_use]
    pub const fn new(expected: u64, edits: Vec<PolicyEdit>) -> Self {
        Self {
            expected: Some(expected),
            edits,
            namespaces: Vec::new(),
        }
    }

    /// Adds changes to namespaces.
    #[must_use]
    pub fn with_namespaces(self, namespaces: Vec<NamespaceEdit>) -> Self {
        Self { namespaces, ..self }
    }

    /// Creates a change of records that do not affect authorization. It applies at any revision.
    #[must_use]
    pub const fn unjudged(edits: Vec<PolicyEdit>) -> Self {
        Self {
            expected: None,
            edits,
            namespaces: Vec::new(),
        }
    }
}

/// The id of a principal in the store: at most [`PRINCIPAL_ID_BYTES_MAX`] bytes. An empty id means that there
/// is no specific principal.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PrincipalId {
    bytes: [u8; PRINCIPAL_ID_BYTES_MAX],
    len: u8,
}

/// The error for bytes that are too long for the id of a principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("principal id has more than {PRINCIPAL_ID_BYTES_MAX} bytes")]
pub struct InvalidPrincipalId;

impl PrincipalId {
    /// No specific principal: the process that embeds the store, or any caller while authentication is off.
    pub const NOBODY: Self = Self {
        bytes: [0; PRINCIPAL_ID_BYTES_MAX],
        len: 0,
    };

    /// The owner of an imported lease whose creator is unknown. Every principal that is no tenant can renew it and attach
    /// keys to it.
    pub const SHARED: Self = Self {
        len: 1,
        ..Self::NOBODY
    };

    /// Creates an id from a copy of the bytes.
    ///
    /// # Errors
    ///
    /// If `id` is longer than [`PRINCIPAL_ID_BYTES_MAX`].
    pub fn new(id: &[u8]) -> Result<Self, InvalidPrincipalId> {
        let mut bytes = [0; PRINCIPAL_ID_BYTES_MAX];
        let taken = bytes.get_mut(..id.len()).ok_or(InvalidPrincipalId)?;
        taken.copy_from_slice(id);
        let len = u8::try_from(id.len()).map_err(|_| InvalidPrincipalId)?;
        Ok(Self { bytes, len })
    }

    /// Returns the bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..usize::from(self.len)).unwrap_or_default()
    }

    /// Returns whether this is [`PrincipalId::NOBODY`].
    #[must_use]
    pub const fn is_nobody(&self) -> bool {
        self.len == 0
    }

    /// Decodes an id from stored or received bytes.
    pub(crate) fn decode(bytes: &[u8], reader: &Reader<'_>) -> Result<Self, DecodeError> {
        Self::new(bytes).map_err(|_| reader.error("principal id is too long"))
    }
}

impl fmt::Display for PrincipalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", const_hex::display(self.as_bytes()))
    }
}

impl fmt::Debug for PrincipalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrincipalId({self})")
    }
}

/// The principal of a request and the policy by which it was authorized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The revision of the policy by which the request was authorized.
    pub policy_revision: u64,
    /// When the authorization expires. The request is rejected if the replicated clock has reached this time.
    pub expires_at: Option<Timestamp>,
    /// The principal. It owns the leases that the request creates and the idempotency keys that it uses.
    pub principal: PrincipalId,
    /// Whether the rights of the principal are limited to some keys. It can then use only its own leases.
    pub is_confined: bool,
    /// The namespace of the principal's tenant. The request counts towards the rate limit of that tenant.
    pub tenant: Option<Bytes>,
}

/// The principal of the request that is being applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) principal: PrincipalId,
    pub(crate) is_confined: bool,
    /// The namespace of the principal's tenant.
    pub(crate) tenant: Option<Bytes>,
}

impl Caller {
    /// No specific principal. It may use all leases.
    pub(crate) const NOBODY: Self = Self {
        principal: PrincipalId::NOBODY,
        is_confined: false,
        tenant: None,
    };

    /// Returns the caller of a request with this guard.
    pub(crate) fn of(guard: &Guard) -> Self {
        Self {
            principal: guard.principal,
            is_confined: guard.is_confined,
            tenant: guard.tenant.clone(),
        }
    }

    /// Returns whether this caller may use a lease of this owner.
    pub(crate) fn may_use(&self, owner: PrincipalId) -> bool {
        self.may_revoke(owner) || owner == PrincipalId::SHARED && self.tenant.is_none()
    }

    /// Returns whether this caller may end a lease of this owner, and so delete its keys.
    pub(crate) fn may_revoke(&self, owner: PrincipalId) -> bool {
        !self.is_confined || self.principal == owner
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_ids_are_short_and_told_apart() {
        assert!(PrincipalId::NOBODY.is_nobody());
        assert_eq!(PrincipalId::new(b""), Ok(PrincipalId::NOBODY));
        let (one, other) = (
            PrincipalId::new(&[0]).unwrap(),
            PrincipalId::new(&[0, 0]).unwrap(),
        );
        assert_ne!(one, other);
        assert_ne!(one, PrincipalId::NOBODY);
        assert_eq!(other.as_bytes(), [0, 0]);
        assert!(PrincipalId::new(&[1; PRINCIPAL_ID_BYTES_MAX]).is_ok());
        assert_eq!(
            PrincipalId::new(&[1; PRINCIPAL_ID_BYTES_MAX + 1]),
            Err(InvalidPrincipalId)
        );
    }

    #[test]
    fn the_records_of_an_edit_are_not_shown() {
        let edit = PolicyEdit {
            key: Bytes::from_static(b"t1"),
            record: Some(Bytes::from_static(b"hash")),
        };
        let change = PolicyChange::new(7, alloc::vec![edit]);
        assert!(!alloc::format!("{change:?}").contains("hash"));
    }
}
