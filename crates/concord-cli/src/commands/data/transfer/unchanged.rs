//! Finds the records of an import that the store has already. They keep their revisions, so no watcher fires for them.
//!
//! Leaving a record out is like writing it at the moment of the read. So a change of another client cannot get lost.

use std::collections::HashMap;

use concord_core::limits::BATCH_ITEMS_MAX;
use concord_http::json::PutRecord;
use concord_kv::read::Entry;
use concord_kv::{Concord, Error, ErrorKind, Revision};

use crate::commands::data::compare::is_same_value;
use crate::commands::data::lines::Lines;

/// What the store has for the key of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    /// Writing the record would change nothing but this revision.
    Equal(Revision),
    Different,
    Absent,
    /// The key could not be read.
    Unknown,
}

/// The result of one read.
pub(super) struct Found {
    /// One for each record.
    pub(super) stored: Vec<Stored>,
    /// `None` if the keys could not be read.
    pub(super) revision: Option<Revision>,
}

/// Compares up to [`BATCH_ITEMS_MAX`] records with the store. Returns `None` if the read reaches no node: a gateway may forward
/// only the routes that write.
pub(super) async fn read(db: &Concord, records: &[PutRecord]) -> Result<Option<Found>, Error> {
    let found = match db.get_many(records.iter().map(|record| &record.key)).await {
        Ok(found) => found,
        // The token may only write, a key is invalid, or the stored values are far larger than the new ones.
        Err(error) if is_about_keys(&error) => {
            return Ok(Some(Found {
                stored: vec![Stored::Unknown; records.len()],
                revision: None,
            }));
        }
        Err(error) if error.details().any(|(name, _)| name == "client") => return Ok(None),
        Err(error) => return Err(error),
    };
    let compared = records
        .iter()
        .zip(&found.data)
        .map(|(record, stored)| match stored {
            None => Stored::Absent,
            Some(stored) if is_equal(record, stored) => Stored::Equal(stored.mod_revision()),
            Some(_) => Stored::Different,
        });
    Ok(Some(Found {
        stored: compared.collect(),
        revision: Some(found.revision),
    }))
}

/// Returns for each of the first records whether it is [`Stored::Equal`], or `None` as [`read`] does.
pub(super) async fn among_first(db: &Concord, batch: &Lines) -> Result<Option<Vec<bool>>, Error> {
    // The write reports an invalid record, with its line.
    let records: Vec<PutRecord> = batch
        .parsed()
        .take(BATCH_ITEMS_MAX)
        .map_while(Result::ok)
        .collect();
    let Some(found) = read(db, &records).await? else {
        return Ok(None);
    };
    // An earlier record of the same key may change it, so the later one must be written too.
    let mut is_equal_so_far = HashMap::new();
    let equal = records.iter().zip(found.stored).map(|(record, stored)| {
        let all_equal = is_equal_so_far.entry(&record.key).or_insert(true);
        *all_equal &= matches!(stored, Stored::Equal(_));
        *all_equal
    });
    Ok(Some(equal.collect()))
}

fn is_about_keys(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Forbidden | ErrorKind::InvalidKey | ErrorKind::BatchTooLarge | ErrorKind::RateLimited
    )
}

/// A record with a TTL is never equal, because its write sets a new deadline.
fn is_equal(record: &PutRecord, stored: &Entry) -> bool {
    let has_deadline = record.ttl.is_some() || stored.expires_at().is_some();
    !has_deadline && record.lease == stored.lease() && is_same_value(&record.value, &stored.to_value())
}
