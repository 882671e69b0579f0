//! Locks and elections of the client `etcd-client`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use etcd_client::{LockOptions, ResignOptions};

use super::{client, node};

#[tokio::test]
async fn two_clients_never_hold_a_lock_together() {
    const ROUNDS: usize = 25;
    let db = node().await;
    let (is_held, rounds) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let mut clients = Vec::new();
    for _ in 0..2 {
        let (mut client, is_held, rounds) = (client(&db).await, Arc::clone(&is_held), Arc::clone(&rounds));
        clients.push(tokio::spawn(async move {
            let lease = client.lease_grant(60, None).await.unwrap().id();
            for _ in 0..ROUNDS {
                let options = LockOptions::new().with_lease(lease);
                let lock = client.lock("L", Some(options)).await.unwrap();
                assert!(!is_held.swap(true, Ordering::SeqCst), "another client holds it");
                tokio::task::yield_now().await;
                is_held.store(false, Ordering::SeqCst);
                client.unlock(lock.key()).await.unwrap();
                rounds.fetch_add(1, Ordering::SeqCst);
            }
        }));
    }
    for client in clients {
        client.await.unwrap();
    }
    assert_eq!(rounds.load(Ordering::SeqCst), 2 * ROUNDS);
    db.shutdown().await.unwrap();
}

/// A connection that closes takes its waiting request out of the queue.
#[tokio::test]
async fn a_closed_connection_leaves_no_candidate() {
    let db = node().await;
    let mut first = client(&db).await;
    let lease = first.lease_grant(60, None).await.unwrap().id();
    let leader = first.campaign("E", "one", lease).await.unwrap();
    let mut second = client(&db).await;
    let lease = second.lease_grant(60, None).await.unwrap().id();
    let waiting = tokio::spawn(async move { second.campaign("E", "two", lease).await });
    let candidates = async || {
        // The client runs on the same thread.
        tokio::task::yield_now().await;
        db.scan().prefix("E/").await.unwrap().records.len()
    };
    while candidates().await < 2 {}
    waiting.abort();
    while candidates().await > 1 {}
    let options = ResignOptions::new().with_leader(leader.leader().unwrap().clone());
    first.resign(Some(options)).await.unwrap();
    assert!(first.leader("E").await.is_err());
    db.shutdown().await.unwrap();
}
