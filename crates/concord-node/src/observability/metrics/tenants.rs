//! Request metrics of tenants. A limited number of tenants have series of their own.

pub(super) mod stored;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use concord_core::view::ReadView;
use concord_raft::stats::Counter;
use parking_lot::Mutex;

use crate::error::ErrorKind;
use crate::limits::TENANTS_MEASURED;
use crate::sharded::Sharded;

/// The possible results of a tenant's request.
const RESULTS: [&str; 4] = ["ok", "quota_exceeded", "rate_limited", "error"];

fn result_of(error: Option<ErrorKind>) -> usize {
    match error {
        None => 0,
        Some(ErrorKind::QuotaExceeded) => 1,
        Some(ErrorKind::RateLimited) => 2,
        Some(_) => 3,
    }
}

/// The label for all tenants without a series of their own. No tenant can have this id.
pub const OTHERS: &str = "_other";

/// The number of the counters of a tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Series(usize);

impl Series {
    const OTHERS: Self = Self(TENANTS_MEASURED);
}

/// The counts of one thread, by series and result.
type Counts = [[Counter; RESULTS.len()]; TENANTS_MEASURED + 1];

/// The requests of tenants to one node.
#[derive(Debug, Default)]
pub struct TenantRequests {
    /// The first tenants. They keep their series, because a counter that moved to another series would seem to restart.
    named: Mutex<BTreeMap<Box<[u8]>, Series>>,
    counts: Sharded<Counts>,
    /// The last measured usage of the tenants.
    stored: Mutex<Option<stored::Found>>,
}

impl TenantRequests {
    /// Returns the series of a tenant, which never changes.
    pub(crate) fn series_of(&self, tenant: &[u8]) -> Series {
        let mut named = self.named.lock();
        if let Some(series) = named.get(tenant) {
            return *series;
        }
        if named.len() == TENANTS_MEASURED {
            return Series::OTHERS;
        }
        let series = Series(named.len());
        named.insert(tenant.into(), series);
        series
    }

    /// Counts an answered request of a tenant.
    #[inline]
    pub(crate) fn answered(&self, series: Series, error: Option<ErrorKind>) {
        let counts = self.counts.own_or(|| std::array::from_fn(|_| Default::default()));
        if let Some(count) = counts.get(series.0).and_then(|all| all.get(result_of(error))) {
            count.add(1);
        }
    }

    /// Returns the usage of tenants in this view. If the scan of all tenants is slow, the result may come from a
    /// slightly older view.
    pub(crate) fn stored(&self, view: &ReadView) -> Arc<stored::Largest> {
        // Concurrent callers wait here, and receive the same result.
        stored::Found::of(&mut self.stored.lock(), Instant::now(), || {
            stored::Largest::of(view)
        })
    }

    /// Calls `visit` for each tenant and result with at least one request.
    pub(crate) fn each(&self, mut visit: impl FnMut(&str, &'static str, u64)) {
        let named = self.named.lock().clone();
        let named = named
            .iter()
            .map(|(tenant, series)| (String::from_utf8_lossy(tenant), *series));
        for (tenant, series) in named.chain([(OTHERS.into(), Series::OTHERS)]) {
            for (result, name) in RESULTS.into_iter().enumerate() {
                let counters = self
                    .counts
                    .all()
                    .filter_map(|counts| counts.get(series.0)?.get(result));
                let count: u64 = counters.map(Counter::get).sum();
                if count > 0 {
                    visit(&tenant, name, count);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use concord_core::NamespaceQuota;
    use concord_core::view::Usage;

    use super::stored::{Largest, Stored};
    use super::*;

    /// The largest tenants are listed by name in any order of input, and the others are summed up.
    #[test]
    fn the_largest_tenants_are_named_and_the_rest_is_one() {
        let mut largest = Largest::default();
        let tenants = TENANTS_MEASURED as u64 * 5 + 3;
        for place in 0..tenants {
            // Uses every residue once, in neither ascending nor descending order.
            let bytes = place * 7 % tenants;
            let mut usage = Usage::default();
            (usage.keys, usage.bytes) = (1, bytes);
            largest.add(Stored {
                label: format!("t{bytes}"),
                usage,
                quota: NamespaceQuota::UNLIMITED,
            });
        }
        let shown = largest.finish();
        assert_eq!(shown.count, tenants);
        assert_eq!(shown.named.len(), TENANTS_MEASURED);
        let smallest = tenants - TENANTS_MEASURED as u64;
        assert!(shown.named.iter().all(|tenant| tenant.usage.bytes >= smallest));
        assert_eq!(shown.others.keys, smallest);
        assert_eq!(shown.others.bytes, smallest * (smallest - 1) / 2);
    }

    /// However often metrics are scraped, the scan of tenants uses at most a hundredth of one core.
    #[test]
    fn looking_through_tenants_is_bounded() {
        let (mut found, mut looks) = (None, 0_u32);
        let began = Instant::now();
        for millis in 0..10_000 {
            let now = began + Duration::from_millis(millis);
            stored::Found::of(&mut found, now, || {
                looks += 1;
                Largest::default()
            });
            if let Some(found) = &mut found {
                found.took = Duration::from_millis(20);
            }
        }
        assert_eq!(looks, 5, "of 20 ms in 10 s");
    }

    #[test]
    fn only_so_many_tenants_have_series_of_their_own() {
        let requests = TenantRequests::default();
        for round in 0..2 {
            for tenant in 0..TENANTS_MEASURED + 7 {
                let error = (round == 1).then_some(ErrorKind::RateLimited);
                requests.answered(requests.series_of(format!("t{tenant}").as_bytes()), error);
            }
        }
        let mut series = Vec::new();
        requests.each(|tenant, result, count| series.push((tenant.to_owned(), result, count)));
        assert_eq!(series.len(), (TENANTS_MEASURED + 1) * 2);
        assert!(series.contains(&("t0".to_owned(), "rate_limited", 1)));
        assert!(series.contains(&(OTHERS.to_owned(), "ok", 7)));
    }
}
