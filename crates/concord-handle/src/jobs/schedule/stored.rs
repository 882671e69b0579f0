//! Reads and writes a schedule in a transaction. Its job stays packed, because a tree can take a hundred times the memory.
//!
//! The stored document has the fields of a [`Row`], and the job in the field `job`.

use concord_core::document::packed::{Head, head, skip};
use concord_core::key::Key;
use concord_core::value::{Value, ValueFormat};
use concord_value::{ToDoc as _, packed_from_json};

use super::row::Row;
use crate::error::{Error, ErrorKind};
use crate::table::Tx;

const JOB: &[u8] = b"job";
/// The most bytes of a schedule beside its job. A change builds a tree of them, to keep the fields that it does not know.
const ROW_BYTES_MAX: usize = 64 << 10;

/// A schedule as a transaction has read it.
pub(super) struct Stored {
    pub(super) row: Row,
    pub(super) job: Value,
    /// The document without the job.
    rest: Value,
}

impl Stored {
    pub(super) async fn read(tx: &Tx, key: &Key) -> Result<Option<Self>, Error> {
        let Some((_, value)) = tx.value(Ok(key.clone())).await? else {
            return Ok(None);
        };
        let (rest, job) = split(&value).ok_or_else(|| {
            let message = format!(
                "{key} is no schedule, or has over {ROW_BYTES_MAX} bytes beside its job: delete it, and store it again"
            );
            Error::new(ErrorKind::InvalidValue, message)
        })?;
        let row = rest.parse().map_err(|error| error.of_key(key))?;
        Ok(Some(Self { row, job, rest }))
    }
}

/// Stores a row with its job, and keeps the unknown fields of the schedule that it replaces.
pub(super) fn write(
    tx: &Tx,
    key: &Key,
    before: Option<&Stored>,
    row: &Row,
    job: &Value,
) -> Result<(), Error> {
    let rest = concord_value::row::changed(before.map(|before| &before.rest), row)?;
    let joined = join(rest.bytes(), job.bytes());
    let joined = joined.ok_or_else(|| Error::new(ErrorKind::InvalidValue, "a schedule must be an object"))?;
    tx.store(key.clone(), Value::new(ValueFormat::Document, joined)?)
}

/// Returns a schedule without its job, and the job.
fn split(value: &Value) -> Option<(Value, Value)> {
    let packed = match value.format() {
        ValueFormat::Document => value.bytes().clone(),
        ValueFormat::Text => packed_from_json(value.as_text()?.trim_start_matches('\u{feff}'))
            .ok()?
            .into(),
        ValueFormat::Binary => return None,
    };
    let (count, before, from_job) = around_job(&packed)?;
    let (Head::String(JOB), job_and_after) = head(from_job)? else {
        return None;
    };
    let (after, _) = skip(job_and_after, 1)?;
    if before.len() + after.len() > ROW_BYTES_MAX {
        return None;
    }
    let job = packed.slice_ref(job_and_after.get(..job_and_after.len() - after.len())?);
    let mut rest = Vec::new();
    Head::Map(count.checked_sub(1)?).append(&mut rest).ok()?;
    rest.extend_from_slice(before);
    rest.extend_from_slice(after);
    let rest = Value::new(ValueFormat::Document, rest).ok()?;
    Some((rest, Value::new(ValueFormat::Document, job).ok()?))
}

fn join(rest: &[u8], job: &[u8]) -> Option<Vec<u8>> {
    let (count, before, after) = around_job(rest)?;
    let mut joined = Vec::with_capacity(rest.len() + job.len() + 16);
    Head::Map(count + 1).append(&mut joined).ok()?;
    joined.extend_from_slice(before);
    Head::String(JOB).append(&mut joined).ok()?;
    joined.extend_from_slice(job);
    joined.extend_from_slice(after);
    Some(joined)
}

/// Returns the number of fields of an object, the fields whose names precede `job`, and the others.
fn around_job(object: &[u8]) -> Option<(usize, &[u8], &[u8])> {
    let (Head::Map(count), fields) = head(object)? else {
        return None;
    };
    let mut others = fields;
    while matches!(head(others), Some((Head::String(name), _)) if name < JOB) {
        (others, _) = skip(others, 2)?;
    }
    Some((count, fields.get(..fields.len() - others.len())?, others))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(json: &str) -> Value {
        Value::new(ValueFormat::Document, packed_from_json(json).unwrap()).unwrap()
    }

    #[test]
    fn the_job_is_taken_out_of_a_document_or_a_text_and_put_back() {
        let json = r#"{"format":1,"job":{"a":[1,2]},"job_due":7,"next":9}"#;
        for value in [document(json), Value::text(json)] {
            let (rest, job) = split(&value).unwrap();
            assert_eq!(rest, document(r#"{"format":1,"job_due":7,"next":9}"#));
            assert_eq!(job, document(r#"{"a":[1,2]}"#));
            assert_eq!(join(rest.bytes(), job.bytes()).unwrap(), **document(json).bytes());
        }
        let large = format!(r#"{{"job":1,"other":"{}"}}"#, "x".repeat(ROW_BYTES_MAX));
        for json in ["[1]", "{}", r#"{"job_due":7}"#, &large] {
            assert!(split(&document(json)).is_none());
        }
    }
}
