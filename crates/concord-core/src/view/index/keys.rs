//! The keys among which a lookup searches. An index can also have the entries of other tables.

use crate::index::{Entries, value_len};
use crate::key::KeyRange;
use crate::tenant_rows::TenantRows;
use crate::tree::prefix_end;

/// The keys whose records a lookup returns. It passes the entries of other keys, and they never become its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupKeys {
    /// All keys of the index.
    All,
    /// The keys of a range, such as those of a table.
    Range(KeyRange),
    /// The rows of a table of all tenants.
    Tenants(TenantRows),
}

impl LookupKeys {
    /// Returns whether a key is one of these.
    #[must_use]
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Range(range) => range.contains(key),
            Self::Tenants(rows) => rows.contains(key),
        }
    }

    /// Returns a range that contains all of these keys.
    #[must_use]
    pub fn range(&self) -> KeyRange {
        match self {
            Self::Range(range) => range.clone(),
            Self::All | Self::Tenants(_) => KeyRange::all(),
        }
    }

    /// Returns the part of these entries that can have the keys. The entries of a single value are in the order of their keys,
    /// so a lookup of that value seeks to its range.
    pub(super) fn narrowed(&self, (start, end): Entries) -> Entries {
        let Self::Range(range) = self else {
            return (start, end);
        };
        let is_one_value =
            value_len(&start) == Some(start.len()) && prefix_end(&start).as_ref() == Some(&end);
        if !is_one_value {
            return (start, end);
        }
        let entry = |key: &[u8]| [start.as_slice(), key].concat();
        (entry(range.start()), range.end().map_or(end, entry))
    }
}
