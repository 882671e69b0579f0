//! Limits of tenants: a number, or no limit.

use std::fmt;
use std::str::FromStr;

use concord_core::NamespaceQuota;

/// A limit on the usage of a tenant. With 0 the tenant can use nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// At most this number.
    AtMost(u64),
    /// No limit except those of the store.
    Unlimited,
}

/// The error for text that is not a valid limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a limit is a whole number from 0 to {} or `unlimited`", u64::MAX)]
pub struct InvalidLimit;

/// The limits on the usage and the request rate of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The maximum number of keys.
    pub max_keys: Limit,
    /// The maximum size of keys and their stored values, in bytes.
    pub max_storage_bytes: Limit,
    /// The maximum number of requests per second for all tokens of the tenant together. They may all arrive at once.
    /// The limit applies to writes in the cluster, and to reads on each node.
    pub max_ops_per_sec: Limit,
}

impl Quota {
    /// The default quota of a new tenant.
    pub const INITIAL: Self = Self {
        max_keys: Limit::AtMost(10_000),
        max_storage_bytes: Limit::AtMost(100_000_000),
        max_ops_per_sec: Limit::AtMost(1_000),
    };

    /// No limits on keys, bytes and requests except those of the store. Leases and watches have quotas of their own.
    pub const UNLIMITED: Self = Self {
        max_keys: Limit::Unlimited,
        max_storage_bytes: Limit::Unlimited,
        max_ops_per_sec: Limit::Unlimited,
    };
}

impl Limit {
    /// Returns the number, or `None` without a limit.
    pub const fn number(self) -> Option<u64> {
        match self {
            Self::AtMost(number) => Some(number),
            Self::Unlimited => None,
        }
    }
}

impl From<u64> for Limit {
    fn from(number: u64) -> Self {
        Self::AtMost(number)
    }
}

impl From<Option<u64>> for Limit {
    fn from(number: Option<u64>) -> Self {
        number.map_or(Self::Unlimited, Self::AtMost)
    }
}

/// Accepts only digits and `unlimited`: no sign, fraction or space.
impl FromStr for Limit {
    type Err = InvalidLimit;

    fn from_str(text: &str) -> Result<Self, InvalidLimit> {
        if text == UNLIMITED {
            return Ok(Self::Unlimited);
        }
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse().ok().filter(|_| is_number);
        number.map(Self::AtMost).ok_or(InvalidLimit)
    }
}

/// The text for no limit.
const UNLIMITED: &str = "unlimited";

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(number) => number.fmt(f),
            Self::Unlimited => f.pad(UNLIMITED),
        }
    }
}

impl From<NamespaceQuota> for Quota {
    fn from(quota: NamespaceQuota) -> Self {
        Self {
            max_keys: quota.max_keys.into(),
            max_storage_bytes: quota.max_storage_bytes.into(),
            max_ops_per_sec: quota.max_ops_per_sec.into(),
        }
    }
}

impl From<Quota> for NamespaceQuota {
    fn from(quota: Quota) -> Self {
        Self {
            max_keys: quota.max_keys.number(),
            max_storage_bytes: quota.max_storage_bytes.number(),
            max_ops_per_sec: quota.max_ops_per_sec.number(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_whole_number_or_none() {
        for (text, limit) in [
            ("0", Limit::AtMost(0)),
            ("18446744073709551615", Limit::AtMost(u64::MAX)),
            ("unlimited", Limit::Unlimited),
        ] {
            assert_eq!(text.parse(), Ok(limit));
            assert_eq!(limit.to_string(), text);
        }
        for text in [
            "",
            "-1",
            "+1",
            "1.0",
            "1e3",
            " 1",
            "many",
            "Unlimited",
            "18446744073709551616",
            "1000000000000000000000000000000",
        ] {
            assert_eq!(text.parse::<Limit>(), Err(InvalidLimit), "{text}");
        }
    }

    #[test]
    fn quotas_are_the_stores() {
        for quota in [Quota::INITIAL, Quota::UNLIMITED] {
            assert_eq!(Quota::from(NamespaceQuota::from(quota)), quota);
        }
        assert_eq!(NamespaceQuota::from(Quota::UNLIMITED), NamespaceQuota::UNLIMITED);
    }
}
