//! Checks of a request that do not depend on the state. They run when a request arrives, before it takes up
//! space in the log, and again at apply.

use bytes::Bytes;

use crate::command::{Command, Lifetime, PutItem};
use crate::key::{InvalidKey, Key, check_length, longest_key};
use crate::limits::{
    BATCH_ITEMS_MAX, DELETE_WHERE_KEYS_MAX, FLAT_TXN_PARTS_MAX, LEASE_ID_MAX, POLICY_EDIT_BYTES_MAX,
    POLICY_EDITS_MAX, POLICY_KEY_BYTES_MAX, POLICY_RECORD_BYTES_MAX, RESTORE_PIECE_BYTES_MAX, TTL_MS_MAX,
    TXN_COMPARES_MAX, TXN_DEPTH_MAX, TXN_OPERATIONS_MAX, TXN_PARTS_MAX, WIDE_TXN_PARTS_MAX,
};
use crate::policy::PolicyChange;
use crate::reply::{BatchUnit, InvalidRequestReason, Rejection, RequestPart};
use crate::restore::RestoreStep;
use crate::txn::{Keys, Operation, Txn};
use crate::value::StoredRef;

impl Command {
    /// Checks sizes, counts and lifetimes. A request that passes may still be rejected at apply.
    ///
    /// # Errors
    ///
    /// The rejection that apply would return under this limit on values.
    pub fn check(&self, value_bytes_max: u64) -> Result<(), Rejection> {
        self.check_within(value_bytes_max, false)
    }

    /// Returns whether only a wide request can have this command.
    #[inline]
    pub(crate) fn needs_wide_limits(&self) -> bool {
        self.check_extent(false).is_err() && self.check_extent(true).is_ok()
    }

    /// Checks the limits that are higher in a wide request.
    #[inline]
    fn check_extent(&self, is_wide: bool) -> Result<(), Rejection> {
        if let Self::Put { key, .. } | Self::Delete { key, .. } = self {
            check_key(key, is_wide)
        } else if let Self::Txn(txn) = self {
            check_shape(txn, 1, &mut 0, is_wide)?;
            check_keys(txn, is_wide)
        } else {
            Ok(())
        }
    }

    pub(crate) fn check_within(&self, value_bytes_max: u64, is_wide: bool) -> Result<(), Rejection> {
        self.check_extent(is_wide)?;
        match self {
            Self::Put { value, lifetime, .. } => {
                check_value_size(value.as_ref(), value_bytes_max)?;
                check_lifetime(*lifetime)
            }
            Self::Touch { lifetime, .. } => check_lifetime(*lifetime),
            Self::Increment { ttl, .. } => check_lifetime((*ttl).into()),
            Self::PutMany { items } => {
                check_count(BatchUnit::Items, items.len(), BATCH_ITEMS_MAX)?;
                check_each(RequestPart::Item, items, |item| check_put(item, value_bytes_max))
            }
            Self::DeleteMany { keys } => check_count(BatchUnit::Items, keys.len(), BATCH_ITEMS_MAX),
            Self::TouchMany { items } => {
                check_count(BatchUnit::Items, items.len(), BATCH_ITEMS_MAX)?;
                check_each(RequestPart::Item, items, |item| check_lifetime(item.lifetime))
            }
            Self::Txn(txn) => check_operations(txn, value_bytes_max),
            Self::EditPolicy(change) => check_policy_change(change),
            Self::Restore {
                step: RestoreStep::Piece { bytes, .. },
                ..
            } if bytes.len() > RESTORE_PIECE_BYTES_MAX => {
                let reason = InvalidRequestReason::BackupPiece;
                Err(Rejection::InvalidRequest { reason })
            }
            // Decoding has checked the filter. A limit of 0 deletes nothing.
            Self::DeleteWhere { limit, .. } => check_matching(*limit),
            Self::LeaseGrant { lease, ttl } => {
                check_lifetime(Lifetime::Ttl(*ttl))?;
                let (is_valid, reason) = (
                    is_wide || lease.get() <= LEASE_ID_MAX,
                    InvalidRequestReason::LeaseIdOutOfRange,
                );
                is_valid.then_some(()).ok_or(Rejection::InvalidRequest { reason })
            }
            // The values of an undo were stored before. Apply checks them against the limit of the cluster.
            Self::Undo(_)
            | Self::Delete { .. }
            | Self::Compact { .. }
            | Self::Configure(_)
            | Self::Restore { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::LeaseRevoke { .. }
            | Self::CreateIndex { .. }
            | Self::DropIndex { .. }
            | Self::Reindex { .. }
            | Self::CreateSubscription { .. }
            | Self::DeleteSubscription { .. }
            | Self::AckSubscription { .. }
            | Self::ResetSubscription { .. } => Ok(()),
        }
    }
}

/// Checks the sizes of a policy change.
pub(crate) fn check_policy_change(change: &PolicyChange) -> Result<(), Rejection> {
    let edits = change.edits.len().saturating_add(change.namespaces.len());
    check_count(BatchUnit::PolicyEdits, edits, POLICY_EDITS_MAX)?;
    let mut bytes = 0_usize;
    for edit in &change.edits {
        let record_bytes = edit.record.as_ref().map_or(0, Bytes::len);
        let is_sane =
            (1..=POLICY_KEY_BYTES_MAX).contains(&edit.key.len()) && record_bytes <= POLICY_RECORD_BYTES_MAX;
        if !is_sane {
            let reason = InvalidRequestReason::PolicyRecord;
            return Err(Rejection::InvalidRequest { reason });
        }
        bytes = bytes.saturating_add(edit.key.len()).saturating_add(record_bytes);
    }
    check_count(BatchUnit::PolicyBytes, bytes, POLICY_EDIT_BYTES_MAX)
}

/// Checks that a delete by filter does not exceed the maximum number of keys.
pub(crate) fn check_matching(limit: Option<u64>) -> Result<(), Rejection> {
    let asked = limit.map_or(0, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    check_count(BatchUnit::MatchingKeys, asked, DELETE_WHERE_KEYS_MAX)
}

pub(crate) fn check_count(unit: BatchUnit, count: usize, limit: usize) -> Result<(), Rejection> {
    if count <= limit {
        Ok(())
    } else {
        Err(Rejection::too_large(unit, count, limit))
    }
}

/// The limit applies to the size before compression.
pub(crate) fn check_value_size(value: StoredRef<'_>, limit_bytes: u64) -> Result<(), Rejection> {
    let size_bytes = u64::try_from(value.raw_len()).unwrap_or(u64::MAX);
    if size_bytes <= limit_bytes {
        return Ok(());
    }
    Err(Rejection::ValueTooLarge {
        size_bytes,
        limit_bytes,
    })
}

/// Checks a lifetime. Whether its lease exists is checked at apply.
pub(crate) fn check_lifetime(lifetime: Lifetime) -> Result<(), Rejection> {
    match lifetime {
        Lifetime::Ttl(ttl) if !(1..=TTL_MS_MAX).contains(&ttl.get()) => {
            Err(Rejection::InvalidTtl { ttl_ms: ttl.get() })
        }
        Lifetime::Forever | Lifetime::Ttl(_) | Lifetime::Lease(_) => Ok(()),
    }
}

fn check_put(item: &PutItem, value_bytes_max: u64) -> Result<(), Rejection> {
    check_value_size(item.value.as_ref(), value_bytes_max)?;
    check_lifetime(item.lifetime)
}

/// Checks every item, not only the first one (D-DATA-3).
fn check_each<T>(
    part: RequestPart,
    items: &[T],
    check: impl Fn(&T) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    for (index, item) in items.iter().enumerate() {
        check(item).map_err(|cause| cause.in_part(part, index))?;
    }
    Ok(())
}

/// See [`Request::admit_long_lists`](crate::request::Request::admit_long_lists).
pub(crate) fn may_have_long_lists(txn: &Txn) -> bool {
    let mut parts = 0;
    check_shape(txn, 1, &mut parts, true).is_ok()
        && parts <= FLAT_TXN_PARTS_MAX
        && check_keys(txn, false).is_ok()
}

fn check_shape(txn: &Txn, level: usize, parts: &mut usize, is_wide: bool) -> Result<(), Rejection> {
    check_count(BatchUnit::Levels, level, TXN_DEPTH_MAX)?;
    for (unit, count, limit) in [
        (BatchUnit::Compares, txn.compares.len(), TXN_COMPARES_MAX),
        (BatchUnit::Operations, txn.success.len(), TXN_OPERATIONS_MAX),
        (BatchUnit::Operations, txn.failure.len(), TXN_OPERATIONS_MAX),
    ] {
        if !is_wide {
            check_count(unit, count, limit)?;
        }
        *parts = parts.saturating_add(count);
    }
    let parts_max = if is_wide {
        WIDE_TXN_PARTS_MAX
    } else {
        TXN_PARTS_MAX
    };
    check_count(BatchUnit::Parts, *parts, parts_max)?;
    for operation in txn.success.iter().chain(&txn.failure) {
        if let Operation::Txn(nested) = operation {
            check_shape(nested, level.saturating_add(1), parts, is_wide)?;
        }
    }
    Ok(())
}

#[inline]
fn check_key(key: &Key, is_wide: bool) -> Result<(), Rejection> {
    check_length(key.as_bytes(), longest_key(is_wide)).map_err(Rejection::InvalidKey)
}

/// Checks the lengths of keys and bounds. The longest bound is the first key after the longest key.
fn check_keys(txn: &Txn, is_wide: bool) -> Result<(), Rejection> {
    let selected = |keys: &Keys| match keys {
        Keys::One(key) => check_key(key, is_wide),
        Keys::Range(range) => {
            let mut lengths = [range.start().len(), range.end().map_or(0, <[u8]>::len)].into_iter();
            let long = lengths.find(|length| *length > longest_key(is_wide).saturating_add(1));
            long.map_or(Ok(()), |size_bytes| {
                Err(Rejection::InvalidKey(InvalidKey::TooLong { size_bytes }))
            })
        }
    };
    let check = |operation: &Operation| match operation {
        Operation::Put { item, .. } => check_key(&item.key, is_wide),
        Operation::Touch(item) => check_key(&item.key, is_wide),
        Operation::Txn(nested) => check_keys(nested, is_wide),
        Operation::Get { keys, .. } | Operation::Delete { keys, .. } => selected(keys),
    };
    check_each(RequestPart::Compare, &txn.compares, |compare| {
        selected(&compare.keys)
    })?;
    check_each(RequestPart::Success, &txn.success, check)?;
    check_each(RequestPart::Failure, &txn.failure, check)
}

/// Checks the operations of both branches, including the one that will not run.
pub(crate) fn check_operations(txn: &Txn, value_bytes_max: u64) -> Result<(), Rejection> {
    let check = |operation: &Operation| match operation {
        Operation::Put { item, .. } => check_put(item, value_bytes_max),
        Operation::Touch(item) => check_lifetime(item.lifetime),
        Operation::Txn(nested) if nested.extension.is_some() => {
            let reason = InvalidRequestReason::Malformed;
            Err(Rejection::InvalidRequest { reason })
        }
        Operation::Txn(nested) => check_operations(nested, value_bytes_max),
        Operation::Get { .. } | Operation::Delete { .. } => Ok(()),
    };
    check_each(RequestPart::Success, &txn.success, check)?;
    check_each(RequestPart::Failure, &txn.failure, check)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::codec::command::CommandError;
    use crate::request::Request;
    use crate::version::MachineVersion;

    #[test]
    fn a_command_beyond_the_ordinary_limits_needs_a_wide_request_and_the_fourth_version() {
        let key = |bytes: usize| Key::long(vec![b'k'; bytes]).unwrap();
        let deletes = |count, bytes| {
            let delete = Operation::Delete {
                keys: Keys::One(key(bytes)),
                return_previous: false,
            };
            Command::Txn(Txn {
                success: vec![delete; count],
                ..Txn::default()
            })
        };
        let delete = |bytes| Command::Delete {
            key: key(bytes),
            condition: None,
            return_previous: false,
        };
        for ordinary in [delete(1_024), deletes(128, 1_024)] {
            assert_eq!(
                Command::decode_at(&ordinary.to_bytes(), MachineVersion::BASE),
                Ok(ordinary)
            );
        }
        for wide in [delete(1_025), deletes(129, 1), deletes(1, 1_025)] {
            let bytes = wide.to_bytes();
            assert_eq!(Command::decode(&bytes).as_ref(), Ok(&wide));
            let older = Command::decode_at(&bytes, MachineVersion::THIRD);
            assert!(matches!(older, Err(CommandError::Unsupported { version: 4, .. })));
            // Without its version, it is rejected as older programs reject it.
            let mut unmarked = bytes.to_vec();
            unmarked[0] = 1;
            let rejection = Rejection::from(Command::decode(&unmarked.into()).unwrap_err());
            let mut request = Request::from(wide);
            assert_eq!(request.check(1), Err(rejection));
            request.is_wide = true;
            assert_eq!(request.check(1), Ok(()));
        }
        assert!(deletes(WIDE_TXN_PARTS_MAX + 1, 1).check_within(1, true).is_err());
    }
}
