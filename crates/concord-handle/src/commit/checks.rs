//! Turns the checks of a client's transaction into compares, counts and checks of lookups.
//!
//! For "unchanged since a revision", the node reads what the client has read, at that revision. So the client sends no
//! list of keys.

use std::time::Duration;

use concord_core::command::Command;
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::reply::RequestPart;
use concord_core::request::Request;
use concord_core::txn::extension::Extension;
use concord_core::txn::{Compare, Keys, Operator, Test};

use super::memory::Reservation;
use crate::concord::{Concord, Lookup, Page, unexpected_reply};
use crate::error::{Error, ErrorKind};
use crate::limits::TRANSACTION_PARTS_MAX;
use crate::table::{Tx, only, too_many_parts};

/// The records that are read before their number is known. Their compares need no reservation.
const FIRST_PAGE: usize = 64;
/// The records of each further read.
const PAGE: usize = 512;

/// A condition of a transaction. A nested transaction has only compares.
#[derive(Debug)]
#[non_exhaustive]
pub enum Check<'a> {
    /// A compare.
    Compare(Compare),
    /// This many of the keys exist.
    Count(Keys, u64),
    /// The records are those of this revision.
    Unchanged(Keys, Revision),
    /// A lookup among the keys finds the records that it has found at a revision.
    Lookup {
        /// The keys.
        keys: Keys,
        /// The index, the bounds and the order.
        lookup: Box<Lookup<'a>>,
        /// Changes beyond this many records do not count.
        limit: usize,
        /// The revision.
        since: Revision,
    },
}

/// Adds the checks to a request. Removes its extension if that has nothing to do.
pub(super) async fn add(
    db: &Concord,
    timeout: Duration,
    checks: &[Check<'_>],
    request: &mut Request,
    memory: &mut Reservation,
) -> Result<(), Error> {
    let Command::Txn(txn) = &mut request.command else {
        return Err(unexpected_reply());
    };
    let mut extension = txn.extension.take().ok_or_else(unexpected_reply)?;
    txn.compares = compares(db, timeout, checks, &mut extension, memory).await?;
    // The records of lookups are no longer needed.
    concord_node::room::leave();
    if extension.conditions() > 0 || !extension.adds.is_empty() {
        txn.extension = Some(extension);
    }
    Ok(())
}

/// Returns the compares, and adds the other conditions to `extension`.
async fn compares(
    db: &Concord,
    timeout: Duration,
    checks: &[Check<'_>],
    extension: &mut Extension,
    memory: &mut Reservation,
) -> Result<Vec<Compare>, Error> {
    let mut compares = Vec::with_capacity(checks.len());
    let mut derived = Vec::new();
    for (position, check) in checks.iter().enumerate() {
        if checks.len() + derived.len() > TRANSACTION_PARTS_MAX {
            return Err(too_many_parts());
        }
        let keys = match check {
            Check::Compare(compare) => {
                compares.push(compare.clone());
                continue;
            }
            Check::Count(keys, _) | Check::Unchanged(keys, _) | Check::Lookup { keys, .. } => keys,
        };
        let range = match keys {
            Keys::One(key) => only(key),
            Keys::Range(range) => range.clone(),
        };
        let in_part = |error: Error| error.in_part(RequestPart::Compare, position);
        let operator = match Box::pin(derive(db, timeout, check, &range, extension, memory)).await {
            Ok(more) => {
                derived.extend(more);
                Operator::NotEqual
            }
            // The check is false, and the client reads again. A retry still gets its first reply.
            Err(error) if error.kind() == ErrorKind::Compacted => Operator::Equal,
            Err(error) => return Err(in_part(error)),
        };
        // No key has this version. The compare keeps the positions of the following ones.
        let first = Key::copy_of(range.start().max(b"\0".as_slice()));
        compares.push(Compare {
            keys: first.map_or(Keys::Range(range), Keys::One),
            test: Test::Version(operator, u64::MAX),
        });
    }
    compares.append(&mut derived);
    Ok(compares)
}

async fn derive(
    db: &Concord,
    timeout: Duration,
    check: &Check<'_>,
    range: &KeyRange,
    extension: &mut Extension,
    memory: &mut Reservation,
) -> Result<Vec<Compare>, Error> {
    match check {
        Check::Compare(compare) => Ok(vec![compare.clone()]),
        Check::Count(_, count) => {
            extension.counts.push((range.clone(), *count));
            Ok(Vec::new())
        }
        Check::Unchanged(_, since) => {
            // I5: if each record is unchanged and their number is equal, there is no other one.
            let compares = unchanged_records(db, timeout, range, *since, memory).await?;
            extension.counts.push((range.clone(), compares.len() as u64));
            Ok(compares)
        }
        Check::Lookup {
            lookup, limit, since, ..
        } => {
            let tx = Tx::at(db, timeout, *since);
            let checks = tx.check_lookup(lookup, range.clone(), *limit).await?;
            // An earlier revision only makes apply examine more changes.
            if extension.lookups.is_empty() || *since < extension.revision {
                extension.revision = *since;
            }
            extension.lookups.extend(checks);
            let compares = tx.compares()?;
            memory.add_compares(&compares).await?;
            Ok(compares)
        }
    }
}

async fn unchanged_records(
    db: &Concord,
    timeout: Duration,
    range: &KeyRange,
    since: Revision,
    memory: &mut Reservation,
) -> Result<Vec<Compare>, Error> {
    let scan = || db.scan().within(range.clone()).timeout(timeout);
    let split = |page: Page| {
        let compares = page.records.into_iter().map(|record| Compare {
            keys: Keys::One(record.key),
            test: Test::ModRevision(Operator::Equal, record.mod_revision),
        });
        // The compares count as work from here on.
        concord_node::room::leave();
        (Vec::from_iter(compares), page.cursor)
    };
    let (mut compares, mut cursor) = split(scan().keys_only().revision(since).limit(FIRST_PAGE).await?);
    if cursor.is_some() {
        let count = scan().revision(since).count().await?.count;
        let count = usize::try_from(count)
            .ok()
            .filter(|count| *count <= TRANSACTION_PARTS_MAX);
        memory
            .expect(count.ok_or_else(too_many_parts)?, &compares)
            .await?;
    }
    memory.add_compares(&compares).await?;
    while let Some(position) = cursor {
        let more;
        (more, cursor) = split(scan().keys_only().cursor(position).limit(PAGE).await?);
        memory.add_compares(&more).await?;
        compares.extend(more);
    }
    Ok(compares)
}
