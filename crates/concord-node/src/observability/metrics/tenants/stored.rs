//! The usage of tenants at a scrape: the largest ones by name, and the sum of the others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use concord_auth::Policy;
use concord_auth::policy::PAGE_MAX;
use concord_core::NamespaceQuota;
use concord_core::view::{ReadView, Usage};

use crate::limits::{TENANTS_LOOK_PART, TENANTS_MEASURED};

/// A tenant with its usage and its quota.
#[derive(Debug)]
pub struct Stored {
    /// The id of the tenant, as a label.
    pub label: String,
    /// The usage of the tenant.
    pub usage: Usage,
    /// The quota of the tenant.
    pub quota: NamespaceQuota,
}

/// The usage of all tenants.
#[derive(Debug, Default)]
pub struct Largest {
    /// The number of tenants.
    pub count: u64,
    /// The tenants with the largest usage.
    pub named: Vec<Stored>,
    /// The total usage of the others.
    pub others: Usage,
}

/// The result of the last scan, and the time that it took.
#[derive(Debug)]
pub(in crate::observability::metrics) struct Found {
    largest: Arc<Largest>,
    at: Instant,
    pub(super) took: Duration,
}

impl Found {
    /// Returns the last result, or scans again with `look`. A new scan starts only after [`TENANTS_LOOK_PART`] times
    /// the duration of the last one.
    pub(super) fn of(last: &mut Option<Self>, now: Instant, look: impl FnOnce() -> Largest) -> Arc<Largest> {
        if let Some(found) = last
            && now.saturating_duration_since(found.at) < found.took * TENANTS_LOOK_PART
        {
            return Arc::clone(&found.largest);
        }
        let began = Instant::now();
        let largest = Arc::new(look());
        *last = Some(Self {
            largest: Arc::clone(&largest),
            at: now,
            took: began.elapsed(),
        });
        largest
    }
}

impl Largest {
    /// Scans all tenants. Omits tenants with unreadable records, which are reported when they are requested.
    pub(in crate::observability::metrics) fn of(view: &ReadView) -> Self {
        let (policy, mut largest) = (Policy::of(view), Self::default());
        let mut after = None;
        loop {
            let page = policy.tenants(after.as_ref(), PAGE_MAX).unwrap_or_default();
            let is_last = page.len() < PAGE_MAX;
            after = page.last().map(|tenant| tenant.id.clone());
            for tenant in page {
                let namespace = tenant.id.namespace();
                largest.add(Stored {
                    usage: view.usage(namespace),
                    quota: view.namespace(namespace).quota,
                    label: tenant.id.to_string(),
                });
            }
            if is_last {
                return largest.finish();
            }
        }
    }

    /// Adds a tenant. The list is truncated only when it has twice its final length, so each addition is cheap.
    pub(super) fn add(&mut self, tenant: Stored) {
        self.count += 1;
        self.named.push(tenant);
        if self.named.len() >= 2 * TENANTS_MEASURED {
            self.cut();
        }
    }

    pub(super) fn finish(mut self) -> Self {
        self.cut();
        self
    }

    fn cut(&mut self) {
        // Tenants with equal usage are sorted by id, so that every scrape names the same ones.
        self.named.sort_by(|one, other| {
            let by_size = other.usage.bytes.cmp(&one.usage.bytes);
            by_size.then_with(|| one.label.cmp(&other.label))
        });
        let beyond = TENANTS_MEASURED.min(self.named.len());
        for tenant in self.named.drain(beyond..) {
            self.others.keys = self.others.keys.saturating_add(tenant.usage.keys);
            self.others.bytes = self.others.bytes.saturating_add(tenant.usage.bytes);
        }
    }
}
