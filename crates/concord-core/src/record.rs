//! Records: a key with its value and the metadata of its writes.
//!
//! There are three forms: [`Record`] owns its bytes, [`RecordRef`] borrows them from a view, and
//! [`PinnedRecord`] keeps a part of the view alive instead of copying.

pub(crate) mod cell;

use alloc::borrow::Cow;

use bytes::Bytes;

use crate::ids::{LeaseId, Millis, Revision, Timestamp};
use crate::key::Key;
use crate::state::VersionCell;
use crate::tree::{Cell, INLINE_CELL_BYTES, PinnedCell};
use crate::value::{CorruptValue, StoredRef, StoredValue, Value, ValueFormat};
use cell::{Header, Link, StoredCell};

/// A key with its value and metadata. Owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record<V = Value> {
    /// The key.
    pub key: Key,
    /// The value.
    pub value: V,
    /// The revision at which the key was created, or created again after a delete.
    pub create_revision: Revision,
    /// The revision of the last write.
    pub mod_revision: Revision,
    /// The number of writes since the key was created; 1 for a new key.
    pub version: u64,
    /// When the key expires, by the replicated clock; `None`: never, or with its lease.
    pub expires_at: Option<Timestamp>,
    /// The lease that the key is attached to.
    pub lease: Option<LeaseId>,
}

impl Record {
    /// Returns the value as text; `None` if it is a document or binary.
    pub fn text(&self) -> Option<&str> {
        self.value.as_text()
    }

    /// Returns the bytes of the value, as they are stored.
    pub fn bytes(&self) -> &[u8] {
        self.value.bytes()
    }
}

/// A record with its value as it is stored, which may be compressed.
pub type StoredRecord = Record<StoredValue>;

impl<V> Record<V> {
    /// Returns the time until the key expires, counted from `now`; `None` if it has no TTL.
    #[must_use]
    pub fn remaining(&self, now: Timestamp) -> Option<Millis> {
        self.expires_at.map(|deadline| deadline.since(now))
    }

    fn with_value<W>(self, value: W) -> Record<W> {
        Record {
            key: self.key,
            value,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            expires_at: self.expires_at,
            lease: self.lease,
        }
    }
}

impl StoredRecord {
    /// Decompresses the value.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn unpack(self) -> Result<Record, CorruptValue> {
        let value = self.value.clone().unpack()?;
        Ok(self.with_value(value))
    }

    /// Returns the record with its plain value, or `None` if the value is compressed.
    #[must_use]
    pub fn into_plain(self) -> Option<Record> {
        let value = self.value.clone().into_plain()?;
        Some(self.with_value(value))
    }
}

impl From<Record> for StoredRecord {
    fn from(record: Record) -> Self {
        let value = record.value.clone().into();
        record.with_value(value)
    }
}

macro_rules! header_accessors {
    () => {
        /// Returns the format of the value.
        #[must_use]
        pub fn format(&self) -> ValueFormat {
            self.header.format
        }

        /// Returns the revision at which the key was created, or created again after a delete.
        #[must_use]
        pub fn create_revision(&self) -> Revision {
            self.header.create_revision
        }

        /// Returns the revision of the last write.
        #[must_use]
        pub fn mod_revision(&self) -> Revision {
            self.header.mod_revision
        }

        /// Returns the number of writes since the key was created; 1 for a new key.
        #[must_use]
        pub fn version(&self) -> u64 {
            self.header.version
        }

        /// Returns when the key expires, by the replicated clock; `None`: never, or with its lease.
        #[must_use]
        pub fn expires_at(&self) -> Option<Timestamp> {
            self.header.expires_at
        }

        /// Returns the lease that the key is attached to.
        #[must_use]
        pub fn lease(&self) -> Option<LeaseId> {
            self.header.lease
        }
    };
}

/// A record that borrows its bytes from a view. Creating one copies nothing.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    key: &'a [u8],
    header: Header,
    value: &'a [u8],
    /// The cell, if it holds only this record. A large value is then shared instead of copied.
    alone: Option<Cell<'a>>,
}

impl<'a> RecordRef<'a> {
    /// Reads the record of a version. Returns `None` for a tombstone.
    pub(crate) fn new(key: &'a [u8], version: VersionCell<'a>) -> Option<Self> {
        Self::with_link(key, version).map(|(record, _)| record)
    }

    /// Reads the record of a version and its link to the earlier versions.
    pub(crate) fn with_link(key: &'a [u8], version: VersionCell<'a>) -> Option<(Self, Link)> {
        match cell::stored(version.bytes) {
            StoredCell::Record { header, link, value } => Some((
                Self {
                    key,
                    header,
                    value,
                    alone: version.alone,
                },
                link,
            )),
            StoredCell::Tombstone { .. } => None,
        }
    }

    /// Wraps a record that is about to be stored.
    pub(crate) const fn staged(key: &'a [u8], header: Header, value: &'a [u8]) -> Self {
        Self {
            key,
            header,
            value,
            alone: None,
        }
    }

    /// Returns the metadata.
    pub(crate) const fn header(&self) -> Header {
        self.header
    }

    header_accessors!();

    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &'a [u8] {
        self.key
    }

    /// Returns an owned copy of the key.
    pub(crate) fn to_key(self) -> Key {
        Key::trusted(Bytes::copy_from_slice(self.key))
    }

    /// Returns the value as it is stored, which may be compressed.
    #[must_use]
    pub const fn stored(&self) -> StoredRef<'a> {
        StoredRef::new(self.header.format, self.header.is_packed, self.value)
    }

    /// Returns the bytes of the value, decompressed.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn value(&self) -> Result<Cow<'a, [u8]>, CorruptValue> {
        self.stored().content()
    }

    /// Returns the length of the value after decompression.
    #[must_use]
    pub fn value_len(&self) -> usize {
        self.stored().raw_len()
    }

    /// Returns the value, independent of the view. A large value is shared with the store. A small one is
    /// copied, so that it does not keep its neighbours in memory.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn to_value(&self) -> Result<Value, CorruptValue> {
        if self.header.is_packed {
            return Ok(Value::trusted(
                self.header.format,
                self.value()?.into_owned().into(),
            ));
        }
        Ok(Value::trusted(self.header.format, self.to_bytes()))
    }

    /// Returns the value as it is stored, independent of the view: see [`RecordRef::to_value`].
    #[must_use]
    pub fn to_stored_value(&self) -> StoredValue {
        StoredValue::trusted(self.header.format, self.header.is_packed, self.to_bytes())
    }

    fn to_bytes(self) -> Bytes {
        match self.alone.filter(|cell| cell.len() > INLINE_CELL_BYTES) {
            Some(cell) => {
                let whole = Bytes::from_owner(cell.to_owned().into_shared());
                let start = whole.len().saturating_sub(self.value.len());
                whole.slice(start..)
            }
            None => Bytes::copy_from_slice(self.value),
        }
    }

    /// Returns the record, independent of the view: see [`RecordRef::to_value`].
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn to_record(&self) -> Result<Record, CorruptValue> {
        Ok(self.with_value(self.to_value()?))
    }

    /// Returns the record with its value as it is stored, independent of the view.
    #[must_use]
    pub fn to_stored_record(&self) -> StoredRecord {
        self.with_value(self.to_stored_value())
    }

    /// Returns the record with an empty value, for scans that read only keys.
    #[must_use]
    pub fn to_record_without_value(self) -> Record {
        self.with_value(Value::trusted(self.header.format, Bytes::new()))
    }

    fn with_value<V>(&self, value: V) -> Record<V> {
        Record {
            key: self.to_key(),
            value,
            create_revision: self.header.create_revision,
            mod_revision: self.header.mod_revision,
            version: self.header.version,
            expires_at: self.header.expires_at,
            lease: self.header.lease,
        }
    }
}

/// A record that outlives the borrow of its view without a copy or an allocation. It keeps the part of the
/// store in memory that contains it, so read it and drop it soon.
#[derive(Clone, Debug)]
pub struct PinnedRecord {
    cell: PinnedCell,
    header: Header,
    /// The position of the value in the cell.
    value_start: usize,
}

impl PinnedRecord {
    #[inline]
    pub(crate) fn new(cell: PinnedCell) -> Option<Self> {
        match cell::stored(&cell) {
            StoredCell::Record { header, value, .. } => {
                let value_start = cell.len().saturating_sub(value.len());
                Some(Self {
                    cell,
                    header,
                    value_start,
                })
            }
            StoredCell::Tombstone { .. } => None,
        }
    }

    header_accessors!();

    /// Returns the value as it is stored, which may be compressed.
    #[must_use]
    #[inline]
    pub fn stored(&self) -> StoredRef<'_> {
        let bytes = self.cell.get(self.value_start..).unwrap_or_default();
        StoredRef::new(self.header.format, self.header.is_packed, bytes)
    }

    /// Returns the bytes of the value, decompressed.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn value(&self) -> Result<Cow<'_, [u8]>, CorruptValue> {
        self.stored().content()
    }

    /// Returns a copy of the value.
    ///
    /// # Errors
    ///
    /// If the compressed value is corrupt.
    pub fn to_value(&self) -> Result<Value, CorruptValue> {
        let bytes = Bytes::from(self.value()?.into_owned());
        Ok(Value::trusted(self.header.format, bytes))
    }
}
