//! The byte form of policy changes and of guards.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{CommandError, EDIT_POLICY, ELEVENTH, GUARDED, VERSION, decode_flags};
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::command::Command;
use crate::ids::Timestamp;
use crate::limits::KEY_BYTES_MAX;
use crate::namespace::{NamespaceEdit, decode_quota, encode_quota};
use crate::policy::{Guard, PolicyChange, PolicyEdit, PrincipalId};

/// Set if an edit writes a record; otherwise it deletes one.
const WRITES: u8 = 0x01;

/// Set if the keys of a namespace are deleted.
const DELETES_KEYS: u8 = 0x01;
/// Set if a namespace must have no keys.
const NEEDS_EMPTY: u8 = 0x02;

const EXPIRES: u8 = 0x01;
const CONFINED: u8 = 0x02;
const HAS_TENANT: u8 = 0x04;

/// Appends the optional expected revision, then each edit with its flags, key and record, then the
/// namespaces, if there are any.
pub(super) fn encode_edit(change: &PolicyChange, out: &mut Vec<u8>) {
    out.extend_from_slice(&[version_for(&change.namespaces), EDIT_POLICY]);
    writer::optional(change.expected, out);
    writer::count(change.edits.len(), out);
    for PolicyEdit { key, record } in &change.edits {
        out.push(if record.is_some() { WRITES } else { 0 });
        writer::bytes(key, out);
        if let Some(record) = record {
            writer::bytes(record, out);
        }
    }
    if change.namespaces.is_empty() {
        return;
    }
    writer::count(change.namespaces.len(), out);
    for edit in &change.namespaces {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        out.push(flag(edit.delete_keys, DELETES_KEYS) | flag(edit.needs_empty, NEEDS_EMPTY));
        writer::bytes(&edit.namespace, out);
        encode_quota(&edit.quota, out);
    }
}

/// Returns the machine version that a change with these namespaces needs.
fn version_for(namespaces: &[NamespaceEdit]) -> u8 {
    match namespaces.iter().any(|edit| edit.needs_empty) {
        true => ELEVENTH,
        false => VERSION,
    }
}

pub(super) fn decode_edit(
    reader: &mut Reader<'_>,
    whole: &Bytes,
    version: u8,
) -> Result<Command, DecodeError> {
    let expected = reader.optional()?;
    let count = reader.count(2)?;
    // The list grows as edits are decoded, because they take more memory than input.
    let mut edits = Vec::new();
    for _ in 0..count {
        let writes = decode_flags(reader, WRITES)? == WRITES;
        let key = reader.shared(whole)?;
        let record = if writes { Some(reader.shared(whole)?) } else { None };
        edits.push(PolicyEdit { key, record });
    }
    let namespaces = decode_namespaces(reader, whole)?;
    // I24: an older program finds the flag of a later version malformed, too.
    if version != version_for(&namespaces) {
        return Err(reader.error("request states another version than it needs"));
    }
    Ok(Command::EditPolicy(PolicyChange {
        expected,
        edits,
        namespaces,
    }))
}

fn decode_namespaces(reader: &mut Reader<'_>, whole: &Bytes) -> Result<Vec<NamespaceEdit>, DecodeError> {
    let mut namespaces = Vec::new();
    if reader.left() == 0 {
        return Ok(namespaces);
    }
    let count = reader.count(5)?;
    if count == 0 {
        return Err(reader.error("empty list of namespaces"));
    }
    for _ in 0..count {
        let flags = decode_flags(reader, DELETES_KEYS | NEEDS_EMPTY)?;
        namespaces.push(NamespaceEdit {
            namespace: reader.shared(whole)?,
            quota: decode_quota(reader)?,
            delete_keys: flags & DELETES_KEYS != 0,
            needs_empty: flags & NEEDS_EMPTY != 0,
        });
    }
    Ok(namespaces)
}

/// Appends the guard. The inner request follows it.
pub(super) fn encode_guard(guard: &Guard, out: &mut Vec<u8>) {
    let Guard {
        policy_revision,
        expires_at,
        principal,
        is_confined,
        tenant,
    } = guard;
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let flags = flag(expires_at.is_some(), EXPIRES)
        | flag(*is_confined, CONFINED)
        | flag(tenant.is_some(), HAS_TENANT);
    out.extend_from_slice(&[VERSION, GUARDED, flags]);
    writer::number(*policy_revision, out);
    if let Some(end) = expires_at {
        writer::number(end.get(), out);
    }
    writer::bytes(principal.as_bytes(), out);
    if let Some(tenant) = tenant {
        writer::bytes(tenant, out);
    }
}

/// Decodes the guard after the request code. The remaining bytes are the inner request.
fn decode_guard(reader: &mut Reader<'_>, whole: &Bytes) -> Result<Guard, DecodeError> {
    let flags = decode_flags(reader, EXPIRES | CONFINED | HAS_TENANT)?;
    let policy_revision = reader.number()?;
    let expires_at = if flags & EXPIRES != 0 {
        Some(Timestamp::new(reader.number()?))
    } else {
        None
    };
    let principal = PrincipalId::decode(reader.bytes()?, reader)?;
    let tenant = if flags & HAS_TENANT != 0 {
        let tenant = reader.shared(whole)?;
        if !(1..=KEY_BYTES_MAX).contains(&tenant.len()) {
            return Err(reader.error("malformed namespace"));
        }
        Some(tenant)
    } else {
        None
    };
    Ok(Guard {
        policy_revision,
        expires_at,
        principal,
        is_confined: flags & CONFINED != 0,
        tenant,
    })
}

impl Guard {
    /// Removes the guard from an encoded request. Returns the guard, if there was one, and the inner request.
    #[inline]
    pub(crate) fn take_off(request: &Bytes) -> Result<Option<(Self, Bytes)>, CommandError> {
        if request.starts_with(&[VERSION, GUARDED]) {
            Self::split(request).map(Some)
        } else {
            Ok(None)
        }
    }

    /// Splits a guarded request into its guard and the rest.
    fn split(request: &Bytes) -> Result<(Self, Bytes), CommandError> {
        let mut reader = Reader::new(request);
        reader.take(2)?;
        let guard = decode_guard(&mut reader, request)?;
        let request = request.slice_ref(reader.rest());
        if request.get(1) == Some(&GUARDED) {
            return Err(reader.error("nested guard").into());
        }
        Ok((guard, request))
    }
}
