//! Expiry: a lease ends with all of its keys at one revision, and does not exist again (I19). Nothing expires too early:
//! neither by the replicated clock (I17), nor in real time (I25).

use std::collections::BTreeMap;

use concord_core::ids::{LeaseId, Revision};
use concord_core::view::ChangeKind;
use concord_core::{Command, Lifetime, ReadView, Rejection, Reply};

use crate::history::{Answer, Call, Request};
use crate::ledger::Ledger;

/// Checks that a view has no expired record or lease, and that the lease of every record exists.
pub fn look(view: &ReadView) -> Result<(), String> {
    let now = view.now();
    let all = concord_core::KeyRange::all();
    for record in view.records(&all, concord_core::Direction::Ascending) {
        if record.expires_at().is_some_and(|deadline| deadline <= now) {
            return Err(format!("I17: at {now} there is {:?}", record.to_record()));
        }
        if record.lease().is_some_and(|lease| view.lease(lease).is_none()) {
            return Err(format!("I19: there is no lease of {:?}", record.to_record()));
        }
    }
    match view.leases(None).find(|lease| lease.expires_at <= now) {
        Some(lease) => Err(format!("I19: at {now} there is {lease:?}")),
        None => Ok(()),
    }
}

/// Checks that no request has changed a record that had expired. `view` is the result of one batch, which began at the
/// revision `before`.
pub fn look_at_batch(view: &ReadView, before: Revision) -> Result<(), String> {
    // The batch may have compacted its own changes, for example by a restore.
    let changes = view.changes(before).into_iter().flatten();
    let now = view.now();
    let mut replaced = changes
        .filter(|change| change.kind() != ChangeKind::Expire)
        .filter_map(|change| change.previous());
    match replaced.find(|record| record.expires_at().is_some_and(|deadline| deadline <= now)) {
        Some(record) => Err(format!("I17: at {now} a request found {:?}", record.to_record())),
        None => Ok(()),
    }
}

/// Checks the expiry of leases and keys. `clock` has the earliest replicated time at which each revision was seen.
pub fn check(requests: &[Request], ledger: &Ledger, clock: &BTreeMap<u64, u64>) -> Result<u64, String> {
    let mut ended: BTreeMap<LeaseId, u64> = BTreeMap::new();
    for revision in 2..=ledger.last() {
        for event in ledger.changes(revision) {
            let of_ended = event.record.as_ref().and_then(|record| record.lease);
            if let Some(end) = of_ended.and_then(|lease| ended.get(&lease)) {
                return Err(format!(
                    "I19: a lease that ended at {end} has {event:?} at {revision}"
                ));
            }
            let Some(previous) = event
                .previous
                .as_ref()
                .filter(|_| event.kind == ChangeKind::Expire)
            else {
                continue;
            };
            let deadline = previous.expires_at.map(|deadline| deadline.get());
            if let Some(deadline) = deadline
                && let Some(seen_at) = clock.range(revision..).map(|(_, now)| *now).min()
                && seen_at < deadline
            {
                return Err(format!(
                    "I17: at {seen_at}, this record had already expired: {previous:?}"
                ));
            }
            if deadline.is_none() {
                let lease = previous
                    .lease
                    .ok_or_else(|| format!("I17: this record cannot expire: {previous:?}"))?;
                ended.entry(lease).or_insert(revision);
            }
        }
        if let Some(state) = ledger.state(revision) {
            let left = state
                .values()
                .find(|record| record.lease.is_some_and(|lease| ended.contains_key(&lease)));
            if let Some(left) = left {
                return Err(format!(
                    "I19: at revision {revision} its lease had ended, but there is {left:?}"
                ));
            }
        }
    }
    check_answers(requests, &ended, clock)?;
    Ok(ended.len() as u64)
}

/// Checks that the answers about leases agree with their expiry.
fn check_answers(
    requests: &[Request],
    ended: &BTreeMap<LeaseId, u64>,
    clock: &BTreeMap<u64, u64>,
) -> Result<(), String> {
    // By lease: when an answer first said that it does not exist.
    let mut gone: BTreeMap<LeaseId, u64> = BTreeMap::new();
    for request in requests {
        let (Answer::Reply(reply), Some(returned_at)) = (&request.answer, request.returned_at) else {
            continue;
        };
        let lease = if let Reply::Rejected(rejection) = reply {
            missing_lease(rejection)
        } else {
            lease_of(&request.call).filter(|_| matches!(reply, Reply::LeaseRevoked { .. }))
        };
        if let Some(lease) = lease {
            let first = gone.entry(lease).or_insert(returned_at);
            *first = returned_at.min(*first);
        }
        if let Reply::LeaseKept {
            lease,
            revision,
            expires_at,
            ..
        }
        | Reply::LeaseGranted {
            lease,
            revision,
            expires_at,
            ..
        } = reply
            && let Some(end) = ended.get(lease)
        {
            let seen_at = clock.range(end..).map(|(_, now)| *now).min();
            if revision.get() >= *end || seen_at.is_some_and(|seen_at| seen_at < expires_at.get()) {
                return Err(format!(
                    "I19: lease {lease} ended at revision {end}, which was seen at {seen_at:?}, but: {reply:?}"
                ));
            }
        }
    }
    for request in requests {
        let Answer::Reply(reply) = &request.answer else {
            continue;
        };
        let named = lease_of(&request.call).filter(|_| !matches!(reply, Reply::Rejected(_)));
        if let Some(returned_at) = named.and_then(|lease| gone.get(&lease))
            && request.called_at > *returned_at
        {
            return Err(format!(
                "I19: the lease did not exist before this request was sent: {request:?}"
            ));
        }
    }
    Ok(())
}

/// I25: checks that no lease expired before its TTL had passed since the last acknowledged renewal. `seen_ms` has the time
/// at which each revision was first seen.
pub fn check_in_time(
    requests: &[Request],
    ledger: &Ledger,
    seen_ms: &BTreeMap<u64, u64>,
) -> Result<u64, String> {
    let mut renewed: BTreeMap<LeaseId, (u64, u64)> = BTreeMap::new();
    for request in requests {
        if let Answer::Reply(Reply::LeaseGranted { lease, ttl, .. } | Reply::LeaseKept { lease, ttl, .. }) =
            &request.answer
        {
            let last = renewed.entry(*lease).or_default();
            *last = (last.0.max(request.called_ms), ttl.get());
        }
    }
    let mut checked = 0;
    for revision in 2..=ledger.last() {
        let Some(ended_ms) = seen_ms.range(revision..).map(|(_, ms)| *ms).min() else {
            continue;
        };
        for event in ledger.changes(revision) {
            let previous = event.previous.as_ref();
            let lease = previous
                .filter(|_| event.kind == ChangeKind::Expire)
                .and_then(|record| record.lease);
            let Some((called_ms, ttl_ms)) = lease.and_then(|lease| renewed.get(&lease)) else {
                continue;
            };
            checked += 1;
            // The replicated clock may run faster by a hundredth.
            if ended_ms < called_ms + ttl_ms - ttl_ms.div_ceil(100) {
                return Err(format!(
                    "I25: the lease was renewed for {ttl_ms} ms at {called_ms} ms, and had expired at {ended_ms} ms: {event:?}"
                ));
            }
        }
    }
    Ok(checked)
}

fn missing_lease(rejection: &Rejection) -> Option<LeaseId> {
    if let Rejection::InPart { cause, .. } = rejection {
        return missing_lease(cause);
    }
    if let Rejection::LeaseNotFound { lease } = rejection {
        return Some(*lease);
    }
    None
}

/// Returns the lease that a request needs.
fn lease_of(call: &Call) -> Option<LeaseId> {
    match call {
        Call::Command(Command::LeaseKeepAlive { lease } | Command::LeaseRevoke { lease }) => Some(*lease),
        Call::Command(Command::Put {
            lifetime: Lifetime::Lease(lease),
            ..
        }) => Some(*lease),
        Call::Command(_) | Call::Read(_) | Call::Query(_) => None,
    }
}
