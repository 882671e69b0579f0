//! What the holders and waiting clients of a remote handle keep when they lose their server.

use std::time::Duration;

use concord_kv::RemoteConfig;
use concord_server::Concord;
use futures::{FutureExt as _, TryStreamExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{LONG, PATIENCE, soon, until, until_in_line};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::eventually;

/// A holder, a waiting client, a registration and an observer continue after `outage`.
pub(crate) async fn holders_and_waiters_outlast(db: &Concord, outage: impl Future<Output = ()>) {
    let (lock, registry) = (db.lock("outlast").ttl(LONG), db.registry().ttl(LONG));
    let guard = lock.acquire().await.unwrap();
    let waiting = tokio::spawn({
        let lock = lock.clone();
        async move { lock.acquire().await }
    });
    until_in_line(&lock, 2).await;
    let next = lock.line().await.unwrap().remove(1);
    let registration = registry.register("outlast", "one", "before").await.unwrap();
    let mut observed = registry.watch("outlast").unwrap();
    observed.try_next().await.unwrap();

    outage.await;
    until("a server answers", async || {
        registration.update("after").await.is_ok()
    })
    .await;
    let instances = soon("the update", observed.try_next()).await.unwrap().unwrap();
    assert_eq!(instances[0].value.as_text(), Some("after"));
    assert!(guard.is_held() && guard.lost().now_or_never().is_none());
    assert!(!waiting.is_finished() && registration.ended().now_or_never().is_none());

    db.delete(guard.key()).await.unwrap();
    soon("the loss", guard.lost()).await;
    let second = soon("its turn", waiting).await.unwrap().unwrap();
    assert_eq!(second.token(), next.token, "it has kept its place");
    db.shutdown().await.unwrap();
    soon("a handle that has ended holds nothing", second.lost()).await;
}

#[cfg(feature = "cli")]
#[tokio::test]
async fn the_restart_of_the_only_server_takes_nothing_away() {
    let mut cluster = crate::process::Cluster::start(1).await;
    let config = RemoteConfig::new([cluster.nodes[0].http.to_string()]);
    let db = Concord::connect_with(config.timeout(PATIENCE)).unwrap();
    let restart = async {
        cluster.nodes[0].terminate();
        cluster.nodes[0].exited().await;
        cluster.nodes[0].start();
        cluster.ready().await;
    };
    holders_and_waiters_outlast(&db, restart).await;
}

/// Returns an address that forwards to `server` until the sender says `true`. Its connections then stay open.
async fn falling_silent(server: std::net::SocketAddr) -> (String, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (silence, is_silent) = watch::channel(false);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut is_silent = is_silent.clone();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(server).await.unwrap();
                tokio::select! {
                    biased;
                    // Nothing is forwarded after the signal.
                    _ = is_silent.wait_for(|is_silent| *is_silent).map(drop) => std::future::pending().await,
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                }
            });
        }
    });
    (address, silence)
}

#[tokio::test]
async fn a_holder_whose_server_is_silent_renews_and_watches_at_another_one() {
    let cluster = Cluster::start(1).await;
    let node = cluster.node(0);
    let (address, silence) = falling_silent(node.http_address().unwrap()).await;
    let db = Concord::connect([address, cluster.url(0)]).unwrap();
    let lock = |name| db.lock(name).ttl(Duration::from_secs(9));
    let (kept, taken) = (
        lock("kept").acquire().await.unwrap(),
        lock("taken").acquire().await.unwrap(),
    );
    until("both watch", async || node.watchers().unwrap().len() >= 2).await;
    silence.send_replace(true);
    let end = async || node.lease_info(kept.lease()).await.unwrap().lease.expires_at;
    let before = end().await;
    // The lease of this key stays alive, so only a watch or a read shows the loss.
    node.delete(taken.key()).await.unwrap();
    soon("the loss", taken.lost()).await;
    until("a renewal", async || end().await > before).await;
    assert!(kept.is_held() && !taken.is_held());
    cluster.stop().await;
}

#[tokio::test]
async fn a_holder_notices_a_loss_without_a_watch_and_without_a_server() {
    let cluster = Cluster::start_as(1, |config| config.watches_max(1)).await;
    let _only = cluster.node(0).watch().await.unwrap();
    let db = Concord::connect([cluster.url(0)]).unwrap();
    let guard = db.lock("read").ttl(LONG).acquire().await.unwrap();
    db.delete(guard.key()).await.unwrap();
    soon("a read shows the loss", guard.lost()).await;
    let brief = db.lock("brief").ttl(Duration::from_secs(1));
    let guard = eventually("a short lease", async || brief.acquire().await.ok()).await;
    cluster.stop().await;
    soon("its own clock shows the loss", guard.lost()).await;
}
