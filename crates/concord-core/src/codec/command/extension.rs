//! The byte form of the extension of a transaction.
//!
//! ```text
//! extension:  revision  lookups  counts  adds        each list is a count, then its items
//!             [lease  ttl]                           only with the version byte 10
//! lookup:     name  fingerprint  keys  entries  found
//! count:      keys  number
//! range:      start  [end]
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{CommandError, EXTENDED, SIXTH, TENTH, decode_key};
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::ids::{LeaseId, Millis, Revision};
use crate::index::IndexName;
use crate::key::KeyRange;
use crate::limits::FLAT_TXN_PARTS_MAX;
use crate::reply::BatchUnit;
use crate::txn::extension::{Extension, LookupCheck, NewLease};
use crate::version::MachineVersion;

/// An extension, and the bytes after it.
type Split<'a> = (Box<Extension>, &'a [u8]);

impl Extension {
    /// Appends the extension with its version byte and its kind.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let version = if self.new_lease.is_some() { TENTH } else { SIXTH };
        out.extend_from_slice(&[version, EXTENDED]);
        writer::number(self.revision.get(), out);
        writer::count(self.lookups.len(), out);
        for lookup in &self.lookups {
            lookup.index.encode(out);
            out.extend_from_slice(&lookup.fingerprint.to_be_bytes());
            encode_range(&lookup.keys, out);
            encode_range(&lookup.entries, out);
            writer::number(lookup.found, out);
        }
        writer::count(self.counts.len(), out);
        for (range, count) in &self.counts {
            encode_range(range, out);
            writer::number(*count, out);
        }
        writer::count(self.adds.len(), out);
        for key in &self.adds {
            writer::bytes(key.as_bytes(), out);
        }
        if let Some(NewLease { id, ttl }) = self.new_lease {
            writer::number(id.get(), out);
            writer::number(ttl.get(), out);
        }
    }

    /// Decodes the extension at the start of `request`, a part of `whole`. `None` if there is none that `machine` supports.
    #[inline]
    pub(super) fn take_off<'a>(
        request: &'a [u8],
        whole: &Bytes,
        machine: MachineVersion,
    ) -> Result<Option<Split<'a>>, CommandError> {
        match request {
            [version @ (SIXTH | TENTH), EXTENDED, body @ ..] if *version <= machine.get() => {
                let mut reader = Reader::new(body);
                let extension = Self::decode(&mut reader, &whole.slice_ref(body), *version)?;
                Ok(Some((Box::new(extension), reader.rest())))
            }
            _ => Ok(None),
        }
    }

    /// Decodes what follows the version byte and the kind.
    fn decode(reader: &mut Reader<'_>, whole: &Bytes, version: u8) -> Result<Self, CommandError> {
        let extension = Self {
            revision: Revision::new(reader.number()?),
            lookups: list(reader, |reader| {
                Ok(LookupCheck {
                    index: IndexName::decode(reader)?,
                    fingerprint: u128::from_be_bytes(reader.array()?),
                    keys: decode_range(reader, whole)?,
                    entries: decode_range(reader, whole)?,
                    found: reader.number()?,
                })
            })?,
            counts: list(reader, |reader| {
                Ok((decode_range(reader, whole)?, reader.number()?))
            })?,
            adds: list(reader, |reader| decode_key(reader, whole))?,
            new_lease: (version == TENTH).then(|| decode_new_lease(reader)).transpose()?,
        };
        if !extension.adds.is_sorted_by(|one, next| one < next) {
            return Err(reader.error("keys are not in order").into());
        }
        Ok(extension)
    }
}

fn decode_new_lease(reader: &mut Reader<'_>) -> Result<NewLease, CommandError> {
    let id = LeaseId::new(reader.number()?);
    if id.get() == 0 {
        return Err(reader.error("the lease of a transaction needs an id").into());
    }
    let ttl = Millis::new(reader.number()?);
    Ok(NewLease { id, ttl })
}

fn list<'a, T>(
    reader: &mut Reader<'a>,
    item: impl Fn(&mut Reader<'a>) -> Result<T, CommandError>,
) -> Result<Vec<T>, CommandError> {
    let (unit, count, limit) = (BatchUnit::Parts, reader.count(2)?, FLAT_TXN_PARTS_MAX);
    if count > limit {
        return Err(CommandError::TooLarge { unit, count, limit });
    }
    (0..count).map(|_| item(reader)).collect()
}

fn encode_range(range: &KeyRange, out: &mut Vec<u8>) {
    writer::bytes(range.start(), out);
    out.push(u8::from(range.end().is_some()));
    if let Some(end) = range.end() {
        writer::bytes(end, out);
    }
}

fn decode_range(reader: &mut Reader<'_>, whole: &Bytes) -> Result<KeyRange, CommandError> {
    let start = reader.shared(whole)?;
    Ok(match reader.bool()? {
        true => KeyRange::between(start, reader.shared(whole)?),
        false => KeyRange::from(start),
    })
}
