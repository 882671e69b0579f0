//! Answers of operations.

use concord_core::key::Key;
use concord_core::wire::{DecodeError, Input, Wire};
use concord_core::wire_enums;
use std::fmt;
use std::ops::Deref;
use std::str;
use std::time::Duration;

use concord_core::document::Document;
use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::record::{PinnedRecord, Record};
use concord_core::value::{StoredRef, StoredValue, Value, ValueFormat};
use serde::de::DeserializeOwned;

use crate::error::Error;
use concord_value::{UnfitValue, read_stored, read_text};

/// The answer to a read, with its revision. Dereferences to the data.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Answer<T> {
    /// The data that was read.
    pub data: T,
    /// The revision that the data shows: the requested one, or else the current one. Successive reads of the current
    /// revision through one handle never go backwards (I16).
    pub revision: Revision,
    /// The time of the cluster's clock when the read was answered.
    pub now: Timestamp,
}

impl<T> Answer<T> {
    pub(crate) fn new(data: T, revision: Revision, now: Timestamp) -> Self {
        Self { data, revision, now }
    }

    /// Returns the data without the revision.
    pub fn into_inner(self) -> T {
        self.data
    }
}

impl Answer<Option<Entry>> {
    /// Returns the time until the key expires, counted from the moment of this answer.
    pub fn remaining(&self) -> Option<Remaining> {
        self.data
            .as_ref()
            .map(|entry| Remaining::until(entry.expires_at(), self.now))
    }
}

impl<T> Deref for Answer<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.data
    }
}

/// The time until a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remaining {
    /// The key does not expire.
    Forever,
    /// The key expires after this time, by the cluster's clock.
    For(Duration),
}

impl Remaining {
    pub(crate) fn until(expires_at: Option<Timestamp>, now: Timestamp) -> Self {
        match expires_at {
            Some(deadline) => Self::For(Duration::from_millis(deadline.since(now).get())),
            None => Self::Forever,
        }
    }

    /// Returns the remaining time, if it is limited.
    pub fn duration(self) -> Option<Duration> {
        match self {
            Self::Forever => None,
            Self::For(length) => Some(length),
        }
    }
}

/// A key that was read. It can refer to data of the store, and then keeps that part of the store in memory. So drop it
/// soon.
#[derive(Clone)]
pub struct Entry {
    found: ReadResult,
}

#[derive(Clone)]
enum ReadResult {
    #[cfg_attr(
        not(feature = "embedded"),
        expect(dead_code, reason = "only a node has pinned records")
    )]
    Pinned(PinnedRecord),
    Owned(Box<Copied>),
}

/// A record without its key.
#[derive(Clone)]
struct Copied {
    value: StoredValue,
    create_revision: Revision,
    mod_revision: Revision,
    version: u64,
    expires_at: Option<Timestamp>,
    lease: Option<LeaseId>,
}

macro_rules! from_record {
    ($self:ident, $accessor:ident) => {
        match &$self.found {
            ReadResult::Pinned(record) => record.$accessor(),
            ReadResult::Owned(record) => record.$accessor,
        }
    };
}

impl Entry {
    #[cfg(feature = "embedded")]
    #[inline]
    pub(crate) fn pinned(record: PinnedRecord) -> Self {
        Self {
            found: ReadResult::Pinned(record),
        }
    }

    #[cfg(feature = "embedded")]
    pub(crate) fn owned(record: concord_core::StoredRecord) -> Self {
        let copied = Copied {
            value: record.value,
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            version: record.version,
            expires_at: record.expires_at,
            lease: record.lease,
        };
        Self {
            found: ReadResult::Owned(Box::new(copied)),
        }
    }

    #[inline]
    fn stored(&self) -> StoredRef<'_> {
        match &self.found {
            ReadResult::Pinned(record) => record.stored(),
            ReadResult::Owned(record) => record.value.as_ref(),
        }
    }

    /// Returns the size of the value after decompression, or 0 if it is not compressed.
    #[cfg(feature = "embedded")]
    #[inline]
    pub(crate) fn packed_raw_len(&self) -> usize {
        let stored = self.stored();
        if stored.is_packed() { stored.raw_len() } else { 0 }
    }

    /// Decompresses the value. This happens before a caller receives the entry.
    #[cfg(feature = "embedded")]
    pub(crate) fn unpack(&mut self) -> Result<(), concord_core::CorruptValue> {
        if self.stored().is_packed() {
            let value = match &self.found {
                ReadResult::Pinned(record) => record.to_value()?,
                ReadResult::Owned(record) => record.value.clone().unpack()?,
            };
            self.found = ReadResult::Owned(Box::new(Copied {
                value: value.into(),
                create_revision: self.create_revision(),
                mod_revision: self.mod_revision(),
                version: self.version(),
                expires_at: self.expires_at(),
                lease: self.lease(),
            }));
        }
        Ok(())
    }

    /// Returns the bytes of the value: the text, the raw bytes, or the canonical MessagePack of a document.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        self.stored().bytes()
    }

    /// Returns the format of the value.
    #[inline]
    pub fn format(&self) -> ValueFormat {
        self.stored().format()
    }

    /// Returns the text, if the value is text.
    #[inline]
    pub fn text(&self) -> Option<&str> {
        match self.format() {
            ValueFormat::Text => str::from_utf8(self.bytes()).ok(),
            ValueFormat::Binary | ValueFormat::Document => None,
        }
    }

    /// Returns the document, if the value is a document.
    pub fn document(&self) -> Option<Document> {
        match self.format() {
            ValueFormat::Document => Document::decode(self.bytes()).ok(),
            ValueFormat::Binary | ValueFormat::Text => None,
        }
    }

    /// Returns the document as a `T`.
    ///
    /// # Errors
    ///
    /// `invalid_value` if the value is not a document or does not fit `T`.
    pub fn to_doc<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(read_stored(self.format(), self.bytes())?)
    }

    /// Returns a document or text as a `T`: see [`ToDoc::parse`](crate::ToDoc::parse).
    ///
    /// # Errors
    ///
    /// `invalid_value`, with the field, if the value is binary or does not fit `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(self.read()?)
    }

    /// Does [`Entry::parse`], with an error to which the caller can add the key.
    #[inline]
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, UnfitValue> {
        self.text()
            .map_or_else(|| read_stored(self.format(), self.bytes()), read_text)
    }

    /// Returns a copy of the value.
    pub fn to_value(&self) -> Value {
        match &self.found {
            ReadResult::Pinned(record) => record.to_value(),
            ReadResult::Owned(record) => record.value.clone().unpack(),
        }
        .expect("compressed values are decompressed before an entry is returned")
    }

    /// Returns a copy of the entry as a scan returns it. An entry does not know its key.
    pub fn to_record(&self, key: Key) -> Record {
        Record {
            key,
            value: self.to_value(),
            create_revision: self.create_revision(),
            mod_revision: self.mod_revision(),
            version: self.version(),
            expires_at: self.expires_at(),
            lease: self.lease(),
        }
    }

    /// Returns the revision at which the key was created, or created again after a deletion.
    #[inline]
    pub fn create_revision(&self) -> Revision {
        from_record!(self, create_revision)
    }

    /// Returns the revision of the last write.
    #[inline]
    pub fn mod_revision(&self) -> Revision {
        from_record!(self, mod_revision)
    }

    /// Returns the number of writes since the key was created; 1 for a new key.
    #[inline]
    pub fn version(&self) -> u64 {
        from_record!(self, version)
    }

    /// Returns when the key expires, by the cluster's clock, or `None` if it does not expire.
    #[inline]
    pub fn expires_at(&self) -> Option<Timestamp> {
        from_record!(self, expires_at)
    }

    /// Returns the lease to which the key is attached.
    #[inline]
    pub fn lease(&self) -> Option<LeaseId> {
        from_record!(self, lease)
    }
}

/// Omits the value, which may be secret or large.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry")
            .field("format", &self.format())
            .field("bytes", &self.bytes().len())
            .field("mod_revision", &self.mod_revision())
            .field("version", &self.version())
            .finish_non_exhaustive()
    }
}

/// The answer to a put.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Written {
    /// The revision of the write.
    pub revision: Revision,
    /// The replaced record, if it was requested and existed.
    pub previous: Option<Record>,
}

/// The answer to a delete.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Deleted {
    /// The revision of the deletion, or the current revision if the key did not exist.
    pub revision: Revision,
    /// Whether the key existed.
    pub existed: bool,
    /// The deleted record, if it was requested and existed.
    pub previous: Option<Record>,
}

/// The answer to a touch.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Touched {
    /// The revision of the write.
    pub revision: Revision,
    /// When the key expires, or `None` if it does not expire.
    pub expires_at: Option<Timestamp>,
}

/// The answer to an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incremented {
    /// The revision of the write.
    pub revision: Revision,
    /// The new value.
    pub value: i64,
}

/// The answer to a put of many keys.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WrittenMany {
    /// The revision of the writes, or the current revision if there were no items.
    pub revision: Revision,
}

/// The answer to a delete of many keys.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeletedMany {
    /// The revision of the deletions, or the current revision if none of the keys existed.
    pub revision: Revision,
    /// Whether each key existed, in the order of the request.
    pub existed: Vec<bool>,
}

/// The answer to a touch of many keys.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TouchedMany {
    /// The revision of the writes, or the current revision if nothing changed.
    pub revision: Revision,
    /// When each key expires, in the order of the request. The inner `None` means that the key does not expire, the
    /// outer one that it does not exist.
    pub expires_at: Vec<Option<Option<Timestamp>>>,
}

impl Wire for Entry {
    fn write(&self, out: &mut Vec<u8>) {
        self.to_value().write(out);
        (self.create_revision(), self.mod_revision()).write(out);
        (self.version(), (self.expires_at(), self.lease())).write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let copied = Copied {
            value: Value::read(input)?.into(),
            create_revision: Wire::read(input)?,
            mod_revision: Wire::read(input)?,
            version: Wire::read(input)?,
            expires_at: Wire::read(input)?,
            lease: Wire::read(input)?,
        };
        Ok(Self {
            found: ReadResult::Owned(Box::new(copied)),
        })
    }
}

wire_enums! {
    Remaining { 0 Forever, 1 For(length) }
}

impl<T: Wire> Wire for Answer<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.revision, self.now).write(out);
        self.data.write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let (revision, now) = Wire::read(input)?;
        Ok(Self::new(T::read(input)?, revision, now))
    }
}
