//! Locks as etcd makes them: the client with the oldest key under a prefix holds the lock. The creation revision of that
//! key is the fencing token. A holder is no longer certain of its lock when the next one is. After a write
//! with one token, no write with an older token follows (D-REC-1, D-REC-3).

use std::collections::BTreeMap;

use crate::history::Acquired;
use crate::ledger::Ledger;

/// The prefix of the keys of all contenders for a lock.
pub const LOCK: &str = "lock:";
/// The prefix of the keys to which the holders write their tokens.
pub const FENCED: &str = "fenced:";

/// Checks what holders saw and wrote. Returns how often the holder changed. Unless `leases_last`, a lease can end before its
/// holder expects it.
pub fn check(acquired: &[Acquired], leases_last: bool, ledger: &Ledger) -> Result<u64, String> {
    let mut newest: BTreeMap<&[u8], &Acquired> = BTreeMap::new();
    let mut changes = 0;
    for holder in acquired {
        let before = newest.insert(&holder.lock, holder);
        if before == Some(holder) {
            continue;
        }
        check_was_oldest(holder, ledger)?;
        let Some(before) = before else { continue };
        if leases_last && holder.token <= before.token {
            return Err(format!(
                "D-REC-3: {holder:?} is certain of its lock after {before:?} was"
            ));
        }
        changes += 1;
    }
    check_fenced(ledger)?;
    Ok(changes)
}

/// Checks that the key of a holder was the oldest one at some revision.
pub(crate) fn check_was_oldest(holder: &Acquired, ledger: &Ledger) -> Result<(), String> {
    for revision in holder.token.. {
        let Some(state) = ledger.state(revision) else {
            break;
        };
        let created = |key: &Vec<u8>| state.get(key).map(|record| record.create_revision.get());
        if created(&holder.key) != Some(holder.token) {
            return Err(format!("D-REC-3: {holder:?} was never the holder"));
        }
        let contenders = state.keys().filter(|key| key.starts_with(&holder.lock));
        if contenders.filter_map(created).min() == Some(holder.token) {
            break;
        }
    }
    Ok(())
}

/// Checks that the written tokens never decrease.
fn check_fenced(ledger: &Ledger) -> Result<(), String> {
    let mut newest: BTreeMap<&[u8], u64> = BTreeMap::new();
    for revision in 2..=ledger.last() {
        for event in ledger.changes(revision) {
            let Some(record) = event
                .record
                .as_ref()
                .filter(|_| event.key.starts_with(FENCED.as_bytes()))
            else {
                continue;
            };
            let token: u64 = record
                .value
                .as_text()
                .and_then(|text| text.parse().ok())
                .unwrap_or(0);
            let before = newest.insert(&event.key, token).unwrap_or(0);
            if token < before {
                return Err(format!(
                    "D-REC-3: token {token} wrote at revision {revision}, after token {before}"
                ));
            }
        }
    }
    Ok(())
}
