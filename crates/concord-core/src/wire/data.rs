//! The encoding of keys, records and the other types of the store.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{DecodeError, Input, Wire};
use crate::expr::Literal;
use crate::ids::{LeaseId, LogIndex, Millis, NodeId, Revision, Timestamp};
use crate::index::{IndexDefinition, IndexName, IndexProgress, IndexStatus};
use crate::key::{Key, KeyRange};
use crate::namespace::SharedQuota;
use crate::options::{CompressionMode, ReadConsistency};
use crate::policy::PrincipalId;
use crate::record::Record;
use crate::reply::Reply;
use crate::settings::{Compaction, Settings};
use crate::subscription::SubscriptionName;
use crate::tenant_rows::TenantRows;
use crate::txn::extension::IndexRules;
use crate::value::{Value, ValueFormat};
use crate::view::{
    ChangeKind, Direction, HistoryRequest, IndexRequest, LookupKeys, ScanOutput, ScanRequest, StoreSize,
    Version,
};
use crate::{wire_as, wire_enums, wire_structs};

wire_as! {
    Revision as u64: |id| id.get(), |raw| Some(Revision::new(raw));
    LogIndex as u64: |id| id.get(), |raw| Some(LogIndex::new(raw));
    NodeId as u64: |id| id.get(), |raw| Some(NodeId::new(raw));
    LeaseId as u64: |id| id.get(), |raw| Some(LeaseId::new(raw));
    Timestamp as u64: |time| time.get(), |raw| Some(Timestamp::new(raw));
    Millis as u64: |length| length.get(), |raw| Some(Millis::new(raw));
    Key as Bytes: |key| key.clone().into_bytes(), |bytes| Key::long(bytes).ok();
    KeyRange as (Bytes, Option<Bytes>):
        |range| (Bytes::copy_from_slice(range.start()), range.end().map(Bytes::copy_from_slice)),
        |(start, end)| Some(match end {
            Some(end) => KeyRange::between(start, end),
            None => KeyRange::from(start),
        });
    Value as (ValueFormat, Bytes): |value| (value.format(), value.bytes().clone()),
        |(format, bytes)| Value::new(format, bytes).ok();
    TenantRows as Bytes: |rows| Bytes::copy_from_slice(rows.prefix()), |prefix| TenantRows::new(prefix).ok();
    IndexName as String: |name| name.as_str().into(), |name| IndexName::new(&name).ok();
    SubscriptionName as String: |name| name.as_str().into(), |name| SubscriptionName::new(&name).ok();
    PrincipalId as Bytes: |id| Bytes::copy_from_slice(id.as_bytes()), |bytes| PrincipalId::new(&bytes).ok();
}

wire_structs! {
    HistoryRequest { key, direction, limit, after }
    Settings { value_bytes_max, compaction }
    Compaction { keep_ms, keep_revisions, keep_bytes }
    StoreSize { data_bytes, index_bytes, history_bytes, limit_bytes, limited_by }
    SharedQuota { max_leases, max_watches_per_node }
    IndexStatus { definition, progress, entries, lacks_room, has_large_record, incomplete_records, duplicate_of }
}

wire_enums! {
    ValueFormat { 0 Binary, 1 Text, 2 Document }
    ReadConsistency { 0 Leader, 1 Strong, 2 Eventual }
    CompressionMode { 0 Configured, 1 Forced, 2 Skipped }
    Direction { 0 Ascending, 1 Descending }
    ScanOutput { 0 Records, 1 Keys, 2 Count }
    ChangeKind { 0 Put, 1 Delete, 2 Expire }
    Version { 0 Record(record), 1 Removed { revision, kind } }
    IndexProgress { 0 WritesSince(revision), 1 Filling { keys }, 2 Ready, 3 Failed { duplicate } }
}

/// A read of keys only returns records with their format and an empty value, which is no valid document.
impl Wire for Record {
    fn write(&self, out: &mut Vec<u8>) {
        self.key.write(out);
        self.value.write(out);
        (self.create_revision, self.mod_revision).write(out);
        (self.version, (self.expires_at, self.lease)).write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let (key, (format, bytes)) = <(Key, (ValueFormat, Bytes))>::read(input)?;
        let value = match bytes.is_empty() {
            true => Value::trusted(format, bytes),
            false => Value::new(format, bytes).map_err(|_| input.error("invalid Value"))?,
        };
        let (create_revision, mod_revision) = Wire::read(input)?;
        let (version, (expires_at, lease)) = Wire::read(input)?;
        Ok(Self {
            key,
            value,
            create_revision,
            mod_revision,
            version,
            expires_at,
            lease,
        })
    }
}

/// A position never travels in a request: it is in a cursor, which a node may have sealed.
impl Wire for ScanRequest {
    fn write(&self, out: &mut Vec<u8>) {
        self.range.write(out);
        ((self.direction, self.limit), (self.revision, self.output)).write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut request = Self::new(Wire::read(input)?);
        (
            (request.direction, request.limit),
            (request.revision, request.output),
        ) = Wire::read(input)?;
        Ok(request)
    }
}

wire_enums! {
    LookupKeys { 0 All, 1 Range(range), 2 Tenants(rows) }
}

/// Without its position, like a [`ScanRequest`], and without its keys, which are another argument of a call.
impl Wire for IndexRequest {
    fn write(&self, out: &mut Vec<u8>) {
        self.name.write(out);
        self.from.write(out);
        self.to.write(out);
        ((self.direction, self.limit), self.revision).write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut request = Self::range(Wire::read(input)?, Wire::read(input)?, Wire::read(input)?);
        ((request.direction, request.limit), request.revision) = Wire::read(input)?;
        Ok(request)
    }
}

impl Wire for IndexDefinition {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Self::decode(&mut input.reader)
    }
}

impl Wire for Literal {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Self::decode(&mut input.reader)
    }
}

/// A reply takes the rest of the input.
impl Wire for Reply {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Self::decode(&input.whole.slice_ref(input.reader.rest()))
    }
}

impl Wire for IndexRules {
    fn write(&self, out: &mut Vec<u8>) {
        self.to_bytes().write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Self::decode(&Bytes::read(input)?)
    }
}
