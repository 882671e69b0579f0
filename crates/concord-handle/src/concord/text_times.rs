//! Refuses to compare a [`Time`](crate::table::Time) with a time that is stored as text. A `Time` is a number, so such a
//! comparison would find all rows or none.
//!
//! The type of a table decides if it has text in the field. Otherwise a bounded read of the stored rows decides. There, a
//! time is any text with a digit, because words such as `"never"` can share a field with times. `index_guard.rs` knows
//! without a request, for an index that this handle has ensured.

mod filter;
mod lookup;

use std::any::type_name;

use bytes::Bytes;
use concord_core::expr::Literal;
use concord_core::index::{IndexName, PathStep};
use concord_core::options::ReadPlan;

pub(super) use self::filter::{ComparedField, Rows, TIME_CONSTANT, after_check, compared_fields, with_cause};
pub(crate) use self::lookup::TimeFields;
use super::{Concord, by_backend};
use crate::error::{Error, ErrorKind};
use crate::shape::{Form, RowType};

/// The part of a request's timeout that its probes may take.
const PROBE_PART_OF_TIMEOUT: u32 = 4;
/// The most parts of one field that are probed. A program can have a part for each of its users, or for each page.
pub(crate) const PROBED_PARTS_MAX: usize = 16;

/// Returns whether a type is a `Time`, or has one in a tuple, list or option. Serde shows only its number.
pub(super) fn has_time<V: ?Sized>() -> bool {
    type_name::<V>().contains(concat!(env!("CARGO_CRATE_NAME"), "::table::time::Time"))
}

pub(super) fn refusal(field: &str) -> Error {
    Error::invalid_request(format!(
        "{field} is stored as text, which cannot be compared with a `Time`: store the field as `table::Time`"
    ))
}

/// What the type of a table says about a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Declared {
    Text,
    NoText,
    /// The type takes several kinds of values, or does not have the field.
    Unknown,
}

impl Declared {
    fn at(row: Option<&RowType>, path: Option<&[PathStep]>) -> Self {
        let (Some(row), Some(path)) = (row, path) else {
            return Self::Unknown;
        };
        let found = row.at(path);
        if found.form != Form::Scalar {
            return Self::Unknown;
        }
        if found.is_text { Self::Text } else { Self::NoText }
    }
}

/// A field of some rows, as a handle remembers it.
#[derive(PartialEq, Eq)]
pub(super) enum Subject {
    /// The name of an index, the prefix of a table, and the values of the fields before this one.
    Index(IndexName, String, Vec<Literal>),
    /// The encoded steps of the query that looks for text: all but its ranges of keys, and those ranges.
    Filter(Bytes, Bytes),
}

impl Subject {
    /// Returns whether both are parts of one field: they differ at most in their leading values or their ranges.
    pub(super) fn has_field_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Index(index, prefix, leading), Self::Index(other_index, other_prefix, other_leading)) => {
                (index, prefix, leading.len()) == (other_index, other_prefix, other_leading.len())
            }
            (Self::Filter(steps, _), Self::Filter(other_steps, _)) => steps == other_steps,
            (Self::Index(..), Self::Filter(..)) | (Self::Filter(..), Self::Index(..)) => false,
        }
    }
}

/// The caller of a probe. Its result does not hold for others, who may read more records.
pub(super) enum Asker {
    #[cfg(feature = "embedded")]
    Local(concord_node::authorizer::Caller),
    Remote(concord_remote::Calls),
}

impl Asker {
    fn of(concord: &Concord) -> Self {
        by_backend!(concord, local => Self::Local(local.caller().clone()), remote => Self::Remote(remote.calls.clone()))
    }
}

impl PartialEq for Asker {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Remote(one), Self::Remote(other)) => one.is_same_caller(other),
            #[cfg(feature = "embedded")]
            (Self::Local(one), Self::Local(other)) => one == other,
            #[cfg(feature = "embedded")]
            (Self::Local(_), Self::Remote(_)) | (Self::Remote(_), Self::Local(_)) => false,
        }
    }
}

/// Runs the probes of one request, and returns their refusal. A probe that fails or is slow does not stop the request,
/// and the next request repeats it.
async fn verdict(plan: ReadPlan, probes: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    match tokio::time::timeout(plan.timeout / PROBE_PART_OF_TIMEOUT, probes).await {
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidRequest => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Runs a probe, unless an earlier one of this caller has settled the subject. The probe returns whether it has done so. Rows without
/// any time prove nothing about later ones.
async fn probe_once(
    concord: &Concord,
    subject: Subject,
    probe: impl Future<Output = Result<bool, Error>> + Send,
) -> Result<(), Error> {
    let known = &concord.background().table_indexes;
    if known.is_probed(&subject, &Asker::of(concord)) {
        return Ok(());
    }
    let is_settled = match probe.await {
        Ok(is_settled) => is_settled,
        Err(error) if cannot_tell(&error) => true,
        Err(error) => return Err(error),
    };
    if is_settled {
        known.note_probed(subject, Asker::of(concord));
    }
    Ok(())
}

/// Returns whether a probe has failed for good: the caller may not read, the server is too old, or the probe has reached
/// its limit. The request then goes ahead.
fn cannot_tell(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Forbidden | ErrorKind::Unsupported | ErrorKind::BatchTooLarge
    )
}
