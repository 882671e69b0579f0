//! The part of the check `disk` that finds slow syncs. Release 0.8 does not know its question.

use super::HealthLevel::Warning;
use super::checks::{Check, Cluster};
use crate::lifecycle::local::LocalNode;

/// Returns how long the syncs of this node take, if they are slow.
pub(in crate::observability::inquiry) fn slow_syncs_ms(node: &LocalNode) -> Option<u64> {
    let took = node.service().node().slow_syncs()?;
    Some(u64::try_from(took.as_millis()).unwrap_or(u64::MAX))
}

impl Cluster {
    pub(super) fn slow_syncs(&self, check: &mut Check) {
        let advice = "writes and elections wait for these syncs: check the load and the I/O quota of the volume of its data \
                      directory";
        for (member, took_ms) in &self.slow_syncs_ms {
            let message = format!("has a slow disk: a sync takes {took_ms} ms");
            check.add_of(member, Warning, &message, advice);
        }
    }

    /// Returns what to do about a cluster whose voters answer, and have no leader.
    pub(super) const fn election_advice(&self) -> &'static str {
        if self.slow_syncs_ms.is_empty() {
            "an election takes a few seconds, and longer on slow disks; if this lasts, read the logs of the voters"
        } else {
            "an election waits for several syncs, which are slow: see the check disk"
        }
    }
}
