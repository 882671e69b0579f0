//! Bounds the hosted workers and the waiting claims of this process by its memory plan.

use std::collections::BTreeMap;

use concord_node::room::{self, Seat as Reserved};
use parking_lot::Mutex;

use crate::error::{Error, ErrorKind};
use crate::jobs::stored::Keys;
use crate::queue_name::split_name;

/// The memory that is counted for a worker, and for a waiting claim.
const UNIT_BYTES: usize = 2 << 10;

static HELD: Mutex<Held> = Mutex::new(Held {
    total: 0,
    by_tenant: BTreeMap::new(),
});

#[derive(Default)]
struct Held {
    total: usize,
    by_tenant: BTreeMap<String, usize>,
}

impl Held {
    /// A tenant gets a unit only while it holds fewer than are free, so that it leaves some for the others.
    fn take(&mut self, tenant: Option<&str>, limit: usize) -> bool {
        let own = tenant
            .and_then(|tenant| self.by_tenant.get(tenant))
            .copied()
            .unwrap_or(0);
        if own >= limit.saturating_sub(self.total) {
            return false;
        }
        self.total += 1;
        self.by_tenant
            .extend(tenant.map(|tenant| (tenant.to_owned(), own + 1)));
        true
    }

    fn give_back(&mut self, tenant: Option<&str>) {
        self.total -= 1;
        if let Some((tenant, own @ 2..)) = tenant.and_then(|tenant| self.by_tenant.remove_entry(tenant)) {
            self.by_tenant.insert(tenant, own - 1);
        }
    }
}

/// The memory of one worker or waiting claim, until it is dropped.
pub(super) struct Unit {
    tenant: Option<String>,
    _reserved: Reserved,
}

pub(super) fn reserve(keys: &Keys) -> Result<Unit, Error> {
    let (tenant, _) = split_name(&keys.name)?;
    let limit = room::watch_pages_usage().bytes_max / UNIT_BYTES;
    if !HELD.lock().take(tenant, limit) {
        let message = format!(
            "the memory of this node allows {limit} workers and waiting claims, and half of them for a tenant: use \
             another node, or let each worker claim several jobs"
        );
        return Err(Error::new(ErrorKind::Overloaded, message).with("limit", limit as u64));
    }
    Ok(Unit {
        tenant: tenant.map(str::to_owned),
        _reserved: room::count_waiting(UNIT_BYTES),
    })
}

impl Drop for Unit {
    fn drop(&mut self) {
        HELD.lock().give_back(self.tenant.as_deref());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_leaves_half_and_all_together_keep_the_limit() {
        let mut held = Held::default();
        let taken =
            [Some("a"), Some("b"), None].map(|tenant| (0..99).filter(|_| held.take(tenant, 8)).count());
        assert_eq!(taken, [4, 2, 2]);
        held.give_back(Some("b"));
        held.give_back(Some("b"));
        assert_eq!((held.total, held.by_tenant.len()), (6, 1));
        assert!(!held.take(Some("a"), 8) && held.take(Some("b"), 8));
    }
}
