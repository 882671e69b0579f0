//! I38: polls for a lock with one idempotency key, which last until the store has forgotten the first ones.

use std::time::Duration;

use super::link::remote;
use crate::interface::recipes::{ClientKey, Held, Kind, LockRequest, Place};
use crate::testing::Cluster;
use crate::{Concord, Error, ErrorKind};

const HOUR: Duration = Duration::from_hours(1);
const WEEK: Duration = Duration::from_hours(7 * 24);

async fn request(db: &Concord, wait: Duration, idempotency_key: Option<&[u8]>) -> Result<Held, Error> {
    let mut request = LockRequest::new(db, Place::new(Kind::Lock, "x"));
    request.ttl = WEEK;
    request.acquire_for_client(wait, idempotency_key).await
}

async fn release(db: &Concord, held: &Held) {
    let key = ClientKey::in_queue(db, &Place::new(Kind::Lock, "x").unwrap(), held.lease.id);
    key.unwrap().release(Some(held.token), None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i38_a_late_copy_takes_nothing_after_the_first_polls_are_forgotten() {
    let cluster = Cluster::start(3).await.unwrap();
    let db = cluster.node(0);
    for (wait, key) in [(Duration::ZERO, b"one"), (Duration::from_millis(1), b"two")] {
        let rival = request(db, Duration::ZERO, None).await.unwrap();
        for _ in 0..4 {
            let refused = request(db, wait, Some(key)).await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ConditionFailed);
            cluster.advance(Duration::from_mins(1)).await.unwrap();
        }
        cluster.advance(23 * HOUR).await.unwrap();
        release(db, &rival).await;
        let held = request(db, wait, Some(key)).await.unwrap();

        // After this, the store remembers only the last poll. A guest serves its routes with a remote handle.
        cluster.advance(2 * HOUR).await.unwrap();
        let handles = [db, cluster.node(1), &remote(cluster.node(2))];
        for handle in handles {
            assert_eq!(request(handle, wait, Some(key)).await.unwrap().token, held.token);
        }
        release(db, &held).await;
        for handle in handles {
            let late = request(handle, wait, Some(key)).await.unwrap_err();
            assert!(late.message().contains("use a new key"), "{late}");
            assert!(db.lock("x").line().await.unwrap().is_empty());
        }
    }
    cluster.stop().await.unwrap();
}
