//! Range requests: their keys, and the selection of records by their options.

use bytes::Bytes;
use concord_core::key::InvalidKey;
use concord_core::limits::LONG_KEY_BYTES_MAX;
use concord_core::{Key, KeyRange, Keys, Revision};
use tonic::Status;

use crate::error::EtcdError;
use crate::node::signed;
use crate::pb::etcdserverpb::RangeRequest;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::mvccpb::KeyValue;

/// Returns the keys that `key` and `range_end` select.
pub(crate) fn keys_of(key: Bytes, range_end: Bytes) -> Result<Keys, Status> {
    if key.is_empty() {
        return Err(EtcdError::EmptyKey.into());
    }
    Ok(match (&*key, &*range_end) {
        (_, []) => Keys::One(key_of(key)?),
        (b"\0", b"\0") => Keys::Range(KeyRange::all()),
        (_, b"\0") => Keys::Range(KeyRange::from(key)),
        (_, _) => Keys::Range(KeyRange::between(key, range_end)),
    })
}

/// Returns keys as a range.
pub(super) fn range_of(keys: &Keys) -> KeyRange {
    match keys {
        Keys::Range(range) => range.clone(),
        // No other key lies between a key and the same key with a zero byte.
        Keys::One(key) => KeyRange::between(key.as_bytes().to_vec(), [key.as_bytes(), b"\0"].concat()),
    }
}

/// Returns the key to read or delete. It can be longer than a new key, because the limit may have been higher before.
pub(crate) fn key_of(key: Bytes) -> Result<Key, Status> {
    key_within(key, LONG_KEY_BYTES_MAX)
}

/// Returns a key of at most `bytes_max` bytes.
pub(super) fn key_within(key: Bytes, bytes_max: usize) -> Result<Key, Status> {
    let bytes = key.len();
    match Key::long(key) {
        Ok(key) if bytes <= bytes_max => Ok(key),
        Err(InvalidKey::Empty) => Err(EtcdError::EmptyKey.into()),
        Ok(_) | Err(InvalidKey::TooLong { .. }) => Err(Status::invalid_argument(format!(
            "etcdserver: key is {bytes} bytes, limit is {bytes_max}"
        ))),
    }
}

/// A valid range request.
#[derive(Clone, Debug)]
pub(super) struct Query {
    pub(super) keys: Keys,
    /// The revision to read at; `None` means the current one.
    pub(super) revision: Option<Revision>,
    /// Whether the state that this node has applied is fresh enough.
    pub(super) serializable: bool,
    pub(super) count_only: bool,
    pub(super) keys_only: bool,
    pub(super) order: Order,
    /// The largest number of records in the answer.
    pub(super) limit: usize,
    bounds: Bounds,
}

/// The order of the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) target: SortTarget,
    pub(super) is_descending: bool,
}

/// The revisions that the records of an answer may have. 0 means no bound.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    modified: (i64, i64),
    created: (i64, i64),
}

impl Query {
    pub(super) fn new(request: RangeRequest) -> Result<Self, Status> {
        // As in etcd, an end that is present but empty means that the range has no end.
        let open = |end: Bytes| if end.is_empty() { "\0".into() } else { end };
        let keys = keys_of(request.key, request.range_end.map(open).unwrap_or_default())?;
        let unknown = |_| Status::from(EtcdError::InvalidSortOption);
        let order = SortOrder::try_from(request.sort_order).map_err(unknown)?;
        let target = SortTarget::try_from(request.sort_target).map_err(unknown)?;
        Ok(Self {
            keys,
            revision: positive(request.revision).map(Revision::new),
            serializable: request.serializable,
            count_only: request.count_only,
            keys_only: request.keys_only,
            order: Order {
                target,
                is_descending: order == SortOrder::Descend,
            },
            limit: positive(request.limit)
                .map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX)),
            bounds: Bounds {
                modified: (request.min_mod_revision, request.max_mod_revision),
                created: (request.min_create_revision, request.max_create_revision),
            },
        })
    }

    /// Returns whether a record with these revisions belongs to the answer. The number of records does not depend on it.
    pub(super) fn admits(&self, created: Revision, modified: Revision) -> bool {
        let within = |(min, max): (i64, i64), revision: Revision| {
            let revision = signed(revision.get());
            (min == 0 || revision >= min) && (max == 0 || revision <= max)
        };
        within(self.bounds.modified, modified) && within(self.bounds.created, created)
    }
}

impl Order {
    /// The order in which the records are stored.
    pub(super) const BY_KEY: Self = Self {
        target: SortTarget::Key,
        is_descending: false,
    };

    /// Returns whether the order is that of the keys, in one direction or the other.
    pub(super) fn is_by_key(self) -> bool {
        self.target == SortTarget::Key
    }

    /// Sorts records. Equal ones stay in their order.
    pub(super) fn sort(self, records: &mut [KeyValue]) {
        records.sort_by(|one, other| {
            let order = match self.target {
                SortTarget::Key => one.key.cmp(&other.key),
                SortTarget::Version => one.version.cmp(&other.version),
                SortTarget::Create => one.create_revision.cmp(&other.create_revision),
                SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
                SortTarget::Value => one.value.cmp(&other.value),
            };
            if self.is_descending {
                order.reverse()
            } else {
                order
            }
        });
    }
}

/// Returns a number of a request. Numbers below 1 have the meaning of 0: the option is not set.
fn positive(number: i64) -> Option<u64> {
    u64::try_from(number).ok().filter(|number| *number > 0)
}
