//! Opening, restarting, stopping; readiness; what happens when a directory cannot be used.

use std::time::Duration;

use concord_kv::cluster::Readiness;
use concord_kv::error::OpenErrorKind;
use concord_kv::{Concord, Config, OpenError, PeerConfig};
use concord_server::HttpConfig;
use futures::TryStreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::api_suite::cluster::{Cluster, secret, with_http};
use crate::api_suite::wire::send;

/// More than the system takes for a connection by itself.
const LARGE_BYTES: usize = 15 << 20;

#[tokio::test]
async fn everything_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path()).node_id(7)).await.unwrap();
    let id = db.node_id();
    for number in 0..100 {
        db.put(format!("key:{number:03}"), number.to_string())
            .await
            .unwrap();
    }
    let last = db
        .put("timed", "x")
        .ttl(Duration::from_secs(3_600))
        .await
        .unwrap()
        .revision;
    db.shutdown().await.unwrap();
    assert_eq!(db.put("late", "x").await.unwrap_err().code(), "shutting_down");
    db.shutdown().await.unwrap();
    drop(db);

    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    assert_eq!((db.node_id(), db.revision()), (id, last));
    let records: Vec<_> = db
        .scan()
        .prefix("key:")
        .limit(7)
        .records()
        .try_collect()
        .await
        .unwrap();
    assert_eq!(records.len(), 100);
    assert_eq!(records[42].value.as_text(), Some("42"));
    assert!(db.ttl("timed").await.unwrap().unwrap().duration().is_some());
    assert_eq!(db.put("next", "x").await.unwrap().revision, last.next());
    db.shutdown().await.unwrap();
}

/// Segments of the log grow with it, so that a store of a few keys costs next to nothing.
#[tokio::test]
async fn a_store_of_a_few_keys_takes_less_than_a_mebibyte() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    for number in 0..10 {
        db.put(format!("key:{number}"), "x").await.unwrap();
    }
    db.shutdown().await.unwrap();
    let (mut bytes, mut directories) = (0, vec![dir.path().to_path_buf()]);
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let (path, found) = entry
                .map(|entry| (entry.path(), entry.metadata().unwrap()))
                .unwrap();
            match found.is_dir() {
                true => directories.push(path),
                false => bytes += found.len(),
            }
        }
    }
    assert!(bytes < 1 << 20, "{bytes}");
}

/// An address that is in use is found out before anything is written.
#[tokio::test]
async fn a_node_whose_address_is_taken_leaves_no_directory_behind() {
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let config = || Config::at(dir.path().join("data"));
    for config in [
        concord_server::Config::from(config()).http(&address),
        config().peers(PeerConfig::new(&address, secret())).into(),
    ] {
        let error = Concord::open(config).await.unwrap_err();
        assert_eq!(error.kind(), OpenErrorKind::Address, "{error}");
        assert!(error.to_string().contains(&address), "{error}");
    }
    assert!(!dir.path().join("data").exists());
}

/// Otherwise its tasks in the background would fail one by one.
#[test]
#[should_panic(expected = "timers are disabled")]
fn a_runtime_without_timers_is_refused_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    drop(runtime.block_on(Concord::open(Config::at(dir.path()))));
}

#[tokio::test]
async fn two_nodes_of_one_process_share_nothing() {
    let (first, second) = (Cluster::start(1).await, Cluster::start(1).await);
    first.node(0).put("k", "1").await.unwrap();
    assert!(second.node(0).get("k").await.unwrap().is_none());
    assert_ne!(first.node(0).node_id(), second.node(0).node_id());
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn directories_that_cannot_be_used_are_refused_by_kind() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path()).node_id(1)).await.unwrap();
    let in_use = Concord::open(Config::at(dir.path())).await.unwrap_err();
    assert_eq!(in_use.kind(), OpenErrorKind::InUse, "{in_use}");
    db.shutdown().await.unwrap();
    drop(db);

    let other = Concord::open(Config::at(dir.path()).node_id(2))
        .await
        .unwrap_err();
    assert_eq!(other.kind(), OpenErrorKind::Refused, "{other}");

    let file = dir.path().join("file");
    std::fs::write(&file, "x").unwrap();
    let no_directory = Concord::open(Config::at(file.join("below"))).await.unwrap_err();
    assert_eq!(
        no_directory.kind(),
        OpenErrorKind::StorageFailed,
        "{no_directory}"
    );

    std::fs::remove_file(dir.path().join("identity")).unwrap();
    let corrupt = Concord::open(Config::at(dir.path())).await.unwrap_err();
    assert_eq!(corrupt.kind(), OpenErrorKind::Corrupt, "{corrupt}");
    assert!(corrupt.to_string().contains("identity"), "{corrupt}");
}

#[tokio::test]
async fn an_address_in_use_is_named_and_the_directory_given_back() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let refused = Concord::open(concord_server::Config::at(dir.path()).http(&address))
        .await
        .unwrap_err();
    assert!(
        matches!(&refused, OpenError::Listen { address: found, .. } if *found == address),
        "{refused}"
    );
    let peers = PeerConfig::new(&address, secret());
    let refused = Concord::open(Config::at(dir.path()).peers(peers))
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), OpenErrorKind::Address, "{refused}");
    Concord::open(Config::at(dir.path()))
        .await
        .unwrap()
        .shutdown()
        .await
        .unwrap();
}

/// D-HTTP-3, D-HTTP-6: readiness says what is missing, and a read that cannot be answered does not say that the key is absent.
#[tokio::test]
async fn a_node_without_its_cluster_is_alive_but_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let nobody = concord_launch::free_address().unwrap().to_string();
    let config = Config::at(dir.path())
        .request_timeout(Duration::from_millis(100))
        .peers(PeerConfig::new("127.0.0.1:0", secret()).join(nobody));
    let db = Concord::open(with_http(config)).await.unwrap();
    let url = format!("http://{}", db.http_address().unwrap());
    assert!(matches!(db.readiness(), Readiness::NotReady { .. }));
    for path in ["/health", "/api/v1/health"] {
        assert_eq!(send(&url, "GET", path, "", b"").await.status, 200);
    }
    for path in ["/ready", "/api/v1/ready"] {
        let reply = send(&url, "GET", path, "", b"").await;
        assert_eq!((reply.status, reply.code().as_str()), (503, "not_ready"));
        assert!(
            reply.json()["error"]["details"]["reason"]
                .as_str()
                .unwrap()
                .contains("no cluster"),
            "{:?}",
            reply.json()
        );
        assert!(reply.header("retry-after").is_some());
    }
    let read = send(&url, "GET", "/api/v1/kv/k", "", b"").await;
    assert_eq!((read.status, read.code().as_str()), (503, "not_ready"));
    let message = read.json()["error"]["message"].as_str().unwrap().to_owned();
    assert!(
        !message.contains("not found") && !message.contains("no such key"),
        "{message}"
    );
    let write = send(&url, "PUT", "/api/v1/kv/k", "content-type: text/plain", b"x").await;
    assert_eq!((write.status, write.code().as_str()), (503, "no_quorum"));
    assert_eq!(
        send(&url, "GET", "/api/v1/status", "", b"").await.json()["data"]["ready"],
        false
    );
    db.shutdown().await.unwrap();
}

/// A request whose body is still on its way when the stop begins is answered all the same.
#[tokio::test]
async fn a_stopped_listener_lets_its_requests_finish() {
    let cluster = Cluster::start(1).await;
    let host = cluster.url(0)[7..].to_owned();
    let mut stream = TcpStream::connect(&host).await.unwrap();
    let head = format!(
        "PUT /api/v1/kv/k HTTP/1.1\r\nhost: {host}\r\ncontent-type: text/plain\r\ncontent-length: 1\r\nexpect: 100-continue\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    // The server says this when the handler asks for the body.
    let mut started = [0; 25];
    stream.read_exact(&mut started).await.unwrap();
    assert_eq!(&started, b"HTTP/1.1 100 Continue\r\n\r\n");

    let db = cluster.node(0).clone();
    let stopping = tokio::spawn(async move { db.shutdown().await });
    while TcpStream::connect(&host).await.is_ok() {
        tokio::task::yield_now().await;
    }
    stream.write_all(b"x").await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    stopping.await.unwrap().unwrap();
}

/// Unread answers take room. When it is scarce, the connections of clients that do not read are closed, and others are served.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_do_not_read_are_closed_when_room_is_scarce() {
    let cluster = Cluster::start_listening(1, |config| {
        let mut http = HttpConfig::new("127.0.0.1:0");
        http.in_flight_bytes_max = Some(8 * LARGE_BYTES);
        concord_server::Config::from(config).http_config(http)
    })
    .await;
    let url = cluster.url(0);
    let target = "/api/v1/kv/large?compress=false";
    let octets = "content-type: application/octet-stream";
    let stored = send(&url, "PUT", target, octets, &vec![7; LARGE_BYTES]).await;
    assert_eq!(stored.status, 200, "{}", String::from_utf8_lossy(&stored.body));

    let request =
        "GET /api/v1/kv/large HTTP/1.1\r\nhost: localhost\r\naccept: application/octet-stream\r\n\r\n";
    let mut readers = Vec::new();
    // Together they take all the room that there is.
    for _ in 0..3 {
        let mut reader = TcpStream::connect(cluster.node(0).http_address().unwrap())
            .await
            .unwrap();
        reader.write_all(request.as_bytes()).await.unwrap();
        reader.read_exact(&mut [0]).await.unwrap();
        readers.push(reader);
    }
    let octets = "accept: application/octet-stream";
    let read = send(&url, "GET", "/api/v1/kv/large", octets, b"").await;
    assert_eq!((read.status, read.body.len()), (200, LARGE_BYTES));
    let mut cut = 0;
    for mut reader in readers {
        let mut got = vec![0; LARGE_BYTES];
        // The end may also come as a reset.
        cut += usize::from(reader.read_exact(&mut got).await.is_err());
    }
    assert!(cut > 0, "every connection stayed open");
    cluster.stop().await;
}

#[tokio::test]
async fn typed_documents_read_back() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Flag {
        name: String,
        share: f64,
        ids: Vec<u64>,
    }
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let flag = Flag {
        name: "é".to_owned(),
        share: 0.1,
        ids: vec![u64::MAX, 0],
    };
    db.put_doc("flag", &flag)
        .ttl(Duration::from_secs(60))
        .await
        .unwrap();
    assert_eq!(db.get_doc::<Flag>("flag").await.unwrap().into_inner(), Some(flag));
    assert_eq!(
        db.get_doc::<Flag>("none").eventual().await.unwrap().into_inner(),
        None
    );
    assert_eq!(
        db.get_doc::<u64>("flag").await.unwrap_err().code(),
        "invalid_value"
    );
    db.put("text", "x").await.unwrap();
    assert_eq!(
        db.get_doc::<String>("text").await.unwrap_err().code(),
        "invalid_value"
    );
    assert_eq!(
        db.put_doc("wide", &u128::MAX).await.unwrap_err().code(),
        "invalid_value"
    );
    let left = db
        .get("flag")
        .await
        .unwrap()
        .remaining()
        .and_then(|left| left.duration())
        .unwrap();
    assert!(left <= Duration::from_secs(60), "{left:?}");
    cluster.stop().await;
}

/// Who only drops the handle gets the directory back, if not at once.
#[tokio::test]
async fn a_dropped_node_gives_its_directory_back() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    db.put("k", "v").await.unwrap();
    drop(db);
    let reopened = async {
        loop {
            match Concord::open(Config::at(dir.path())).await {
                Ok(db) => return db,
                Err(error) => assert_eq!(error.kind(), OpenErrorKind::InUse, "{error}"),
            }
        }
    };
    let db = tokio::time::timeout(Duration::from_secs(30), reopened)
        .await
        .unwrap();
    assert_eq!(
        db.get("k").await.unwrap().as_ref().and_then(|entry| entry.text()),
        Some("v")
    );
    db.shutdown().await.unwrap();
}
