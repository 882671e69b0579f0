//! Quotas hold at every revision, although clients write concurrently (D-SEC-8), and a tenant's rate limit holds in every
//! span of the replicated time.
//!
//! The usage is counted from the records that watchers saw, not taken from the store.

use concord_core::reply::Quota;
use concord_core::{Command, NamespaceQuota};

use crate::ledger::Ledger;
use crate::model::Run;
use crate::watches::{Observations, State};

/// A quota that a namespace keeps until the end.
#[derive(Clone, Debug)]
pub struct Limited {
    /// The part of its keys before the first `:`.
    pub namespace: &'static str,
    /// The quota.
    pub quota: NamespaceQuota,
    /// The quota holds for all later revisions.
    pub since: u64,
}

/// The keys of a namespace, and the bytes of these keys and their values.
fn usage<'a>(namespace: &str, records: impl Iterator<Item = (&'a Vec<u8>, usize)>) -> (u64, u64) {
    let is_inside = |key: &[u8]| {
        let rest = key.strip_prefix(namespace.as_bytes());
        rest.is_some_and(|rest| rest.starts_with(b":"))
    };
    let sizes = records
        .filter(|(key, _)| is_inside(key))
        .map(|(key, value)| (key.len() + value) as u64);
    sizes.fold((0, 0), |(keys, bytes), size| (keys + 1, bytes + size))
}

fn usage_of(namespace: &str, state: &State) -> (u64, u64) {
    let records = state.iter();
    usage(
        namespace,
        records.map(|(key, record)| (key, record.value.bytes().len())),
    )
}

/// Checks that no write has increased the usage beyond the quota. Returns the number of revisions that used all of it.
pub fn check(limited: &Limited, ledger: &Ledger) -> Result<u64, String> {
    let (quota, mut full) = (limited.quota, 0);
    for revision in limited.since + 1..=ledger.last() {
        let (Some(before), Some(after)) = (ledger.state(revision - 1), ledger.state(revision)) else {
            continue;
        };
        if ledger.changes(revision).is_empty() {
            continue;
        }
        let (before, after) = (
            usage_of(limited.namespace, before),
            usage_of(limited.namespace, after),
        );
        for (limit, before, after) in [
            (quota.max_keys, before.0, after.0),
            (quota.max_storage_bytes, before.1, after.1),
        ] {
            let Some(limit) = limit else { continue };
            if after > limit && after > before {
                return Err(format!(
                    "D-SEC-8: revision {revision} increased the usage of `{}` from {before} to {after}, the quota is {limit}",
                    limited.namespace
                ));
            }
            full += u64::from(after == limit && after > before);
        }
    }
    Ok(full)
}

/// Returns whether a command would exceed a quota of the namespace of its keys in this state.
pub(crate) fn is_exceeded(state: &State, command: &Command, quota: Quota, limit: u64) -> bool {
    let Some(run) = Run::of(state, u64::MAX, command, None) else {
        return false;
    };
    let records = run.outcome();
    let namespaces = records.keys().filter_map(|key| {
        let colon = key.iter().position(|byte| *byte == b':')?;
        std::str::from_utf8(&key[..colon]).ok()
    });
    let exceeds = |namespace: &str| {
        let before = usage_of(namespace, state);
        let after = usage(namespace, records.iter().map(|(key, value)| (key, *value)));
        let (before, after) = if quota == Quota::NamespaceKeys {
            (before.0, after.0)
        } else {
            (before.1, after.1)
        };
        after > limit && after > before
    };
    namespaces.into_iter().any(exceeds)
}

/// Checks the rate limit of a tenant, which alone writes to its namespace: in any span of time, it may send as many
/// requests as fit into that span and one second more. Returns the number of its writes.
pub fn check_rate(limited: &Limited, ledger: &Ledger, observed: &Observations) -> Result<u64, String> {
    let Some(rate) = limited.quota.max_ops_per_sec else {
        return Ok(0);
    };
    let prefix = format!("{}:", limited.namespace);
    // All in thousandths of a request, which is what the tenant gains in a millisecond for each request per second. The
    // lowest level of a bucket that lost one request for each write, and gained at most `rate` since.
    let (mut spent, mut least, mut writes) = (0_i128, i128::MAX, 0);
    for revision in limited.since + 1..=ledger.last() {
        let is_write = |key: &[u8]| key.starts_with(prefix.as_bytes());
        if !ledger
            .changes(revision)
            .iter()
            .any(|event| event.record.is_some() && is_write(&event.key))
        {
            continue;
        }
        // The write came after each view of an earlier revision, and before each view of its own or a later one.
        let (before, after) = (
            observed.clock.range(..revision).next_back(),
            observed.clock.range(revision..).next(),
        );
        let (Some((_, not_before)), Some((_, not_after))) = (before, after) else {
            continue;
        };
        let gained = |ms: u64| i128::from(ms) * i128::from(rate);
        least = least.min(spent - gained(*not_before));
        spent += 1_000;
        writes += 1;
        if spent - gained(*not_after) - least > i128::from(rate) * 1_000 {
            return Err(format!(
                "D-SEC-8: at revision {revision}, the tenant `{}` exceeds its limit of {rate} requests per second",
                limited.namespace
            ));
        }
    }
    Ok(writes)
}

#[cfg(test)]
mod tests {
    use concord_core::ids::{Millis, Timestamp};

    use super::*;
    use crate::tests::{put_of, store_after};
    use crate::watches::Watches;

    fn limited(quota: NamespaceQuota) -> Limited {
        Limited {
            namespace: "n",
            quota,
            since: 2,
        }
    }

    fn observed(commands: &[Command]) -> Watches {
        let watches = Watches::default();
        watches.look(0, &store_after(commands).0).unwrap();
        watches
    }

    #[test]
    fn a_write_beyond_a_quota_is_found() {
        let keys = ["n:1", "other:1", "n:2", "n:2", "n:3"].map(|key| put_of(key, "12345"));
        let ledger = observed(&keys).with(|observed| Ledger::new(observed)).unwrap();
        let check_keys = |max_keys| {
            check(
                &limited(NamespaceQuota {
                    max_keys: Some(max_keys),
                    ..NamespaceQuota::UNLIMITED
                }),
                &ledger,
            )
        };
        assert_eq!(check_keys(4), Ok(0));
        assert_eq!(check_keys(3), Ok(1), "only the last write uses all of it");
        assert!(check_keys(2).unwrap_err().starts_with("D-SEC-8"));
        let check_bytes = |max_bytes| {
            check(
                &limited(NamespaceQuota {
                    max_storage_bytes: Some(max_bytes),
                    ..NamespaceQuota::UNLIMITED
                }),
                &ledger,
            )
        };
        assert_eq!(check_bytes(24), Ok(1), "three keys of three bytes with five each");
        assert!(check_bytes(23).is_err());
    }

    #[test]
    fn only_a_quota_that_a_write_exceeds_is_a_reason_to_reject_it() {
        let ledger = observed(&[put_of("n:1", "1"), put_of("n:2", "1")])
            .with(|observed| Ledger::new(observed))
            .unwrap();
        let state = ledger.state(3).unwrap();
        let is_reason = |key, limit| is_exceeded(state, &put_of(key, "1"), Quota::NamespaceKeys, limit);
        assert!(is_reason("n:3", 2));
        assert!(!is_reason("n:3", 3) && !is_reason("n:2", 2) && !is_reason("n:2", 1));
        assert!(!is_reason("m:3", 2), "the namespace has one key");
        assert!(is_exceeded(
            state,
            &put_of("n:2", "123"),
            Quota::NamespaceBytes,
            9
        ));
        assert!(!is_exceeded(
            state,
            &put_of("n:2", "123"),
            Quota::NamespaceBytes,
            10
        ));
    }

    #[test]
    fn a_tenant_that_writes_too_often_is_found() {
        let keys = ["n:1", "n:2", "n:3", "n:4", "n:5", "n:6"].map(|key| put_of(key, "1"));
        let watches = observed(&keys);
        let ledger = watches.with(|observed| Ledger::new(observed)).unwrap();
        let rate = |max_ops_per_sec, last_ms| {
            let quota = NamespaceQuota {
                max_ops_per_sec: Some(max_ops_per_sec),
                ..NamespaceQuota::UNLIMITED
            };
            watches.with(|observed| {
                let start = Timestamp::new(0);
                observed.clock = (2..8)
                    .map(|revision| {
                        (
                            revision,
                            start.plus(Millis::new((revision - 2) * last_ms / 5)).get(),
                        )
                    })
                    .collect();
                check_rate(&limited(quota), &ledger, observed)
            })
        };
        assert_eq!(rate(5, 0), Ok(5), "five writes at once");
        assert!(rate(4, 0).unwrap_err().starts_with("D-SEC-8"));
        assert_eq!(rate(4, 250), Ok(5));
        assert!(rate(4, 245).is_err());
    }
}
