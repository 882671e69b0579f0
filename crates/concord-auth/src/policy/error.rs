//! Errors of reading and changing the policy.

use core::fmt;

use super::stored::Unreadable;
use crate::name::InvalidName;
use crate::token::without_secrets;

/// The kind of object that an error is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A token.
    Token,
    /// A role.
    Role,
    /// An ACL of a role.
    Acl,
    /// A tenant.
    Tenant,
}

/// An error of reading or changing the policy. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The object does not exist.
    #[error("{subject} {name} not found")]
    NotFound {
        /// The kind of object.
        subject: Subject,
        /// The name or id of the object.
        name: String,
    },
    /// The object exists already.
    #[error("{subject} {name} already exists")]
    Exists {
        /// The kind of object.
        subject: Subject,
        /// The name or id of the object.
        name: String,
    },
    /// The namespace of a new tenant has keys, which the caller does not adopt.
    #[error(
        "keys with the prefix `{id}:` exist, and would belong to the new tenant: choose another id, delete them, or adopt them"
    )]
    HasKeys {
        /// The id of the tenant.
        id: String,
    },
    /// A restore is running, which may bring keys into the namespace of a new tenant.
    #[error(
        "a restore is running, which may bring keys with the prefix of the new tenant: try again when it has ended"
    )]
    Restoring,
    /// The text is not a valid name.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The object cannot be changed: a built-in role, the role of a tenant, or the last administrator.
    #[error("{name} is protected: {reason}")]
    Protected {
        /// The kind and name of the object.
        name: String,
        /// Why the object is protected.
        reason: &'static str,
    },
    /// The expiry time of a new token is not in the future.
    #[error("token would expire at {expires_at_ms} ms, but the current time is {now_ms} ms")]
    Expired {
        /// The requested expiry time, in milliseconds.
        expires_at_ms: u64,
        /// The current time by the replicated clock, in milliseconds.
        now_ms: u64,
    },
    /// A limit is reached.
    #[error("limit of {limit} {what} is reached")]
    Limit {
        /// The kind of objects that are limited.
        what: &'static str,
        /// The limit.
        limit: u64,
    },
    /// A record that this version cannot read.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl PolicyError {
    pub(super) fn not_found(subject: Subject, name: impl fmt::Display) -> Self {
        let name = without_secrets(&name.to_string());
        Self::NotFound { subject, name }
    }

    pub(super) fn exists(subject: Subject, name: impl fmt::Display) -> Self {
        let name = without_secrets(&name.to_string());
        Self::Exists { subject, name }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token => "token",
            Self::Role => "role",
            Self::Acl => "ACL",
            Self::Tenant => "tenant",
        })
    }
}
