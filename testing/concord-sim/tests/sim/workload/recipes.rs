//! Clients of locks and of one election. A holder reports each time that it is certain of its lock, and writes its fencing
//! token, also when it is no longer certain.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_checks::elections::{ELECTION, LEADS};
use concord_checks::history::{Acquired, Sighting};
use concord_checks::locks::{FENCED, LOCK};
use concord_checks::random::Random;
use concord_kv::recipes::Guard;
use concord_kv::{Error, ErrorKind, Key, Revision};
use futures::StreamExt as _;
use tokio::time::sleep;

use super::Client;

/// The chance in percent that an operator deletes the key of a holder before one of its writes.
const DEPOSED_PERCENT: u64 = 15;
const REPORT_EVERY: Duration = Duration::from_millis(10);

fn holder(prefix: &str, key: &Key, token: Revision) -> Acquired {
    Acquired {
        lock: prefix.into(),
        key: key.as_bytes().to_vec(),
        token: token.get(),
    }
}

impl Client {
    /// Acquires and releases locks. Some clients leave the queue before their turn.
    pub(super) async fn run_locker(self, mut random: Random) {
        let work = async {
            loop {
                sleep(random.millis(1..200)).await;
                let name = random.index(2);
                let lock = self.db.lock(name.to_string()).ttl(random.millis(100..2_000));
                let acquired = if random.chance(20) {
                    lock.try_acquire().await
                } else {
                    lock.acquire_within(random.millis(50..4_000)).await
                };
                let Ok(Some(guard)) = acquired else { continue };
                self.trace.mark("lock taken");
                let write = || guard.put(format!("{FENCED}{name}"), guard.token().to_string());
                self.hold(&format!("{LOCK}{name}#"), &guard, write, &mut random)
                    .await;
                if random.chance(50) {
                    // If this fails, the lease expires.
                    drop(guard.release().await);
                }
            }
        };
        self.until_stopped(work).await;
    }

    /// Campaigns, and proclaims values as the leader.
    pub(super) async fn run_candidate(self, mut random: Random) {
        let work = async {
            loop {
                sleep(random.millis(1..200)).await;
                let election = self.db.election("one").ttl(random.millis(100..2_000));
                let Ok(Some(leader)) = election.campaign_within(random.millis(50..4_000), "").await else {
                    continue;
                };
                self.trace.mark("candidate elected");
                let write = || leader.proclaim(format!("{LEADS}{}", leader.token()));
                self.hold(ELECTION, &leader, write, &mut random).await;
            }
        };
        self.until_stopped(work).await;
    }

    /// Writes several times, with pauses that may be longer than the TTL of the lease.
    async fn hold<W: Future<Output = Result<Revision, Error>>>(
        &self,
        prefix: &str,
        guard: &Guard,
        write: impl Fn() -> W,
        random: &mut Random,
    ) {
        // The holder need not know of a deletion, so it reports nothing after one.
        let is_deposed = AtomicBool::new(false);
        let report = async {
            loop {
                if !is_deposed.load(Ordering::Relaxed) && guard.is_held() {
                    self.history.acquire(holder(prefix, guard.key(), guard.token()));
                }
                sleep(REPORT_EVERY).await;
            }
        };
        let writes = async {
            for _ in 0..random.within(1..4) {
                sleep(random.millis(1..600)).await;
                if random.chance(DEPOSED_PERCENT) {
                    is_deposed.store(true, Ordering::Relaxed);
                    drop(self.db.delete(guard.key()).await);
                    sleep(random.millis(0..800)).await;
                }
                if write()
                    .await
                    .is_err_and(|error| error.kind() == ErrorKind::ConditionFailed)
                {
                    return self.trace.mark("write of a former holder rejected");
                }
            }
        };
        tokio::select! {
            // The reports never end.
            biased;
            () = writes => {}
            () = report => {}
        }
    }

    /// Follows the leaders of the election.
    pub(super) async fn run_observer(self, mut random: Random) {
        let (observer, election) = (random.bits(), self.db.election("one"));
        while !self.are_stopped() {
            sleep(random.millis(1..300)).await;
            let mut leaders = pin!(election.observe().expect("a valid name"));
            while let Some(Ok(leader)) = leaders.next().await {
                let Some(leader) = leader else { continue };
                let leader = holder(ELECTION, &leader.key, leader.token);
                self.history.sight(Sighting { observer, leader });
            }
        }
    }
}
