//! Namespaces: quotas for the keys before a `:`, and rate limits for their tenants.
//!
//! The usage of a namespace follows from its keys (I10). Apply checks the quotas, so concurrent requests
//! cannot exceed them: a request that increases the usage beyond a quota is rejected. Rate limits use a token
//! bucket in the replicated state, which the replicated clock refills. All replicas therefore decide alike,
//! and a restart or a new leader does not reset a limit.

mod shared;

use alloc::vec::Vec;

use bytes::Bytes;

pub use self::shared::SharedQuota;
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::{Millis, Timestamp};
use crate::limits::KEY_BYTES_MAX;

/// The quotas of a namespace and the rate limit of its tenant. `None` means no limit except those of the
/// store; 0 allows nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NamespaceQuota {
    /// The maximum number of keys.
    pub max_keys: Option<u64>,
    /// The maximum bytes of keys and stored values.
    pub max_storage_bytes: Option<u64>,
    /// The maximum number of requests per second from the tenant. All of them may arrive at once.
    pub max_ops_per_sec: Option<u64>,
}

impl NamespaceQuota {
    /// No limits except those of the store.
    pub const UNLIMITED: Self = Self {
        max_keys: None,
        max_storage_bytes: None,
        max_ops_per_sec: None,
    };
}

/// A change to a namespace. Its keys stay unless `delete_keys` is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceEdit {
    /// The namespace: the part of its keys before the first `:`.
    pub namespace: Bytes,
    /// The new quota.
    pub quota: NamespaceQuota,
    /// Whether to delete all its keys. Each batch from this one on deletes a bounded number of them at one
    /// revision. Until all are deleted, the namespace accepts no writes, and readers see the remaining keys.
    pub delete_keys: bool,
    /// Whether the change is rejected if the namespace has keys, or while a restore may bring some. Needs machine
    /// version 11.
    pub needs_empty: bool,
}

/// The quota and status of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceStatus {
    /// The quotas and the rate limit.
    pub quota: NamespaceQuota,
    /// Whether its keys are being deleted.
    pub is_emptying: bool,
    /// The number of requests that its tenant could send at the time of the view; `None` without a rate
    /// limit.
    pub operations_left: Option<u64>,
}

/// Returns whether the bytes are a valid namespace.
pub(crate) fn is_namespace(bytes: &[u8]) -> bool {
    (1..KEY_BYTES_MAX).contains(&bytes.len()) && !bytes.contains(&b':')
}

/// The bucket counts thousandths of an operation, so that each millisecond refills it exactly.
const OPERATION: u64 = 1_000;

/// The retry delay reported to tenants with a rate limit of 0: the limit will not change sooner.
const NEVER_MS: u64 = 60_000;

/// The stored properties of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NamespaceCell {
    pub(crate) quota: NamespaceQuota,
    pub(crate) is_emptying: bool,
    /// The content of the bucket at `filled_at`, in thousandths of an operation.
    level: u64,
    filled_at: Timestamp,
}

impl NamespaceCell {
    /// Creates the properties of a namespace whose tenant has sent no requests yet.
    pub(crate) const fn new(quota: NamespaceQuota, is_emptying: bool, now: Timestamp) -> Self {
        let level = match quota.max_ops_per_sec {
            Some(max) => max.saturating_mul(OPERATION),
            None => 0,
        };
        Self {
            quota,
            is_emptying,
            level,
            filled_at: now,
        }
    }

    /// Replaces the quota. Earlier requests of the tenant still count.
    pub(crate) fn under(self, quota: NamespaceQuota, now: Timestamp) -> Self {
        let fresh = Self::new(quota, self.is_emptying, now);
        match self.quota.max_ops_per_sec {
            Some(_) => Self {
                level: self.level_at(now).min(fresh.level),
                ..fresh
            },
            None => fresh,
        }
    }

    /// Returns the same properties, last filled at `now` at the latest.
    pub(crate) fn filled_upto(self, now: Timestamp) -> Self {
        let filled_at = self.filled_at.min(now);
        Self { filled_at, ..self }
    }

    /// Returns whether the namespace has no special properties, so that nothing needs to be stored.
    pub(crate) fn is_plain(&self) -> bool {
        self.quota == NamespaceQuota::UNLIMITED && !self.is_emptying
    }

    /// Returns the content of the bucket.
    fn level_at(&self, now: Timestamp) -> u64 {
        let Some(max) = self.quota.max_ops_per_sec else {
            return 0;
        };
        // `max` operations per second are `max` thousandths of an operation per millisecond.
        let filled = now.since(self.filled_at).get().saturating_mul(max);
        self.level
            .saturating_add(filled)
            .min(max.saturating_mul(OPERATION))
    }

    /// Takes one operation out of the bucket. If the bucket is empty, returns the time until it contains one.
    pub(crate) fn spend(&mut self, now: Timestamp) -> Result<(), Millis> {
        let Some(max) = self.quota.max_ops_per_sec else {
            return Ok(());
        };
        let level = self.level_at(now);
        match level.checked_sub(OPERATION) {
            Some(left) => {
                (self.level, self.filled_at) = (left, now);
                Ok(())
            }
            None if max == 0 => Err(Millis::new(NEVER_MS)),
            None => Err(Millis::new(OPERATION.saturating_sub(level).div_ceil(max))),
        }
    }

    pub(crate) fn status(&self, now: Timestamp) -> NamespaceStatus {
        let limited = self.quota.max_ops_per_sec;
        NamespaceStatus {
            quota: self.quota,
            is_emptying: self.is_emptying,
            operations_left: limited.map(|_| self.level_at(now) / OPERATION),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(24);
        encode_quota(&self.quota, &mut out);
        out.push(u8::from(self.is_emptying));
        writer::number(self.level, &mut out);
        writer::number(self.filled_at.get(), &mut out);
        out
    }

    pub(crate) fn decode(cell: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(cell);
        let quota = decode_quota(&mut reader)?;
        let is_emptying = reader.bool()?;
        let (level, filled_at) = (reader.number()?, Timestamp::new(reader.number()?));
        reader.end()?;
        Ok(Self {
            quota,
            is_emptying,
            level,
            filled_at,
        })
    }

    /// Decodes a cell of the store.
    ///
    /// # Panics
    ///
    /// If the cell is corrupt. Only this module writes it, and a restore checks it.
    pub(crate) fn stored(cell: &[u8]) -> Self {
        Self::decode(cell).expect("namespaces are written by this module and checked on restore")
    }

    /// Returns whether a store at time `now` can contain these properties.
    pub(crate) fn is_sane(&self, now: Timestamp) -> bool {
        let most = self.quota.max_ops_per_sec.unwrap_or(0).saturating_mul(OPERATION);
        !self.is_plain() && self.filled_at <= now && self.level <= most
    }
}

pub(crate) fn encode_quota(quota: &NamespaceQuota, out: &mut Vec<u8>) {
    let NamespaceQuota {
        max_keys,
        max_storage_bytes,
        max_ops_per_sec,
    } = quota;
    for limit in [max_keys, max_storage_bytes, max_ops_per_sec] {
        writer::optional(*limit, out);
    }
}

pub(crate) fn decode_quota(reader: &mut Reader<'_>) -> Result<NamespaceQuota, DecodeError> {
    Ok(NamespaceQuota {
        max_keys: reader.optional()?,
        max_storage_bytes: reader.optional()?,
        max_ops_per_sec: reader.optional()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp::new(ms)
    }

    fn ops(max: u64) -> NamespaceQuota {
        NamespaceQuota {
            max_ops_per_sec: Some(max),
            ..NamespaceQuota::UNLIMITED
        }
    }

    #[test]
    fn a_bucket_holds_a_second_and_fills_with_the_clock() {
        let mut cell = NamespaceCell::new(ops(4), false, at(1_000));
        for left in (0..4).rev() {
            assert_eq!(cell.spend(at(1_000)), Ok(()));
            assert_eq!(cell.status(at(1_000)).operations_left, Some(left));
        }
        assert_eq!(cell.spend(at(1_000)), Err(Millis::new(250)));
        assert_eq!(cell.spend(at(1_249)), Err(Millis::new(1)));
        assert_eq!(cell.spend(at(1_250)), Ok(()));
        assert_eq!(cell.spend(at(1_250)), Err(Millis::new(250)));
        // After any idle time, the bucket contains the requests of at most one second.
        assert_eq!(cell.status(at(9_000)).operations_left, Some(4));
        assert_eq!(NamespaceCell::decode(&cell.encode()), Ok(cell));
    }

    #[test]
    fn nothing_is_allowed_at_a_limit_of_none_and_all_without_one() {
        let mut none = NamespaceCell::new(ops(0), false, at(1));
        assert_eq!(none.spend(at(u64::MAX)), Err(Millis::new(NEVER_MS)));
        let mut all = NamespaceCell::new(NamespaceQuota::UNLIMITED, false, at(1));
        assert_eq!(all.spend(at(1)), Ok(()));
        assert_eq!(all.status(at(1)).operations_left, None);
        let mut most = NamespaceCell::new(ops(u64::MAX), false, at(1));
        assert_eq!(most.spend(at(2)), Ok(()));
    }

    /// D-SEC-9: a new quota does not reset the rate limit.
    #[test]
    fn what_was_asked_counts_on_under_another_quota() {
        let mut cell = NamespaceCell::new(ops(2), true, at(1_000));
        assert_eq!(cell.spend(at(1_000)), Ok(()));
        assert_eq!(cell.spend(at(1_000)), Ok(()));
        let more = cell.under(ops(10), at(1_000));
        assert_eq!(more.status(at(1_000)).operations_left, Some(0));
        assert!(more.is_emptying);
        assert_eq!(
            more.under(ops(1), at(9_000)).status(at(9_000)).operations_left,
            Some(1)
        );
        let unlimited = more.under(NamespaceQuota::UNLIMITED, at(1_000));
        assert!(unlimited.is_sane(at(1_000)));
        assert!(!unlimited.is_plain(), "it is still being emptied");
    }

    #[test]
    fn namespaces_are_what_stands_before_a_colon() {
        assert!(is_namespace(b"a") && is_namespace(&[0xff; KEY_BYTES_MAX - 1]));
        assert!(!is_namespace(b"") && !is_namespace(b"a:") && !is_namespace(&[1; KEY_BYTES_MAX]));
    }
}
