//! Lets time pass in a cluster of a test, while the holders of leases continue to renew them.
//!
//! The clock moves from one renewal to the next. After the longest time to live, every lease that is left has a working
//! holder. The rest of the time then passes in one step that does not count against leases.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::ids::{LeaseId, Timestamp};
use tokio::time::Instant;

use super::{Cluster, Member, PATIENCE, PAUSE};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};

/// A gap between two entries that the cluster certainly takes for an outage.
const OUTAGE: Duration = Duration::from_secs(10);

impl Cluster {
    /// Advances the clock of all nodes. Keys, leases and tokens with less remaining time expire. Returns when this has
    /// happened on every node that the leader reaches and whose disk is not stalled. A node that has left the cluster is
    /// ignored.
    ///
    /// Holders on those nodes renew their leases meanwhile, so they keep their locks, leaderships and registrations.
    /// A holder on another node notices its loss before the cluster ends its lease. [`Concord::now`], jobs and schedules
    /// follow this clock. Remote handles and the timers of your program do not.
    ///
    /// # Errors
    ///
    /// Those of a write, because the clock of a cluster advances with its log. An outage is retried for 30 seconds.
    pub async fn advance(&self, time: Duration) -> Result<(), Error> {
        // A new leader counts time only from its first entry on.
        let (mut number, mut now) = self.append_entry().await?;
        let mut passed = Duration::ZERO;
        while passed < time {
            let left = time - passed;
            let leases = leases(self.node(number)).await?;
            let is_proven = left > OUTAGE && leases.values().all(|ttl| *ttl < passed);
            let (step, _skip) = match self.until_next_renewal(number, &leases).await? {
                Some(_) if is_proven => {
                    self.clock.advance_without_leases(left);
                    (left, None)
                }
                next => {
                    // The clock of the nodes counts whole milliseconds.
                    let whole = |next: Duration| Duration::from_millis(1) + next - sub_millis(next);
                    let step = next.map_or(left, whole).min(left);
                    (step, Some(self.clock.advance(step)))
                }
            };
            // If the leader changes during a step, the cluster may not count it.
            let before = now;
            (number, now) = self.append_entry().await?;
            passed += step.min(Duration::from_millis(now.since(before).get()));
        }
        let entry = self.node(number).status()?.applied_index;
        let has_applied = |node: &Concord| node.status().is_ok_and(|status| status.applied_index >= entry);
        let all_have = || {
            let mut following = (0..self.nodes.len()).filter(|other| self.follows(number, *other));
            following.all(|other| has_applied(self.node(other))).then_some(())
        };
        self.wait("the clock has not advanced on all nodes", all_have)
            .await
    }

    /// Brings the cluster's clock up to date with an entry of the log. Returns the leader, and that clock.
    async fn append_entry(&self) -> Result<(usize, Timestamp), Error> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let number = self.leader().await?;
            let leader = self.node(number);
            // This lease does not exist, so nothing else changes.
            match leader.lease_keep_alive(LeaseId::new(u64::MAX)).await {
                Err(error) if leader.is_passing(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) if error.kind() != ErrorKind::LeaseNotFound => return Err(error),
                _ => return Ok((number, leader.service().node().published().view.now())),
            }
        }
    }

    /// Returns whether a node runs as a member, and can apply the entries of this leader.
    fn follows(&self, leader: usize, other: usize) -> bool {
        let members = self.node(leader).status().map(|status| status.members);
        let is_member = |node: &Concord| {
            let mut members = members.iter().flatten();
            !node.is_stopped() && members.any(|member| member.node_id == node.node_id())
        };
        let works = |member: &Member| member.node.as_ref().is_some_and(is_member) && !member.is_stalled();
        self.network.are_connected(leader, other) && self.nodes.get(other).is_some_and(works)
    }

    /// Waits for the renewals that are due. Returns the time until the next one, or `None` if no holder can renew.
    async fn until_next_renewal(
        &self,
        leader: usize,
        leases: &BTreeMap<LeaseId, Duration>,
    ) -> Result<Option<Duration>, Error> {
        // A fixed time: with many short leases, some renewal is always due.
        let began = self.clock.holders_now();
        let look = || {
            let renewals = self.clock.renewals().lock();
            let possible = renewals
                .iter()
                .filter(|(lease, (node, _))| leases.contains_key(lease) && self.follows(leader, *node));
            let next = possible.map(|(_, (_, due))| *due).min();
            let until = |due: Instant| due.saturating_duration_since(self.clock.holders_now());
            next.is_none_or(|due| due > began).then(|| next.map(until))
        };
        self.wait("a holder does not renew its lease", look).await
    }
}

fn sub_millis(time: Duration) -> Duration {
    Duration::from_nanos((time.subsec_nanos() % 1_000_000).into())
}

/// Returns the time to live of each lease.
async fn leases(leader: &Concord) -> Result<BTreeMap<LeaseId, Duration>, Error> {
    let mut all = BTreeMap::new();
    loop {
        let after = all.last_key_value().map_or(LeaseId::new(0), |(last, _)| *last);
        let page = leader.leases().eventual().after(after).await?.data;
        if page.is_empty() {
            return Ok(all);
        }
        all.extend(page.into_iter().map(|(lease, _)| (lease.id, lease.ttl)));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const TTL: Duration = Duration::from_secs(600);

    async fn start() -> Cluster {
        let patient = |config: crate::Config| config.request_timeout(Duration::from_secs(60));
        Cluster::start_with(1, patient).await.unwrap()
    }

    #[tokio::test]
    async fn a_healthy_holder_keeps_its_lock_while_other_things_expire() {
        let cluster = start().await;
        let db = cluster.node(0);
        let guard = db.lock("l").ttl(TTL).acquire().await.unwrap();
        let unrenewed = db.lease_grant(TTL * 3).await.unwrap().id;
        db.put("session", "x").ttl(TTL * 1_000).await.unwrap();

        cluster.advance(TTL * 2).await.unwrap();
        assert!(db.lease_info(unrenewed).await.is_ok());
        cluster.advance(TTL * 997).await.unwrap();
        assert!(db.lease_info(unrenewed).await.is_err());
        assert!(db.exists("session").await.unwrap().data);
        cluster.advance(TTL).await.unwrap();
        assert!(!db.exists("session").await.unwrap().data);

        assert!(guard.is_held() && guard.lost().now_or_never().is_none());
        guard.put("fenced", "x").await.unwrap();
        cluster.stop().await.unwrap();
    }

    #[tokio::test]
    async fn no_time_is_lost_directly_after_a_change_of_the_leader() {
        let mut cluster = Cluster::start(3).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let put = cluster.node(leader).put("session", "x").ttl(TTL);
        put.timeout(PATIENCE).await.unwrap();
        cluster.kill(leader).await.unwrap();
        cluster.advance(TTL).await.unwrap();
        for node in cluster.running() {
            assert!(!node.exists("session").eventual().await.unwrap().data);
        }
        cluster.stop().await.unwrap();
    }

    #[tokio::test]
    async fn a_node_that_has_left_is_ignored() {
        let cluster = Cluster::start(3).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        cluster.node((leader + 1) % 3).leave().await.unwrap();
        let db = cluster.node(leader);
        db.put("session", "x").ttl(TTL).timeout(PATIENCE).await.unwrap();
        cluster.advance(TTL).await.unwrap();
        assert!(!db.exists("session").eventual().await.unwrap().data);
        cluster.stop().await.unwrap();
    }

    #[tokio::test]
    async fn a_restarted_node_follows_the_clock() {
        let mut cluster = start().await;
        cluster.kill(0).await.unwrap();
        cluster.restart(0).await.unwrap();
        cluster.node(0).put("session", "x").ttl(TTL).await.unwrap();
        cluster.advance(TTL).await.unwrap();
        assert!(!cluster.node(0).exists("session").await.unwrap().data);
        cluster.stop().await.unwrap();
    }

    #[tokio::test]
    async fn a_holder_that_cannot_renew_notices_its_loss_first() {
        let cluster = start().await;
        let db = cluster.node(0);
        db.create_token().role("admin").await.unwrap();
        let token = db.create_token().name("holder").role("admin").await.unwrap();
        let held = db.as_principal(token.secret.expose()).lease(TTL).await.unwrap();
        db.revoke_token("holder").await.unwrap();

        cluster.advance(TTL * 9 / 10).await.unwrap();
        assert!(!held.is_alive() && held.lost().now_or_never().is_some());
        assert!(db.lease_info(held.id()).await.is_ok());
        cluster.advance(TTL / 10).await.unwrap();
        assert!(db.lease_info(held.id()).await.is_err());
        cluster.stop().await.unwrap();
    }
}
