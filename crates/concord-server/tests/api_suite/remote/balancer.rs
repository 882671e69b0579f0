//! Background work behind one TCP address, whose new connections go to a server that the test chooses.

use std::net::SocketAddr;
use std::time::Duration;

use axum::http::StatusCode;
use concord_kv::mirror::Status;
use concord_kv::testing::Cluster;
use concord_kv::{Concord, Config};
use futures::future::{join_all, try_join_all};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

use super::{connect, next_key};
use crate::api_suite::json::Sse;
use crate::api_suite::patience::{PATIENCE, eventually};

const LONG: Duration = Duration::from_secs(600);

struct Balancer {
    target: watch::Sender<SocketAddr>,
    /// Closes the open connections. Each of them has a receiver.
    cut: watch::Sender<()>,
}

impl Balancer {
    async fn to(node: &Concord) -> (Self, Concord) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let db = connect([listener.local_addr().unwrap().to_string()]);
        let ((target, chosen), cut) = (
            watch::channel(node.http_address().unwrap()),
            watch::Sender::new(()),
        );
        let balancer = Self {
            target,
            cut: cut.clone(),
        };
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let (server, mut cut) = (*chosen.borrow(), cut.subscribe());
                tokio::spawn(async move {
                    let Ok(mut server) = TcpStream::connect(server).await else {
                        return;
                    };
                    tokio::select! {
                        biased;
                        // Nothing is forwarded after the signal.
                        _ = cut.changed() => {}
                        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                    }
                });
            }
        });
        (balancer, db)
    }

    fn switch_to(&self, server: SocketAddr) {
        self.target.send_replace(server);
        self.cut.send_replace(());
    }
}

async fn start(nodes: usize) -> Cluster {
    let served = |config: Config| {
        config
            .request_timeout(PATIENCE)
            .interface(concord_http::Http::at("127.0.0.1:0"))
    };
    Cluster::start_with(nodes, served).await.unwrap()
}

#[tokio::test]
async fn the_errors_of_a_proxy_are_an_outage() {
    let cluster = start(1).await;
    let node = cluster.node(0);
    let (balancer, db) = Balancer::to(node).await;
    let mirror = db.mirror::<u16>("c:").await.unwrap();
    let guard = db.lock("l").ttl(LONG).acquire().await.unwrap();
    for status in [429, 500, 404, 403, 200] {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        balancer.switch_to(proxy.local_addr().unwrap());
        let (sender, mut refused) = mpsc::channel(8);
        let refuse = async move || {
            sender.try_send(()).ok();
            StatusCode::from_u16(status).unwrap()
        };
        tokio::spawn(axum::serve(proxy, axum::Router::new().fallback(refuse)).into_future());
        let recover = async {
            for _ in 0..6 {
                refused.recv().await;
            }
            balancer.switch_to(node.http_address().unwrap());
        };
        let (written, ()) = tokio::join!(guard.put("c:7", status), recover);
        mirror.reached(written.unwrap()).await.unwrap();
        assert_eq!(mirror.get_by_id(7).unwrap(), Some(status));
        assert!(guard.is_held());
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn another_cluster_with_a_higher_revision_is_noticed() {
    let (old, new) = (start(1).await, start(1).await);
    old.node(0).put_many([("c:fee", 7), ("c:old", 1)]).await.unwrap();
    new.node(0).put("c:fee", 50).await.unwrap();
    for value in 0..9 {
        new.node(0).put("other", value).await.unwrap();
    }
    let (balancer, db) = Balancer::to(old.node(0)).await;
    let mut mirror = db.mirror::<u32>("c:").await.unwrap();
    let mut watcher = db.watch().prefix("c:").await.unwrap();
    let guard = db.lock("l").ttl(LONG).acquire().await.unwrap();
    let _registration = db.registry().ttl(LONG).register("web", "one", "").await.unwrap();

    balancer.switch_to(new.node(0).http_address().unwrap());
    assert_eq!(
        watcher.next().await.unwrap().unwrap_err().code(),
        "future_revision"
    );
    let now = mirror.changed().await.unwrap();
    assert!(now.iter().map(|row| (&*row.id, row.value)).eq([("fee", 50)]));
    assert!(matches!(mirror.status(), Status::Current));
    tokio::time::timeout(PATIENCE, guard.lost()).await.unwrap();
    eventually("a new registration", async || {
        new.node(0).registry().instances("web").await.unwrap().pop()
    })
    .await;
    tokio::try_join!(old.stop(), new.stop()).unwrap();
}

#[tokio::test]
async fn a_transaction_takes_the_table_of_a_handle_that_remembers_the_former_cluster() {
    let (old, new) = (start(1).await, start(1).await);
    let (balancer, db) = Balancer::to(old.node(0)).await;
    let (idle_balancer, idle) = Balancer::to(old.node(0)).await;
    let table = idle.table::<u32>("n:");
    table.put("a", &1).await.unwrap();
    let write = async || db.transaction(async |tx| tx.put(&table, "a", &2)).await;

    balancer.switch_to(new.node(0).http_address().unwrap());
    eventually("the handle notices the new cluster", async || {
        db.put("k", 1).await.ok()
    })
    .await;
    assert!(write().await.unwrap_err().message().contains("another store"));
    assert!(!new.node(0).exists("n:a").await.unwrap().data);
    let read = db.transaction(async |tx| {
        let row = tx.get(&table, "a").await?;
        Ok::<_, Box<dyn std::error::Error>>(row.ok_or("no such row")?)
    });
    assert!(read.await.unwrap_err().to_string().contains("another store"));

    idle_balancer.switch_to(new.node(0).http_address().unwrap());
    write().await.unwrap();
    assert!(new.node(0).exists("n:a").await.unwrap().data);
    tokio::try_join!(old.stop(), new.stop()).unwrap();
}

#[tokio::test]
async fn a_stream_with_rare_progress_soon_reports_that_its_node_is_cut_off() {
    let cluster = start(3).await;
    let follower = (cluster.leader().await.unwrap() + 1) % 3;
    let address = cluster.node(follower).http_address().unwrap();
    let mut stream = Sse::open(&format!("http://{address}"), "watch?prefix=a&progress=5m", None).await;
    cluster.partition(&[follower]);
    let (event, data) = stream.news().await;
    assert_eq!(event, "error");
    assert!(data.to_string().contains("not_ready"), "{data}");
    cluster.heal();
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn clients_leave_a_node_that_is_cut_off() {
    let cluster = start(3).await;
    let leader = cluster.leader().await.unwrap();
    let cut_off = (leader + 1) % 3;
    let (balancer, db) = Balancer::to(cluster.node(cut_off)).await;
    let mut watcher = db.watch().await.unwrap();
    db.get("w").await.unwrap();

    cluster.partition(&[cut_off]);
    balancer
        .target
        .send_replace(cluster.node(leader).http_address().unwrap());
    db.get("w").timeout(Duration::from_millis(300)).await.ok();
    db.put("w", 1).await.unwrap();
    assert_eq!(next_key(&mut watcher).await, b"w");
    let ready = format!("http://{}/ready", cluster.node(cut_off).http_address().unwrap());
    let answer = crate::api_suite::http_client().get(ready).send().await.unwrap();
    assert_eq!(answer.headers()["connection"], "close");
    // A proxy that does not check the readiness still sends calls there. Each attempt fails without a wait.
    let direct = connect([cluster.node(cut_off).http_address().unwrap().to_string()]);
    let timeout = Duration::from_secs(2);
    let (read, write) = tokio::join!(
        direct.get("w").timeout(timeout),
        direct.put("w", 2).idempotency_key("w").timeout(timeout)
    );
    for error in [read.unwrap_err(), write.unwrap_err()] {
        assert!(
            error.code() == "no_quorum" && error.message().contains("cut off"),
            "{error}"
        );
    }
    assert!(direct.get("w").eventual().await.unwrap().is_none());
    cluster.heal();
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn many_holders_and_waiters_share_a_watch_and_are_released_at_the_shutdown() {
    let cluster = start(1).await;
    let node = cluster.node(0);
    let (_balancer, db) = Balancer::to(node).await;
    let locks: Vec<_> = (0..150).map(|name| db.lock(name.to_string()).ttl(LONG)).collect();
    let guards = try_join_all(locks.iter().map(|lock| lock.acquire()))
        .await
        .unwrap();
    let registration = db.registry().ttl(LONG).register("web", "one", "").await.unwrap();
    let take_away = async {
        let all_wait =
            async || (node.scan().prefix("lock:").await.unwrap().records.len() == 300).then_some(());
        eventually("all wait", all_wait).await;
        // 32 guards, and one watch each for `lock:`, `service:` and `@service:`.
        eventually("35 watches", async || {
            (node.watchers().unwrap().len() == 35).then_some(())
        })
        .await;
        assert!(guards.iter().all(|guard| guard.is_held()));
        node.delete_many(guards.iter().map(|guard| guard.key()))
            .await
            .unwrap();
        node.delete("service:web#one").await.unwrap();
        tokio::join!(
            join_all(guards.iter().map(|guard| guard.lost())),
            registration.ended()
        );
    };
    let (next, ()) = tokio::join!(try_join_all(locks.iter().map(|lock| lock.acquire())), take_away);
    let next = next.unwrap();
    assert!(next.iter().all(|guard| guard.is_held()));
    db.shutdown().await.unwrap();
    assert!(!next.iter().any(|guard| guard.is_held()));
    assert!(node.leases().await.unwrap().is_empty());
    cluster.stop().await.unwrap();
}
