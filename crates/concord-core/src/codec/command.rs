//! The byte form of requests: [`Command`] as the log keeps it permanently.

mod bulk;
mod condition;
pub(crate) mod effort;
mod extension;
mod index;
pub(crate) mod limit;
pub(crate) mod membership;
pub(crate) mod policy;
pub(crate) mod raise;
mod request;
mod restore;
mod scope;
mod subscription;
pub(crate) mod trace;
mod txn;
mod undo;

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::reader::Reader;
use super::{DecodeError, writer};
use crate::command::{Command, Condition, Lifetime, Put, PutItem};
use crate::expr::Variable;
use crate::filter::Filter;
use crate::idempotency::InvalidIdempotencyKey;
use crate::ids::{LeaseId, Millis, Revision};
use crate::key::{InvalidKey, Key, check_length, longest_key};
use crate::reply::{BatchUnit, InvalidRequestReason, Rejection, RequestPart};
use crate::settings::{Compaction, Settings};
use crate::txn::Operation;
use crate::txn::extension::Extension;
use crate::value::{InvalidValue, StoredRef, StoredValue, ValueFormat, check_packed, check_value};
use crate::version::MachineVersion;

const VERSION: u8 = 1;
/// The first byte of the parts of a request that machine version 4 added, and of commands that read `json` or
/// need the wide limits.
const FOURTH: u8 = MachineVersion::FOURTH.get();
const FIFTH: u8 = MachineVersion::FIFTH.get();
const SIXTH: u8 = MachineVersion::SIXTH.get();
const TENTH: u8 = MachineVersion::TENTH.get();
const ELEVENTH: u8 = MachineVersion::ELEVENTH.get();
const TWELFTH: u8 = MachineVersion::TWELFTH.get();

const PUT: u8 = 1;
const DELETE: u8 = 2;
const TOUCH: u8 = 3;
const INCREMENT: u8 = 4;
const COMPACT: u8 = 5;
const CONFIGURE: u8 = 6;
const PUT_MANY: u8 = 7;
const DELETE_MANY: u8 = 8;
const TOUCH_MANY: u8 = 9;
const TXN: u8 = 10;
const LEASE_GRANT: u8 = 11;
const LEASE_KEEP_ALIVE: u8 = 12;
const LEASE_REVOKE: u8 = 13;
const CREATE_INDEX: u8 = 32;
const DROP_INDEX: u8 = 33;
const REINDEX: u8 = 34;
const DELETE_WHERE: u8 = 36;
const CREATE_SUBSCRIPTION: u8 = 48;
const DELETE_SUBSCRIPTION: u8 = 49;
const ACK_SUBSCRIPTION: u8 = 50;
const RESET_SUBSCRIPTION: u8 = 51;
const IDEMPOTENT: u8 = 14;
const EDIT_POLICY: u8 = 56;
const GUARDED: u8 = 57;
const RESTORE_BEGIN: u8 = 64;
const RESTORE_PIECE: u8 = 65;
const RESTORE_COMMIT: u8 = 66;
const RESTORE_ABORT: u8 = 67;
const TRACED: u8 = 72;
const RAISE_VERSION: u8 = 73;
const CONFIGURE_LIMIT: u8 = 74;
const REPORT_CAPACITY: u8 = 75;
const WRITE_ID: u8 = 76;
const KEEP_LIFETIME: u8 = 77;
const SET_MEMBERSHIP_RECORD: u8 = 78;
const UNDO: u8 = 80;
const EXTENDED: u8 = 81;
const REPORT_DISK: u8 = 82;
const REPORT_COMPACTION: u8 = 83;
const SCOPED: u8 = 84;

/// Returns the machine version that introduced a kind of request, if this program supports it. This version
/// is the first byte of such a request. If a kind gets more fields later, the requests with these fields get
/// a second version here, and the decoder gets the version as a parameter. Older machines then reject those
/// requests only.
const fn since(code: u8) -> Option<MachineVersion> {
    match code {
        PUT..=IDEMPOTENT
        | CREATE_INDEX..=REINDEX
        | DELETE_WHERE
        | CREATE_SUBSCRIPTION..=RESET_SUBSCRIPTION
        | EDIT_POLICY
        | GUARDED
        | RESTORE_BEGIN..=RESTORE_ABORT
        | TRACED => Some(MachineVersion::BASE),
        RAISE_VERSION => Some(MachineVersion::KEEPS_VERSION),
        CONFIGURE_LIMIT..=KEEP_LIFETIME | UNDO => Some(MachineVersion::FOURTH),
        SET_MEMBERSHIP_RECORD => Some(MachineVersion::FIFTH),
        EXTENDED => Some(MachineVersion::SIXTH),
        REPORT_DISK..=SCOPED => Some(MachineVersion::TENTH),
        _ => None,
    }
}

/// Returns the lease of a request that only renews one. It decodes no other request.
pub(crate) fn renewed_lease(request: &[u8]) -> Option<LeaseId> {
    let mut reader = Reader::new(request.strip_prefix(&[VERSION, LEASE_KEEP_ALIVE])?);
    let lease = LeaseId::new(reader.number().ok()?);
    reader.end().ok()?;
    Some(lease)
}

// Flags of a request. The two lowest bits contain the format of a put's value.
const FORMAT_MASK: u8 = 0b11;
const HAS_TTL: u8 = 0x04;
const RETURN_PREVIOUS: u8 = 0x08;
const HAS_CONDITION: u8 = 0x10;
const HAS_LEASE: u8 = 0x20;
const PACKED: u8 = 0x40;
const LIFETIME: u8 = HAS_TTL | HAS_LEASE;

/// Why bytes are not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The bytes are malformed.
    #[error("request is malformed")]
    Malformed(#[from] DecodeError),
    /// This machine does not support the request. A newer one may.
    #[error("request kind {code} of version {version} is not supported")]
    Unsupported {
        /// The version byte of the request.
        version: u8,
        /// The kind of the request; 0 if the version itself is unknown.
        code: u8,
    },
    /// The key is not valid.
    #[error("{0}")]
    InvalidKey(#[from] InvalidKey),
    /// The value is not valid for its format.
    #[error("{0}")]
    InvalidValue(#[from] InvalidValue),
    /// The request exceeds a limit.
    #[error("request has {count} {unit}, limit is {limit}")]
    TooLarge {
        /// What the limit counts.
        unit: BatchUnit,
        /// The number in the request.
        count: usize,
        /// The limit.
        limit: usize,
    },
    /// The idempotency key is not valid.
    #[error("{0}")]
    InvalidIdempotencyKey(#[from] InvalidIdempotencyKey),
    /// The request compares the order of documents, which have none.
    #[error("documents cannot be compared by order")]
    DocumentOrder,
    /// One part of the request is not valid.
    #[error("{part} {index}: {cause}")]
    InPart {
        /// The list that contains the part.
        part: RequestPart,
        /// The position of the part in its list, from 0.
        index: usize,
        /// What is wrong with the part.
        cause: Box<Self>,
    },
}

impl From<CommandError> for Rejection {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Malformed(_) => Self::InvalidRequest {
                reason: InvalidRequestReason::Malformed,
            },
            CommandError::Unsupported { version, code } => Self::Unsupported { version, code },
            CommandError::InvalidKey(error) => Self::InvalidKey(error),
            CommandError::InvalidValue(error) => error.into(),
            CommandError::TooLarge { unit, count, limit } => Self::too_large(unit, count, limit),
            CommandError::InvalidIdempotencyKey(_) => Self::InvalidRequest {
                reason: InvalidRequestReason::IdempotencyKey,
            },
            CommandError::DocumentOrder => Self::InvalidRequest {
                reason: InvalidRequestReason::DocumentOrder,
            },
            CommandError::InPart { part, index, cause } => Self::from(*cause).in_part(part, index),
        }
    }
}

impl Command {
    /// Encodes the command for the log.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.bytes_expected());
        self.encode(&mut out);
        Bytes::from(out)
    }

    /// Estimates the encoded size of frequent commands, so that the buffer is not reallocated as it grows.
    fn bytes_expected(&self) -> usize {
        const BESIDE: usize = 64;
        let of_item = |item: &PutItem| BESIDE / 4 + item.key.as_bytes().len() + item.value.bytes().len();
        if let Self::Put { key, value, .. } = self {
            BESIDE + key.as_bytes().len() + value.bytes().len()
        } else if let Self::PutMany { items } = self {
            BESIDE + items.iter().map(of_item).sum::<usize>()
        } else if let Self::Txn(txn) = self {
            let of_operation = |operation: &Operation| {
                if let Operation::Put { item, .. } = operation {
                    of_item(item)
                } else {
                    BESIDE
                }
            };
            let operations: usize = txn.success.iter().chain(&txn.failure).map(of_operation).sum();
            BESIDE * (1 + txn.compares.len()) + operations
        } else {
            BESIDE
        }
    }

    /// Appends the command in its log form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Some(extension) = self.extension() {
            extension.encode(out);
        }
        self.encode_without_extension(out);
    }

    fn encode_without_extension(&self, out: &mut Vec<u8>) {
        let start = out.len();
        self.encode_as_first_version(out);
        if self.needs_fourth()
            && let Some(version) = out.get_mut(start)
        {
            *version = FOURTH;
        }
        if self.needs_sixth()
            && let Some(version) = out.get_mut(start)
        {
            *version = SIXTH;
        }
        if self.needs_twelfth()
            && let Some(version) = out.get_mut(start)
        {
            *version = TWELFTH;
        }
    }

    #[inline]
    fn needs_sixth(&self) -> bool {
        matches!(self, Self::CreateIndex { definition, .. } if definition.has_fields())
            && !self.needs_twelfth()
    }

    #[inline]
    fn needs_twelfth(&self) -> bool {
        matches!(self, Self::CreateIndex { definition, .. } if definition.tenant_rows().is_some())
    }

    #[inline]
    fn needs_fourth(&self) -> bool {
        self.reads_json() || self.needs_wide_limits() || matches!(self, Self::Undo(_))
    }

    /// Returns whether the command itself has an expression or an extractor that reads the variable `json`.
    #[inline]
    fn reads_json(&self) -> bool {
        if let Self::Put { condition, .. } | Self::Delete { condition, .. } = self {
            matches!(condition, Some(Condition::Predicate(expression)) if expression.reads(Variable::Json))
        } else if let Self::Txn(txn) = self {
            txn.reads_json()
        } else if let Self::DeleteWhere { filter, .. } = self {
            filter
                .predicate()
                .is_some_and(|predicate| predicate.reads(Variable::Json))
        } else {
            matches!(self, Self::CreateIndex { definition, .. } if definition.reads_json())
        }
    }

    #[inline]
    fn encode_as_first_version(&self, out: &mut Vec<u8>) {
        match self {
            Self::Put {
                key,
                value,
                lifetime,
                condition,
                return_previous,
            } => {
                out.reserve(
                    key.as_bytes()
                        .len()
                        .saturating_add(value.bytes().len())
                        .saturating_add(16),
                );
                let flags = value_flags(value) | previous_flag(*return_previous);
                head(PUT, flags, key, *lifetime, condition.as_ref(), out);
                out.extend_from_slice(value.bytes());
            }
            Self::Delete {
                key,
                condition,
                return_previous,
            } => {
                let flags = previous_flag(*return_previous);
                head(DELETE, flags, key, Lifetime::Forever, condition.as_ref(), out);
            }
            Self::Touch { key, lifetime } => head(TOUCH, 0, key, *lifetime, None, out),
            Self::Increment { key, delta, ttl } => {
                head(INCREMENT, 0, key, (*ttl).into(), None, out);
                writer::signed(*delta, out);
            }
            Self::Compact { revision } => numbers(COMPACT, &[revision.get()], out),
            Self::Configure(settings) => {
                out.extend_from_slice(&[VERSION, CONFIGURE]);
                settings.encode(out);
            }
            Self::CreateIndex { definition, fill } => index::encode_create(definition, *fill, out),
            Self::DropIndex { name } => index::encode_named(DROP_INDEX, name, out),
            Self::Reindex { name } => index::encode_named(REINDEX, name, out),
            Self::CreateSubscription { name, filter, after } => {
                subscription::encode_create(name, filter, *after, out);
            }
            Self::DeleteSubscription { name } => subscription::encode_delete(name, out),
            Self::AckSubscription { name, upto } => subscription::encode_ack(name, *upto, out),
            Self::ResetSubscription { name, after } => subscription::encode_reset(name, *after, out),
            Self::PutMany { items } => bulk::encode_puts(items, out),
            Self::DeleteMany { keys } => bulk::encode_deletes(keys, out),
            Self::TouchMany { items } => bulk::encode_touches(items, out),
            Self::Txn(txn) => {
                out.extend_from_slice(&[VERSION, TXN]);
                txn.encode(out);
            }
            Self::DeleteWhere { filter, limit } => delete_where(filter, *limit, out),
            Self::LeaseGrant { lease, ttl } => numbers(LEASE_GRANT, &[lease.get(), ttl.get()], out),
            Self::LeaseKeepAlive { lease } => numbers(LEASE_KEEP_ALIVE, &[lease.get()], out),
            Self::LeaseRevoke { lease } => numbers(LEASE_REVOKE, &[lease.get()], out),
            Self::EditPolicy(change) => policy::encode_edit(change, out),
            Self::Restore { restore, step } => restore::encode(*restore, step, out),
            Self::Undo(command) => undo::encode(command, out),
        }
    }

    /// Decodes a command and checks its key and value. The value is a slice of `bytes` and keeps them in
    /// memory. For a command in its envelope, see [`Request::decode`](crate::request::Request::decode).
    ///
    /// # Errors
    ///
    /// If the bytes are malformed or of an unknown kind, or contain an invalid key or value.
    pub fn decode(bytes: &Bytes) -> Result<Self, CommandError> {
        Self::decode_at(bytes, MachineVersion::NEWEST)
    }

    /// Decodes a command like a program whose newest machine version is `machine` (I24).
    ///
    /// # Errors
    ///
    /// Like [`Command::decode`].
    pub(crate) fn decode_at(bytes: &Bytes, machine: MachineVersion) -> Result<Self, CommandError> {
        let Some((extension, rest)) = Extension::take_off(bytes, bytes, machine)? else {
            return Self::decode_within(bytes, machine, usize::MAX);
        };
        let mut command = Self::decode_within(&bytes.slice_ref(rest), machine, usize::MAX)?;
        command.set_extension(extension, &Reader::new(bytes))?;
        Ok(command)
    }

    /// Gives a transaction the extension that has preceded it.
    fn set_extension(&mut self, extension: Box<Extension>, reader: &Reader<'_>) -> Result<(), DecodeError> {
        let Self::Txn(txn) = self else {
            return Err(reader.error("only a transaction has an extension"));
        };
        txn.extension = Some(extension);
        Ok(())
    }

    /// Decodes the bytes after all heads.
    #[inline]
    fn decode_within(
        bytes: &Bytes,
        machine: MachineVersion,
        expression_bytes_max: usize,
    ) -> Result<Self, CommandError> {
        let mut reader = Reader::new(bytes);
        reader.limit_expressions(expression_bytes_max);
        let (version, code) = kind(&mut reader, machine)?;
        reader.admit_json(version >= FOURTH);
        reader.admit_wide(version >= FOURTH);
        let command = Self::read(&mut reader, bytes, machine, (version, code))?;
        reader.end()?;
        // I24: an older program finds the parts of a later version malformed, too.
        if version == FOURTH && !command.needs_fourth()
            || (version == SIXTH) != command.needs_sixth()
            || (version == TWELFTH) != command.needs_twelfth()
        {
            return Err(reader
                .error("request states another version than it needs")
                .into());
        }
        Ok(command)
    }

    /// Reads all bytes after the kind of the request.
    fn read(
        reader: &mut Reader<'_>,
        bytes: &Bytes,
        machine: MachineVersion,
        (version, code): (u8, u8),
    ) -> Result<Self, CommandError> {
        Ok(match code {
            PUT => Put::read(reader, bytes)?.into_command(bytes),
            DELETE => {
                let head = Head::decode(reader, bytes, RETURN_PREVIOUS | HAS_CONDITION)?;
                Self::Delete {
                    return_previous: head.flags & RETURN_PREVIOUS != 0,
                    key: Key::trusted(bytes.slice_ref(head.key)),
                    condition: head.condition,
                }
            }
            TOUCH => {
                let head = Head::decode(reader, bytes, LIFETIME)?;
                Self::Touch {
                    key: Key::trusted(bytes.slice_ref(head.key)),
                    lifetime: head.lifetime,
                }
            }
            INCREMENT => {
                let head = Head::decode(reader, bytes, HAS_TTL)?;
                let ttl = match head.lifetime {
                    Lifetime::Ttl(ttl) => Some(ttl),
                    Lifetime::Forever | Lifetime::Lease(_) => None,
                };
                Self::Increment {
                    key: Key::trusted(bytes.slice_ref(head.key)),
                    delta: reader.signed()?,
                    ttl,
                }
            }
            COMPACT => Self::Compact {
                revision: Revision::new(reader.number()?),
            },
            CONFIGURE => Self::Configure(Settings::decode(reader)?),
            CREATE_INDEX | DROP_INDEX | REINDEX => index::decode(code, reader)?,
            CREATE_SUBSCRIPTION | DELETE_SUBSCRIPTION | ACK_SUBSCRIPTION | RESET_SUBSCRIPTION => {
                subscription::decode(code, reader, bytes)?
            }
            PUT_MANY => bulk::decode_puts(reader, bytes)?,
            DELETE_MANY => bulk::decode_deletes(reader, bytes)?,
            TOUCH_MANY => bulk::decode_touches(reader, bytes)?,
            TXN => Self::Txn(txn::Decoder::new(reader, bytes).txn(1)?),
            LEASE_GRANT => Self::LeaseGrant {
                lease: LeaseId::new(reader.number()?),
                ttl: Millis::new(reader.number()?),
            },
            LEASE_KEEP_ALIVE => Self::LeaseKeepAlive {
                lease: LeaseId::new(reader.number()?),
            },
            LEASE_REVOKE => Self::LeaseRevoke {
                lease: LeaseId::new(reader.number()?),
            },
            DELETE_WHERE => Self::DeleteWhere {
                limit: reader.optional()?,
                filter: Filter::decode(reader, bytes)?,
            },
            EDIT_POLICY => policy::decode_edit(reader, bytes, version)?,
            IDEMPOTENT | GUARDED => request::reject_misplaced_head(reader, bytes, machine)?,
            RESTORE_BEGIN..=RESTORE_ABORT => restore::decode(code, reader, bytes)?,
            UNDO => undo::decode(reader, bytes)?,
            // D-RAFT-5: an unknown request is rejected, never treated as a success.
            code => return Err(CommandError::Unsupported { version, code }),
        })
    }
}

/// Returns the version that a request needs, and its kind.
fn kind(reader: &mut Reader<'_>, machine: MachineVersion) -> Result<(u8, u8), CommandError> {
    let version = reader.u8()?;
    if version == 0 || version > machine.get() {
        return Err(CommandError::Unsupported { version, code: 0 });
    }
    let code = reader.u8()?;
    let can_read_json = matches!(code, PUT | DELETE | TXN | DELETE_WHERE | CREATE_INDEX);
    if since(code) == Some(MachineVersion::new(version))
        || version == FOURTH && can_read_json
        || matches!(version, SIXTH | TWELFTH) && code == CREATE_INDEX
        || version == ELEVENTH && code == EDIT_POLICY
    {
        Ok((version, code))
    } else {
        Err(CommandError::Unsupported { version, code })
    }
}

/// Returns the flags that describe a value.
const fn value_flags(value: &StoredValue) -> u8 {
    value.format().code() | if value.is_packed() { PACKED } else { 0 }
}

fn delete_where(filter: &Filter, limit: Option<u64>, out: &mut Vec<u8>) {
    out.extend_from_slice(&[VERSION, DELETE_WHERE]);
    writer::optional(limit, out);
    filter.encode(out);
}

const fn previous_flag(return_previous: bool) -> u8 {
    if return_previous { RETURN_PREVIOUS } else { 0 }
}

/// Encodes a command that consists only of numbers.
fn numbers(code: u8, numbers: &[u64], out: &mut Vec<u8>) {
    out.extend_from_slice(&[VERSION, code]);
    for number in numbers {
        writer::number(*number, out);
    }
}

fn head(
    code: u8,
    flags: u8,
    key: &Key,
    lifetime: Lifetime,
    condition: Option<&Condition>,
    out: &mut Vec<u8>,
) {
    let condition_flag = if condition.is_some() { HAS_CONDITION } else { 0 };
    out.extend_from_slice(&[VERSION, code, flags | condition_flag | lifetime_flag(lifetime)]);
    writer::bytes(key.as_bytes(), out);
    encode_lifetime(lifetime, out);
    if let Some(condition) = condition {
        condition.encode(out);
    }
}

const fn lifetime_flag(lifetime: Lifetime) -> u8 {
    match lifetime {
        Lifetime::Forever => 0,
        Lifetime::Ttl(_) => HAS_TTL,
        Lifetime::Lease(_) => HAS_LEASE,
    }
}

fn encode_lifetime(lifetime: Lifetime, out: &mut Vec<u8>) {
    match lifetime {
        Lifetime::Forever => {}
        Lifetime::Ttl(ttl) => writer::number(ttl.get(), out),
        Lifetime::Lease(lease) => writer::number(lease.get(), out),
    }
}

fn decode_lifetime(flags: u8, reader: &mut Reader<'_>) -> Result<Lifetime, DecodeError> {
    Ok(match flags & LIFETIME {
        0 => Lifetime::Forever,
        HAS_TTL => Lifetime::Ttl(Millis::new(reader.number()?)),
        HAS_LEASE => Lifetime::Lease(LeaseId::new(reader.number()?)),
        // D-V3-7: a key has one lifetime.
        _ => return Err(reader.error("both a ttl and a lease")),
    })
}

struct Head<'a> {
    flags: u8,
    key: &'a [u8],
    lifetime: Lifetime,
    condition: Option<Condition>,
}

impl<'a> Head<'a> {
    #[inline]
    fn decode(reader: &mut Reader<'a>, whole: &Bytes, known_flags: u8) -> Result<Self, CommandError> {
        let flags = decode_flags(reader, known_flags)?;
        let key = reader.bytes()?;
        check_length(key, longest_key(reader.is_wide()))?;
        let lifetime = decode_lifetime(flags, reader)?;
        let condition = if flags & HAS_CONDITION != 0 {
            Some(Condition::decode(reader, whole)?)
        } else {
            None
        };
        Ok(Self {
            flags,
            key,
            lifetime,
            condition,
        })
    }
}

fn decode_key(reader: &mut Reader<'_>, whole: &Bytes) -> Result<Key, CommandError> {
    let key = reader.shared(whole)?;
    check_length(&key, longest_key(reader.is_wide()))?;
    Ok(Key::trusted(key))
}

fn decode_flags(reader: &mut Reader<'_>, known_flags: u8) -> Result<u8, DecodeError> {
    let flags = reader.u8()?;
    if flags & !known_flags != 0 {
        return Err(reader.error("unknown request flags"));
    }
    Ok(flags)
}

/// Checks a value to store; `flags` contain its format and whether it is compressed.
#[inline]
fn check_stored<'a>(flags: u8, bytes: &'a [u8], reader: &Reader<'_>) -> Result<StoredRef<'a>, CommandError> {
    let format = ValueFormat::from_code(flags & FORMAT_MASK);
    let format = format.ok_or_else(|| reader.error("unknown value format"))?;
    let is_packed = flags & PACKED != 0;
    if is_packed {
        check_packed(bytes).map_err(|error| reader.error(error.what))?;
    } else {
        check_value(format, bytes)?;
    }
    Ok(StoredRef::new(format, is_packed, bytes))
}

/// Like [`check_stored`], for a value that owns its bytes.
fn decode_stored(flags: u8, bytes: Bytes, reader: &Reader<'_>) -> Result<StoredValue, CommandError> {
    let checked = check_stored(flags, &bytes, reader)?;
    let (format, is_packed) = (checked.format(), checked.is_packed());
    Ok(StoredValue::trusted(format, is_packed, bytes))
}

impl<'a> Put<'a> {
    /// Decodes a request like [`Command::decode`], if it is a put that every machine version supports.
    #[inline]
    pub(crate) fn decode(request: &'a Bytes) -> Option<Result<Self, CommandError>> {
        let mut reader = Reader::new(request);
        reader.admit_json(false);
        (reader.array() == Ok([VERSION, PUT])).then(|| Self::read(&mut reader, request))
    }

    /// Reads all bytes after the kind of the request.
    #[inline]
    fn read(reader: &mut Reader<'a>, whole: &Bytes) -> Result<Self, CommandError> {
        let known_flags = FORMAT_MASK | PACKED | LIFETIME | RETURN_PREVIOUS | HAS_CONDITION;
        let head = Head::decode(reader, whole, known_flags)?;
        Ok(Self {
            key: head.key,
            value: check_stored(head.flags, reader.rest(), reader)?,
            lifetime: head.lifetime,
            keeps_lifetime: false,
            condition: head.condition,
            return_previous: head.flags & RETURN_PREVIOUS != 0,
        })
    }

    /// Returns the command, whose key and value are slices of `whole`.
    fn into_command(self, whole: &Bytes) -> Command {
        let bytes = whole.slice_ref(self.value.bytes());
        Command::Put {
            key: Key::trusted(whole.slice_ref(self.key)),
            value: StoredValue::trusted(self.value.format(), self.value.is_packed(), bytes),
            lifetime: self.lifetime,
            condition: self.condition,
            return_previous: self.return_previous,
        }
    }
}

impl Settings {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Self {
            value_bytes_max,
            compaction,
        } = self;
        writer::number(*value_bytes_max, out);
        compaction.encode(out);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            value_bytes_max: reader.number()?,
            compaction: Compaction::decode(reader)?,
        })
    }
}

impl Compaction {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self {
            keep_ms,
            keep_revisions,
            keep_bytes,
        } = self;
        writer::optional(keep_ms.map(Millis::get), out);
        writer::optional(*keep_revisions, out);
        writer::optional(*keep_bytes, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            keep_ms: reader.optional()?.map(Millis::new),
            keep_revisions: reader.optional()?,
            keep_bytes: reader.optional()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn key() -> Key {
        Key::copy_of(b"k").unwrap()
    }

    #[test]
    fn unknown_kinds_and_versions_are_unsupported() {
        assert_eq!(
            Command::decode(&Bytes::from_static(&[1, 77, 0])),
            Err(CommandError::Unsupported { version: 1, code: 77 })
        );
        assert_eq!(
            Command::decode(&Bytes::from_static(&[200, 1])),
            Err(CommandError::Unsupported {
                version: 200,
                code: 0
            })
        );
    }

    #[test]
    fn keys_and_values_are_checked_again() {
        let with_key = |key: &[u8]| {
            let mut out = vec![1, DELETE, 0];
            writer::bytes(key, &mut out);
            Command::decode(&Bytes::from(out))
        };
        assert_eq!(with_key(b""), Err(CommandError::InvalidKey(InvalidKey::Empty)));
        assert!(matches!(
            with_key(&[1; 1025]),
            Err(CommandError::InvalidKey(InvalidKey::TooLong { .. }))
        ));
        let text = Command::decode(&Bytes::from_static(&[1, PUT, 1, 1, b'k', 0xff]));
        assert!(matches!(
            text,
            Err(CommandError::InvalidValue(InvalidValue::NotUtf8 {
                valid_upto: 0
            }))
        ));
        let document = Command::decode(&Bytes::from_static(&[1, PUT, 2, 1, b'k', 0xcc, 1]));
        assert!(matches!(
            document,
            Err(CommandError::InvalidValue(InvalidValue::Document(_)))
        ));
    }

    #[test]
    fn flags_that_a_kind_lacks_are_refused() {
        let touch = Command::Touch {
            key: key(),
            lifetime: Lifetime::Forever,
        };
        for flag in [RETURN_PREVIOUS, HAS_CONDITION, 1] {
            let mut bytes = touch.to_bytes().to_vec();
            bytes[2] |= flag;
            assert!(matches!(
                Command::decode(&Bytes::from(bytes)),
                Err(CommandError::Malformed(_))
            ));
        }
    }

    /// D-V3-7: no request can contain both a TTL and a lease.
    #[test]
    fn a_ttl_and_a_lease_together_are_refused() {
        let mut bytes = vec![1, PUT, HAS_TTL, 1, b'k', 9, b'v'];
        assert!(Command::decode(&Bytes::from(bytes.clone())).is_ok());
        bytes[2] |= HAS_LEASE;
        assert!(matches!(
            Command::decode(&Bytes::from(bytes)),
            Err(CommandError::Malformed(_))
        ));
    }
}
