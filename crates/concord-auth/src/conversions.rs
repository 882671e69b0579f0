//! Converts the rejections of the policy to errors of operations.

use concord_core::error::{Error, ErrorKind};

use crate::policy::InvalidTenantId;
use crate::{Denied, InvalidName, InvalidPattern, InvalidRange, PolicyError, tenant_hint};

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        let message = match tenant_hint::hint(&denied) {
            Some(hint) => format!("{denied}; {hint}"),
            None => denied.to_string(),
        };
        let error = Self::new(ErrorKind::Forbidden, message);
        let part = denied.missing.part.into_iter().rev();
        part.fold(error, |error, (part, place)| {
            error.with(part.name(), number(place))
        })
    }
}

impl From<PolicyError> for Error {
    fn from(error: PolicyError) -> Self {
        let message = error.to_string();
        let kind = match &error {
            PolicyError::NotFound { .. } => ErrorKind::NotFound,
            PolicyError::Exists { .. } => ErrorKind::AlreadyExists,
            PolicyError::Name(_) | PolicyError::Expired { .. } => ErrorKind::InvalidRequest,
            PolicyError::HasKeys { .. } => {
                return Self::invalid_request(message).with("reason", "has_keys".to_owned());
            }
            PolicyError::Restoring => {
                return Self::invalid_request(message).with("reason", "restoring".to_owned());
            }
            PolicyError::Protected { .. } => ErrorKind::Forbidden,
            PolicyError::Limit { what, limit } => {
                return Self::new(ErrorKind::QuotaExceeded, message)
                    .with("quota", (*what).to_owned())
                    .with("limit", *limit);
            }
            PolicyError::Unreadable(_) => ErrorKind::Unsupported,
        };
        Self::new(kind, message)
    }
}

impl From<InvalidName> for Error {
    fn from(invalid: InvalidName) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<InvalidPattern> for Error {
    fn from(invalid: InvalidPattern) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<InvalidRange> for Error {
    fn from(invalid: InvalidRange) -> Self {
        let kind = match invalid {
            InvalidRange::Empty => ErrorKind::InvalidRequest,
            InvalidRange::TooLong { .. } => ErrorKind::InvalidKey,
        };
        Self::new(kind, invalid.to_string())
    }
}

impl From<InvalidTenantId> for Error {
    fn from(invalid: InvalidTenantId) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use concord_core::reply::{Quota, Rejection};

    use super::*;

    /// `docs/reference/http-api.md` lists the names.
    #[test]
    fn each_exceeded_quota_has_a_name() {
        let limited = PolicyError::Limit {
            what: "tokens",
            limit: 7,
        };
        let full = Rejection::QuotaExceeded {
            quota: Quota::LeaseKeys,
            limit: 7,
        };
        for (error, quota) in [
            (Error::from(limited), "tokens"),
            (Error::from(full), "keys on one lease"),
        ] {
            let mut details = error.details();
            assert_eq!(details.next(), Some(("quota", &quota.to_owned().into())));
            assert_eq!(error.number("limit"), Some(7));
        }
    }
}
