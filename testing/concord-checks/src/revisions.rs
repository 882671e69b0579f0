//! Revisions are one order of all writes to all keys. Answers can therefore be compared with time and with each other,
//! without a search.

use std::collections::BTreeMap;

use crate::history::{Action, EventualRead, Operation, Outcome};

/// Checks writes and linearizable reads. If one was answered before another was sent, its revision is not newer (I5, I6).
/// No two writes have the same revision (I7).
pub fn check(history: &[Operation]) -> Result<(), String> {
    let answered: Vec<_> = history
        .iter()
        .filter_map(|operation| Some((operation, operation.returned_at?, operation.revision?)))
        .collect();
    let mut writers: BTreeMap<u64, &Operation> = BTreeMap::new();
    for (operation, _, revision) in answered
        .iter()
        .filter(|(operation, ..)| changed_something(operation))
    {
        if let Some(other) = writers.insert(*revision, operation) {
            return Err(format!(
                "I7: two writes have revision {revision}: {other:?} and {operation:?}"
            ));
        }
    }
    // By time: the newest revision in an answer before each request.
    let mut moments: Vec<(u64, Option<&Operation>, u64)> = Vec::new();
    for (operation, returned_at, revision) in answered {
        moments.push((operation.called_at, Some(operation), revision));
        moments.push((returned_at, None, revision));
    }
    moments.sort_unstable_by_key(|(moment, ..)| *moment);
    let mut known_upto = 0;
    for (_, called, revision) in moments {
        match called {
            Some(operation) if revision < known_upto => {
                return Err(format!(
                    "I6: revision {known_upto} was known before {operation:?} was sent"
                ));
            }
            Some(operation) if revision == known_upto && changed_something(operation) => {
                return Err(format!(
                    "I5: revision {known_upto} was known before {operation:?} made it"
                ));
            }
            Some(_) => {}
            None => known_upto = known_upto.max(revision),
        }
    }
    Ok(())
}

fn changed_something(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Stored | Outcome::Number(_) => true,
        Outcome::Deleted { existed } => existed,
        Outcome::Refused | Outcome::Unmet(_) | Outcome::Value(_) | Outcome::Unknown | Outcome::Never => false,
    }
}

/// Checks reads of all consistency levels. At one revision a key has one value on every node (I9, I15), and the revisions
/// of one handle never decrease (I16).
pub fn check_views(history: &[Operation], eventual: &[EventualRead]) -> Result<(), String> {
    let mut latest: BTreeMap<(usize, u64), u64> = BTreeMap::new();
    for read in eventual {
        let before = latest.insert((read.node, read.incarnation), read.revision);
        if before.is_some_and(|before| before > read.revision) {
            return Err(format!(
                "I16: a handle had shown revision {before:?} before {read:?}"
            ));
        }
    }
    let strong = history.iter().filter_map(|operation| {
        match (operation.action, operation.outcome, operation.revision) {
            (Action::Get, Outcome::Value(value), Some(revision)) => Some((operation.key, revision, value)),
            _ => None,
        }
    });
    let weak = eventual.iter().map(|read| (read.key, read.revision, read.value));
    let mut values: BTreeMap<(usize, u64), Option<i64>> = BTreeMap::new();
    for (key, revision, value) in strong.chain(weak) {
        let other = *values.entry((key, revision)).or_insert(value);
        if other != value {
            return Err(format!(
                "I9: key {key} at revision {revision} was read as {other:?} and as {value:?}"
            ));
        }
    }
    Ok(())
}
