//! The record of the latest changes of the policy that have only added to it (ADR 140).
//!
//! ```text
//!   policy revision    7: a revocation    8: a new token    9: a new tenant      the record: 7 to 9
//! ```
//!
//! A guard of any revision in that range still holds. The record counts only while the policy has the last revision of
//! the range. So every change that does not write the record ends it, also a restore (I22).
//!
//! Not here: which changes only add. `concord-auth` decides that.

use alloc::vec::Vec;

use bytes::Bytes;

use super::PolicyEdit;
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::state::State;
use crate::version::MachineVersion;

const KEY: &[u8] = b"g";
const VERSION: u8 = 1;

/// Returns the oldest policy revision whose guards hold.
pub(crate) fn oldest_valid_revision(state: &State) -> u64 {
    // I24: an earlier release does not know the record.
    if state.version.version < MachineVersion::NINTH {
        return state.policy_revision;
    }
    // Apply is total, so a record that cannot be read counts as absent.
    match state.policy.get(KEY).map(|record| decode(&record)) {
        Some(Ok((first, last))) if last == state.policy_revision => first.min(last),
        Some(Ok(_) | Err(_)) | None => state.policy_revision,
    }
}

/// Returns the edit that marks the next change of the policy as an addition. `None`: the machine version has no such mark.
pub(crate) fn mark(state: &State) -> Option<PolicyEdit> {
    if state.version.version < MachineVersion::NINTH {
        return None;
    }
    let mut record = Vec::from([VERSION]);
    writer::number(oldest_valid_revision(state), &mut record);
    writer::number(state.policy_revision.saturating_add(1), &mut record);
    Some(PolicyEdit {
        key: Bytes::from_static(KEY),
        record: Some(record.into()),
    })
}

/// Returns the first and the last revision of the range.
fn decode(record: &[u8]) -> Result<(u64, u64), DecodeError> {
    let mut reader = Reader::new(record);
    if reader.u8()? != VERSION {
        return Err(reader.error("unknown version of the record of additions"));
    }
    let first = reader.number()?;
    let last = reader.number()?;
    reader.end()?;
    Ok((first, last))
}
