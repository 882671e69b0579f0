//! Turns the checks of a client's transaction into compares, counts and checks of lookups.
//!
//! For "unchanged since a revision", the node reads what the client has read, at that revision. So the client sends no
//! list of keys.

use std::pin::pin;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::reply::RequestPart;
use concord_core::txn::extension::Extension;
use concord_core::txn::{Compare, Keys, Operator, Test};
use futures::TryStreamExt as _;

use crate::concord::{Concord, Lookup};
use crate::error::{Error, ErrorKind};
use crate::limits::TRANSACTION_PARTS_MAX;
use crate::table::{Tx, only, too_many_parts};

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

/// Returns the compares, and adds the other conditions to `extension`.
pub(super) async fn compares(
    db: &Concord,
    timeout: Duration,
    checks: &[Check<'_>],
    extension: &mut Extension,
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
        let operator = match Box::pin(derive(db, timeout, check, &range, extension)).await {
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
) -> Result<Vec<Compare>, Error> {
    match check {
        Check::Compare(compare) => Ok(vec![compare.clone()]),
        Check::Count(_, count) => {
            extension.counts.push((range.clone(), *count));
            Ok(Vec::new())
        }
        Check::Unchanged(_, since) => {
            // I5: if each record is unchanged and their number is equal, there is no other one.
            let compares = unchanged_records(db, timeout, range, *since).await?;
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
            tx.compares()
        }
    }
}

async fn unchanged_records(
    db: &Concord,
    timeout: Duration,
    range: &KeyRange,
    since: Revision,
) -> Result<Vec<Compare>, Error> {
    let scan = db.scan().within(range.clone()).keys_only();
    let mut records = pin!(scan.revision(since).timeout(timeout).records());
    let mut compares = Vec::new();
    while let Some(record) = records.try_next().await? {
        if compares.len() >= TRANSACTION_PARTS_MAX {
            return Err(too_many_parts());
        }
        compares.push(Compare {
            keys: Keys::One(record.key),
            test: Test::ModRevision(Operator::Equal, record.mod_revision),
        });
    }
    Ok(compares)
}
