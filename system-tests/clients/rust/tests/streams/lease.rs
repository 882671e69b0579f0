//! Leases of the client `etcd-client`.

use std::time::Duration;

use concord_kv::lease::LeaseId;
use etcd_client::{EventType, LeaseGrantOptions};

use super::{client, node};

#[tokio::test]
async fn a_lease_ends_while_its_stream_is_open() {
    let db = node().await;
    let mut client = client(&db).await;
    let granted = client
        .lease_grant(2, Some(LeaseGrantOptions::new().with_id(77)))
        .await
        .unwrap();
    assert_eq!((granted.id(), granted.ttl()), (77, 2));
    db.put("k", "x").lease(LeaseId::new(77)).await.unwrap();
    let mut watch = client.watch("k", None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    let (mut keeper, mut kept) = client.lease_keep_alive(77).await.unwrap();
    keeper.keep_alive().await.unwrap();
    assert_eq!(kept.message().await.unwrap().unwrap().ttl(), 2);
    // No client renews the lease from now on.
    let began = std::time::Instant::now();
    let ended = watch.message().await.unwrap().unwrap();
    assert_eq!(ended.events()[0].event_type(), EventType::Delete);
    assert!(began.elapsed() > Duration::from_millis(1_900), "never early");
    keeper.keep_alive().await.unwrap();
    let gone = kept.message().await.unwrap().unwrap();
    assert_eq!((gone.id(), gone.ttl()), (77, 0));
    db.shutdown().await.unwrap();
}
