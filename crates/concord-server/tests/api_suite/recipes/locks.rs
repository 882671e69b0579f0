//! The lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use concord_kv::Revision;
use concord_kv::recipes::Fence;
use concord_kv::txn::key;
use concord_server::Concord;
use futures::FutureExt as _;
use parking_lot::Mutex;

use super::{LONG, open, soon, take_away, until, until_in_line};
use crate::api_suite::cluster::Cluster;

/// Claim: at most one holds a lock at any moment, and tokens grow from holder to holder, whatever
/// node they come from and while leadership moves (D-REC-1). Method: what holders do between is read and
/// write without any other protection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_holds_at_a_time_and_tokens_grow_on_three_nodes() {
    let cluster = Cluster::start(3).await;
    let handles = [0, 1, 2].map(|place| cluster.node(place));
    contend(&handles, 6, async |turns| {
        for (round, to) in [(1, 1), (2, 2), (3, 0)] {
            until("some have had it", async || turns() >= round * 6).await;
            cluster.move_leadership(Some(cluster.node(to).node_id())).await;
        }
    })
    .await;
    cluster.stop().await;
}

pub(crate) async fn one_holds_at_a_time(db: &Concord, peer: &Concord) {
    contend(&[db, peer], 2, async |_| {}).await;
}

/// Six clients take turns. `meanwhile` can ask how many turns there have been.
async fn contend(handles: &[&Concord], rounds: u64, meanwhile: impl AsyncFnOnce(&dyn Fn() -> usize)) {
    let inside = Arc::new(AtomicU64::new(0));
    let tokens: Arc<Mutex<Vec<Revision>>> = Arc::default();
    let mut tasks = Vec::new();
    for db in handles.iter().cycle().take(6) {
        let (db, inside, tokens) = ((*db).clone(), inside.clone(), tokens.clone());
        tasks.push(tokio::spawn(async move {
            let lock = db.lock("contended").ttl(LONG);
            for _ in 0..rounds {
                let guard = lock.acquire().await.unwrap();
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "somebody else is in");
                tokens.lock().push(guard.token());
                let found = db.get("total").strong().await.unwrap();
                let before: u64 = found.as_ref().map_or(0, |entry| entry.to_doc().unwrap());
                guard.put("total", serde_json::json!(before + 1)).await.unwrap();
                assert_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1);
                guard.release().await.unwrap();
            }
        }));
    }
    meanwhile(&|| tokens.lock().len()).await;
    for task in tasks {
        soon("all get their turns", task).await.unwrap();
    }
    let tokens = tokens.lock().clone();
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    let total = handles[1].get_doc::<u64>("total").await.unwrap();
    assert_eq!(total.into_inner(), Some(6 * rounds), "no update was lost");
    assert_eq!(handles[0].lock("contended").holder().await.unwrap(), None);
}

/// D-REC-3: a former holder cannot write under its lock.
pub(crate) async fn a_former_holder_cannot_write_under_its_lock(db: &Concord, peer: &Concord) {
    let first = db.lock("account").ttl(LONG).acquire().await.unwrap();
    first.put("balance", "100").ttl(LONG).await.unwrap();
    assert!(crate::api_suite::cases::ttl(peer, "balance").await.is_some());
    take_away(db, &first).await;
    let second = db.lock("account").ttl(LONG).acquire().await.unwrap();
    assert!(second.token() > first.token());
    soon("it is told", first.lost()).await;
    assert!(!first.is_held() && second.is_held());

    let late = first.put("balance", "0").await.unwrap_err();
    assert_eq!(
        (late.code(), late.may_have_written()),
        ("condition_failed", false)
    );
    let late = first.txn().then(key("balance").delete()).await;
    assert_eq!(late.unwrap_err().code(), "condition_failed");
    // The condition can be used in any transaction, also in another process.
    let sent = serde_json::json!(second.fence());
    assert_eq!(
        sent,
        serde_json::json!({"key": second.key().to_string(), "token": second.token().get()})
    );
    let fence: Fence = serde_json::from_value(sent).unwrap();
    let done = peer
        .txn()
        .when(&fence)
        .then(key("balance").put("70"))
        .await
        .unwrap();
    assert!(done.succeeded);
    let done = db.txn().when(first.fence()).await.unwrap();
    assert!(!done.succeeded);
    assert_eq!(
        db.get("balance")
            .await
            .unwrap()
            .as_ref()
            .and_then(|entry| entry.text()),
        Some("70")
    );
    let lost = first.release().await.unwrap_err();
    assert_eq!(lost.code(), "lease_not_found");
    assert!(
        second.is_held(),
        "the late release is about the first lease alone"
    );
    second.release().await.unwrap();
}

#[tokio::test]
async fn waiters_get_the_lock_in_order() {
    let (db, _dir) = open().await;
    let lock = db.lock("fair").ttl(LONG);
    let first = lock.acquire().await.unwrap();
    let (sender, mut order) = tokio::sync::mpsc::unbounded_channel();
    let mut tasks = Vec::new();
    for number in 0..5 {
        let (lock, sender) = (lock.clone().owner(number.to_string()), sender.clone());
        tasks.push(tokio::spawn(async move {
            let guard = lock.acquire().await.unwrap();
            sender.send((number, guard.token())).unwrap();
            guard.release().await.unwrap();
        }));
        until_in_line(&lock_of(&db), number + 2).await;
    }
    // Each waits for the one before it alone: no herd.
    let line = lock.line().await.unwrap();
    let owners: Vec<_> = line
        .iter()
        .map(|holder| holder.text().unwrap_or_default())
        .collect();
    assert_eq!(owners, ["", "0", "1", "2", "3", "4"]);
    until("all watch", async || db.watchers().unwrap().len() == 10).await;
    for holder in &line {
        let watchers = db.watchers().unwrap();
        let watching = watchers
            .iter()
            .filter(|watcher| watcher.selector.contains(&holder.key.to_string()));
        // The one behind it, and a waiter itself.
        let most = if holder.token == first.token() || holder.text() == Some("4") {
            1
        } else {
            2
        };
        assert_eq!(watching.count(), most, "{}", holder.key);
    }
    first.release().await.unwrap();
    let mut last = line[0].token;
    for expected in 0..5 {
        let (number, token) = soon("the next one", order.recv()).await.unwrap();
        assert_eq!(number, expected);
        assert!(token > last);
        last = token;
    }
    for task in tasks {
        task.await.unwrap();
    }
    db.shutdown().await.unwrap();
}

fn lock_of(db: &Concord) -> concord_kv::recipes::Lock {
    db.lock("fair")
}

pub(crate) async fn a_cancelled_waiter_leaves_no_keys(db: &Concord, _: &Concord) {
    let lock = db.lock("busy").ttl(LONG);
    let guard = lock.acquire().await.unwrap();
    assert!(lock.try_acquire().await.unwrap().is_none());
    assert!(
        lock.acquire_within(Duration::from_millis(20))
            .await
            .unwrap()
            .is_none()
    );
    let refused = lock.acquire_or_fail(Duration::ZERO).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.number("token")),
        ("condition_failed", Some(guard.token().get()))
    );
    // Dropped while it waits.
    let mut waiting = Box::pin(lock.acquire());
    until("it stands in line", async || {
        assert!(waiting.as_mut().now_or_never().is_none());
        lock.line().await.unwrap().len() == 2
    })
    .await;
    drop(waiting);
    until_in_line(&lock, 1).await;
    until("their leases are gone", async || {
        db.leases().await.unwrap().len() == 1
    })
    .await;
    // And dropped at every other step.
    for steps in 1..40 {
        let mut waiting = Box::pin(lock.acquire());
        for _ in 0..steps {
            assert!(
                waiting.as_mut().now_or_never().is_none(),
                "another client holds it"
            );
            tokio::task::yield_now().await;
        }
    }
    until_in_line(&lock, 1).await;
    assert!(guard.is_held());
    drop(guard);
    // Dropping the guard also releases the lock.
    until("no lease is left", async || db.leases().await.unwrap().is_empty()).await;
    let guard = lock.acquire_or_fail(Duration::ZERO).await.unwrap();
    guard.release().await.unwrap();
}

pub(crate) async fn a_holder_learns_at_once_that_it_has_lost(db: &Concord, peer: &Concord) {
    let guard = db.lock("short").ttl(LONG).acquire().await.unwrap();
    let mut lost = Box::pin(guard.lost());
    assert!(lost.as_mut().now_or_never().is_none());
    peer.delete(guard.key()).await.unwrap();
    soon("it receives the loss", lost).await;
    assert!(!guard.is_held());
    soon("and again", guard.lost()).await;
    // The loss is also detected after the revision of the acquisition was compacted, and without a call of `lost`.
    let guard = db.lock("short").ttl(LONG).acquire().await.unwrap();
    db.put("other", "x").await.unwrap();
    let last = db.put("other", "y").await.unwrap().revision;
    db.compact(last).await.unwrap();
    assert!(guard.is_held() && guard.lost().now_or_never().is_none());
    take_away(peer, &guard).await;
    until("it is no longer held", async || !guard.is_held()).await;
    soon("it receives the loss", guard.lost()).await;
}

pub(crate) async fn a_waiter_that_loses_its_place_gets_an_error(db: &Concord, _: &Concord) {
    let lock = db.lock("line").ttl(LONG);
    let guard = lock.acquire().await.unwrap();
    let waiting = tokio::spawn({
        let lock = lock.clone();
        async move { lock.acquire().await }
    });
    until_in_line(&lock, 2).await;
    let second = lock.line().await.unwrap().remove(1);
    db.delete(&second.key).await.unwrap();
    let error = soon("it receives the loss", waiting).await.unwrap().unwrap_err();
    assert_eq!(error.code(), "lease_not_found");
    assert!(guard.is_held());
    guard.release().await.unwrap();
}

/// D-V3-2: a lease ends by itself, so a process that is gone frees what it held.
pub(crate) async fn a_lock_is_free_when_the_lease_of_its_holder_ends(db: &Concord, _: &Concord) {
    let lease = db.lease_grant(Duration::from_millis(500)).await.unwrap();
    // The state after a crash of the holder: its key, and a lease that is not renewed.
    let dead = format!("lock:gone#{:016x}", lease.id.get());
    // On a slow machine, the lease may have ended already.
    db.put(&dead, "").lease(lease.id).await.ok();
    let guard = soon("its time is over", db.lock("gone").ttl(LONG).acquire())
        .await
        .unwrap();
    assert!(db.get(&dead).await.unwrap().is_none());
    assert!(guard.is_held());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guard_survives_a_change_of_the_leader_but_not_the_loss_of_the_cluster() {
    const TTL: Duration = Duration::from_secs(3);
    let cluster = Cluster::start(3).await;
    let guard = cluster.node(2).lock("kept").ttl(TTL).acquire().await.unwrap();
    let started = Instant::now();
    cluster.move_leadership(Some(cluster.node(2).node_id())).await;
    while started.elapsed() < TTL + TTL / 2 {
        assert!(guard.is_held(), "after {:?}", started.elapsed());
        tokio::task::yield_now().await;
    }
    guard.put("still", "mine").await.unwrap();
    // Without a majority the lease cannot end, but the holder must still give up the lock in time.
    let cut_off = Instant::now();
    for place in [0, 1] {
        cluster.node(place).shutdown().await.unwrap();
    }
    soon("it gives up the lock", guard.lost()).await;
    assert!(!guard.is_held());
    assert!(
        cut_off.elapsed() < TTL + Duration::from_secs(2),
        "within its time: {:?}",
        cut_off.elapsed()
    );
    drop(guard);
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_that_stops_holds_nothing() {
    let (db, _dir) = open().await;
    let guard = db.lock("short").ttl(LONG).acquire().await.unwrap();
    let (stopped, ()) = tokio::join!(db.shutdown(), soon("it receives the loss", guard.lost()));
    stopped.unwrap();
}
