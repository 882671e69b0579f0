//! Checks the cluster regularly, for the metrics and the log. The leader does so, and a node that knows no leader.

use std::time::Duration;

use concord_raft::log::Host;
use concord_raft::tasks::spawn_alone;

use super::checks::ACCESS;
use super::trials::Occasion;
use super::{Health, HealthFinding, HealthLevel};
use crate::lifecycle::local::running::Running;
use crate::lifecycle::local::{LocalNode, WeakNode};

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(60);

impl Running {
    /// Returns the highest level of each check at the last time: 0 for `ok`, up to 3 for `unavailable`. Empty while
    /// another node leads.
    pub(crate) fn health_levels(&self) -> Vec<(&'static str, u8)> {
        self.trials.levels.lock().clone()
    }
}

/// Checks the cluster until the node stops. A simulation calls `health` when it wants the result.
pub(in crate::observability::inquiry) fn spawn(node: &LocalNode) {
    if node.running().host == Host::Task {
        return;
    }
    let (weak, mut stopped) = (node.downgrade(), node.service().node().stopped());
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            _ = repeat(&weak) => {}
        }
    });
}

async fn repeat(weak: &WeakNode) -> Option<()> {
    let mut logged = Vec::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let node = weak.upgrade()?;
        if is_responsible(&node) {
            let health = super::examine(&node, Occasion::Routine, true).await;
            log_changes(&health, &mut logged);
        } else {
            logged.clear();
            node.running().trials.levels.lock().clear();
        }
    }
}

fn is_responsible(node: &LocalNode) -> bool {
    let status = node.service().node().status();
    status.cluster_id.is_some() && status.leader.is_none_or(|leader| leader == status.node_id)
}

/// Keeps the levels of a check for the metrics.
pub(super) fn record(node: &LocalNode, health: &Health) {
    let checks = health.findings.chunk_by(|one, next| one.check == next.check);
    let highest = checks.filter_map(|findings| findings.iter().max_by_key(|found| found.level));
    let levels = highest.map(|found| (found.check, found.level as u8));
    *node.running().trials.levels.lock() = match is_responsible(node) {
        true => levels.collect(),
        false => Vec::new(),
    };
}

/// Logs each check once when it becomes degraded, and once when that ends. The warning of `access` is logged too, because
/// no token may be left that can ask for the health.
fn log_changes(health: &Health, logged: &mut Vec<&'static str>) {
    let is_failing = |found: &&HealthFinding| match found.check {
        ACCESS => found.level > HealthLevel::Ok,
        _ => found.level >= HealthLevel::Degraded,
    };
    let before = std::mem::take(logged);
    for found in health.findings.iter().filter(is_failing) {
        if !before.contains(&found.check) {
            let (check, advice) = (found.check, found.advice.as_deref());
            let state = match found.level {
                HealthLevel::Ok | HealthLevel::Warning => "at risk",
                HealthLevel::Degraded | HealthLevel::Unavailable => found.level.name(),
            };
            tracing::warn!(check, advice, "the cluster is {state}: {}", found.message);
        }
        if !logged.contains(&found.check) {
            logged.push(found.check);
        }
    }
    for check in before.iter().filter(|check| !logged.contains(check)) {
        tracing::info!(check, "this check of the cluster no longer fails");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::config::Config;

    #[tokio::test]
    async fn a_regular_check_tries_the_archive_and_the_cluster_record() {
        let root = tempfile::tempdir().unwrap();
        let [data, place, away] = ["data", "place", "away"].map(|name| root.path().join(name));
        let mut config = Config::at(data);
        config.log.segment_bytes = 1 << 20;
        (config.from_archive, config.backup.dir) = (true, Some(place.clone()));
        let node = crate::open(config).await.unwrap();
        let are_ok = async || {
            super::super::examine(&node, Occasion::Routine, true).await;
            let levels = node.running().health_levels();
            ["archive", "epoch"].map(|check| levels.contains(&(check, 0)))
        };
        // Each check waits for the shortest pause between two trials.
        let is_proven = async { while are_ok().await != [true; 2] {} };
        tokio::time::timeout(INTERVAL, is_proven).await.unwrap();
        std::fs::rename(place, away).unwrap();
        assert_eq!(are_ok().await, [false; 2]);
    }
}
