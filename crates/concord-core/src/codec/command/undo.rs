//! The byte form of a rollback or a revert.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{CommandError, FORMAT_MASK, FOURTH, HAS_LEASE, HAS_TTL, PACKED, UNDO};
use super::{decode_flags, decode_key, decode_stored, value_flags};
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::command::Command;
use crate::ids::{LeaseId, Revision, Timestamp};
use crate::key::KeyRange;
use crate::limits::UNDO_KEYS_MAX;
use crate::reply::BatchUnit;
use crate::undo::{Earlier, Target, Undo, UndoWrite};

// Flags of the command.
const REVERTS: u8 = 0x01;
const INCLUDES_LATER: u8 = 0x02;
const HAS_END: u8 = 0x04;
/// The flags of a write that deletes its key.
const DELETES: u8 = 0x80;

const fn flag(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}

pub(super) fn encode(undo: &Undo, out: &mut Vec<u8>) {
    let flags = flag(REVERTS, matches!(undo.target, Target::Revert(_)))
        | flag(INCLUDES_LATER, undo.includes_later)
        | flag(HAS_END, undo.range.end().is_some());
    out.extend_from_slice(&[FOURTH, UNDO, flags]);
    writer::number(undo.target.named().get(), out);
    writer::number(undo.planned_at.get(), out);
    writer::bytes(undo.range.start(), out);
    if let Some(end) = undo.range.end() {
        writer::bytes(end, out);
    }
    writer::count(undo.writes.len(), out);
    for UndoWrite { key, earlier } in &undo.writes {
        out.push(earlier.as_ref().map_or(DELETES, |earlier| {
            let ends = flag(HAS_TTL, earlier.expires_at.is_some()) | flag(HAS_LEASE, earlier.lease.is_some());
            value_flags(&earlier.value) | ends
        }));
        writer::bytes(key.as_bytes(), out);
        if let Some(Earlier {
            value,
            expires_at,
            lease,
        }) = earlier
        {
            for number in expires_at
                .map(Timestamp::get)
                .into_iter()
                .chain(lease.map(LeaseId::get))
            {
                writer::number(number, out);
            }
            writer::bytes(value.bytes(), out);
        }
    }
}

pub(super) fn decode(reader: &mut Reader<'_>, whole: &Bytes) -> Result<Command, CommandError> {
    let flags = decode_flags(reader, REVERTS | INCLUDES_LATER | HAS_END)?;
    let (named, planned_at) = (Revision::new(reader.number()?), Revision::new(reader.number()?));
    let target = match flags & (REVERTS | INCLUDES_LATER) {
        REVERTS => Target::Revert(named),
        0 | INCLUDES_LATER => Target::Rollback(named),
        _ => return Err(reader.error("a revert cannot include later changes").into()),
    };
    let start = reader.shared(whole)?;
    let range = match flags & HAS_END {
        0 => KeyRange::from(start),
        _ => KeyRange::between(start, reader.shared(whole)?),
    };
    let (count, unit, limit) = (reader.count(3)?, BatchUnit::Items, UNDO_KEYS_MAX);
    if count > limit {
        return Err(CommandError::TooLarge { unit, count, limit });
    }
    let mut writes = Vec::<UndoWrite>::with_capacity(count);
    for _ in 0..count {
        let write = decode_write(reader, whole)?;
        // Apply searches the keys, and the rights of a caller can be those of the range.
        if !range.contains(write.key.as_bytes()) || writes.last().is_some_and(|last| last.key >= write.key) {
            return Err(reader.error("key of an undo out of order or range").into());
        }
        writes.push(write);
    }
    Ok(Command::Undo(Box::new(Undo {
        target,
        range,
        planned_at,
        includes_later: flags & INCLUDES_LATER != 0,
        writes,
    })))
}

fn decode_write(reader: &mut Reader<'_>, whole: &Bytes) -> Result<UndoWrite, CommandError> {
    let flags = decode_flags(reader, DELETES | FORMAT_MASK | PACKED | HAS_TTL | HAS_LEASE)?;
    let key = decode_key(reader, whole)?;
    let (expires_at, lease) = match flags & (DELETES | HAS_TTL | HAS_LEASE) {
        DELETES if flags == DELETES => return Ok(UndoWrite { key, earlier: None }),
        0 => (None, None),
        HAS_TTL => (Some(Timestamp::new(reader.number()?)), None),
        HAS_LEASE => (None, Some(LeaseId::new(reader.number()?))),
        _ => return Err(reader.error("contradictory flags of a write").into()),
    };
    let bytes = reader.shared(whole)?;
    let value = decode_stored(flags, bytes, reader)?;
    let earlier = Some(Earlier {
        value,
        expires_at,
        lease,
    });
    Ok(UndoWrite { key, earlier })
}
