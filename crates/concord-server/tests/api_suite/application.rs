//! Tables, mirrors, campaigns and blocking handles against servers, and one program with each kind of handle.

#[path = "../../examples/billing.rs"]
mod billing;
#[expect(dead_code, reason = "only its tests run here")]
#[path = "../../examples/shop.rs"]
mod shop;

use std::process::Command;
use std::time::Duration;

use concord_kv::blocking::{self, Wait as _, WaitEach as _};
use concord_kv::mirror::Status;
use concord_kv::{Concord, Error, RemoteConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::api_suite::cluster::{Cluster, ROOT, secret};
use crate::api_suite::patience::PATIENCE;

/// Set in a copy of this test program that is to run the example.
const IS_EXAMPLE: &str = "RUNS_THE_EXAMPLE";

/// Runs the example in a process with only these variables, and returns its output.
fn example_output(variables: &[(&str, &str)]) -> std::process::Output {
    let test = "api_suite::application::the_example_runs_alone_as_a_member_and_against_servers";
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]).env_clear();
    let output = command.env(IS_EXAMPLE, "1").envs(variables.iter().copied());
    output.output().unwrap()
}

/// Does the same for a run that must succeed.
fn run_example(variables: &[(&str, &str)]) -> String {
    let output = example_output(variables);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_example_runs_alone_as_a_member_and_against_servers() {
    if std::env::var_os(IS_EXAMPLE).is_some() {
        return billing::main().unwrap();
    }
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [alone, member] = dirs
        .each_ref()
        .map(|dir| ("CONCORD_DATA_DIR", dir.path().to_str().unwrap()));
    let patient = ("CONCORD_REQUEST_TIMEOUT", "1m");
    assert!(run_example(&[alone, patient]).contains("ada has paid 10, and has 90 left"));

    let cluster = Cluster::start_with_auth(3).wait();
    cluster
        .node(0)
        .put("config:fee", "7")
        .timeout(PATIENCE)
        .wait()
        .unwrap();
    let endpoints = format!("{},{}", cluster.url(1), cluster.url(2));
    let remote = [
        ("CONCORD_ENDPOINTS", &*endpoints),
        ("CONCORD_TOKEN", ROOT),
        ("CONCORD_TIMEOUT", "1m"),
    ];
    assert!(run_example(&remote).contains("ada has paid 7, and has 93 left"));

    let (address, secret) = (cluster.node(0).peer_address().unwrap(), secret());
    let joining = [
        member,
        patient,
        ("CONCORD_PEERS_LISTEN", "127.0.0.1:0"),
        ("CONCORD_PEERS_JOIN", &address),
        ("CONCORD_PEERS_SECRET", secret.expose()),
    ];
    assert!(run_example(&joining).contains("ada has paid 7, and has 86 left"));
    cluster.stop().wait();
}

/// Forwards connections to a server. A request for an account sets `is_paused`, and waits until it is `Some(false)`.
async fn pausing_proxy(
    listener: TcpListener,
    server: std::net::SocketAddr,
    is_paused: watch::Sender<Option<bool>>,
) {
    while let Ok((client, _)) = listener.accept().await {
        let (mut requests, mut to_client) = client.into_split();
        let (mut answers, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut answers, &mut to_client).await });
        let (is_paused, mut buffer) = (is_paused.clone(), vec![0; 1 << 16]);
        tokio::spawn(async move {
            while let length @ 1.. = requests.read(&mut buffer).await? {
                if String::from_utf8_lossy(&buffer[..length]).contains("account:") {
                    is_paused.send_modify(|state| *state = state.or(Some(true)));
                    is_paused
                        .subscribe()
                        .wait_for(|state| *state == Some(false))
                        .await
                        .unwrap();
                }
                to_server.write_all(&buffer[..length]).await?;
            }
            std::io::Result::Ok(())
        });
    }
}

#[tokio::test]
async fn the_example_charges_nothing_after_another_client_has_its_lock() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let written = db.put("account:ada", r#"{"balance": 50}"#).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (pause, mut is_paused)) =
        (listener.local_addr().unwrap().to_string(), watch::channel(None));
    tokio::spawn(pausing_proxy(listener, db.http_address().unwrap(), pause.clone()));
    let example = tokio::task::spawn_blocking(move || {
        example_output(&[("CONCORD_ENDPOINTS", &address), ("CONCORD_TIMEOUT", "1m")])
    });
    tokio::time::timeout(PATIENCE, is_paused.changed())
        .await
        .unwrap()
        .unwrap();

    let lock = db.lock("billing");
    db.delete(lock.holder().await.unwrap().unwrap().key)
        .await
        .unwrap();
    let guard = lock.acquire().await.unwrap();
    pause.send_replace(Some(false));
    let errors = String::from_utf8(example.await.unwrap().stderr).unwrap();
    assert!(
        errors.contains("billing is no longer held; nothing was written"),
        "{errors}"
    );
    assert_eq!(
        db.get("account:ada").await.unwrap().data.unwrap().mod_revision(),
        written.revision
    );
    guard.release().await.unwrap();
    cluster.stop().await;
}

fn connect(cluster: &Cluster, places: &[usize]) -> RemoteConfig {
    RemoteConfig::new(places.iter().map(|place| cluster.url(*place))).timeout(PATIENCE)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_a_mirror_and_a_campaign_outlast_their_server() {
    let cluster = Cluster::start(3).await;
    let db = Concord::connect_with(connect(&cluster, &[0, 1, 2])).unwrap();
    let counts = db.table::<u32>("count:");
    counts.ensure_index("count", "$").await.unwrap();
    counts
        .insert("a", &0)
        .ttl(Duration::from_secs(3_600))
        .await
        .unwrap();
    let mut mirror = db.mirror::<u32>("count:").await.unwrap();
    let (sender, mut terms) = tokio::sync::mpsc::channel(1);
    let election = db.election("e").ttl(Duration::from_secs(600));
    let running = tokio::spawn(election.run("me", async move |leader| {
        sender.send(leader.lease()).await.unwrap();
        std::future::pending::<Result<(), Error>>().await
    }));
    let lease = terms.recv().await.unwrap();

    let add = || counts.update("a", |count| *count += 1);
    let (stopped, one, two) = tokio::join!(cluster.node(0).shutdown(), add(), add());
    stopped.unwrap();
    let last = one
        .unwrap()
        .unwrap()
        .mod_revision
        .max(two.unwrap().unwrap().mod_revision);
    assert_eq!(mirror.reached(last).await.unwrap().get("a").unwrap(), Some(&2));
    let found = counts.lookup("count").equal(2).await.unwrap();
    assert!(found[0].id == "a" && found[0].expires_at.is_some());
    let above = counts.query().filter("value > least").bind("least", 1);
    assert_eq!(above.await.unwrap(), found);
    db.lease_revoke(lease).await.unwrap();
    assert_ne!(terms.recv().await.unwrap(), lease);

    db.shutdown().await.unwrap();
    assert_eq!(running.await.unwrap().unwrap_err().code(), "shutting_down");
    while mirror.changed().await.is_ok() {}
    assert!(matches!(mirror.status(), Status::Ended(error) if error.code() == "shutting_down"));
    cluster.stop().await;
}

/// The second endpoint stands for a cluster that was restored to an earlier revision.
#[tokio::test]
async fn a_mirror_reads_a_cluster_with_an_earlier_revision_again() {
    let (old, new) = (Cluster::start(1).await, Cluster::start(1).await);
    for value in 0..3 {
        old.node(0).put("c:old", value).await.unwrap();
    }
    new.node(0).put("c:new", 1).await.unwrap();
    let db = Concord::connect_with(RemoteConfig::new([old.url(0), new.url(0)]).timeout(PATIENCE)).unwrap();
    let mut mirror = db.mirror::<u32>("c:").await.unwrap();
    assert_eq!(mirror.get("old").unwrap(), Some(2));
    old.stop().await;
    let now = tokio::time::timeout(PATIENCE, mirror.changed()).await;
    let now = now.unwrap_or_else(|_| panic!("{mirror:?}")).unwrap();
    assert!(now.iter().map(|row| &*row.id).eq(["new"]));
    new.stop().await;
}

#[test]
fn a_remote_handle_works_without_a_runtime() {
    let cluster = Cluster::start(1).wait();
    let db = blocking::Concord::connect_with(connect(&cluster, &[0])).unwrap();
    let lock = db.lock("l").ttl(Duration::from_secs(600));
    let (guard, mirror) = (
        lock.acquire().wait().unwrap(),
        db.mirror::<u32>("k").wait().unwrap(),
    );
    let mut batches = db.watch().key("k").wait().unwrap().wait_each();
    let revision = guard.put("k", 1).wait().unwrap();
    assert_eq!(batches.next().unwrap().unwrap().revision, revision);
    std::thread::spawn(move || drop((guard, mirror, batches)))
        .join()
        .unwrap();
    assert!(lock.acquire().wait_within(PATIENCE).unwrap().is_ok());
    cluster.stop().wait();
}
