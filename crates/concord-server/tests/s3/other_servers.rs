//! Buckets whose server is no S3 server, lists as MinIO does, restarts or does not answer.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use concord_core::batch::{Batch, Group};
use concord_core::ids::{LogIndex, NodeId, SessionId, Term, Timestamp};
use concord_core::machine::{Machine as _, Meta};
use concord_core::memory::MemoryPlan;
use concord_core::{Command, Key, Lifetime, Store, Value};
use concord_kv::config::ConfigError;
use concord_kv::interface::{Bound, Interface, Server};
use concord_kv::{Concord, Config, OpenError};
use concord_net::tls::Tls;
use concord_raft::StorageError;
use concord_raft::backup::{BackupHeader, BackupName, BackupRepository};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::process::eventually;
use crate::s3::server::{Fault, Server as S3Server};
use crate::s3::{URL, bucket, keys};

/// Starts a server on threads of its own, because the calls of a repository block.
fn beside() -> (S3Server, Runtime) {
    let runtime = Runtime::new().unwrap();
    (runtime.block_on(S3Server::start()), runtime)
}

fn backups(server: &S3Server) -> BackupRepository {
    bucket(server, URL, keys()).backups().unwrap()
}

async fn until_asked(server: &S3Server) {
    eventually("a request", async || server.state().asked.pop()).await;
}

/// Returns a store with so many values of 512 KiB that cannot be compressed.
fn store(values: u64) -> Store {
    let mut noise = 0x9e37_79b9_7f4a_7c15_u64;
    let mut value = || -> Vec<u8> {
        let words = (0..(512 << 10) / 8).map(|_| {
            noise ^= noise << 13;
            noise ^= noise >> 7;
            noise ^= noise << 17;
            noise.to_le_bytes()
        });
        words.flatten().collect()
    };
    let put = |number: u64| {
        let command = Command::Put {
            key: Key::try_from(format!("key/{number}").as_str()).unwrap(),
            value: Value::binary(value()).into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        };
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        bytes.into()
    };
    let mut store = Store::empty();
    let mut requests: Vec<_> = (0..values).map(put).collect();
    for index in 1..=2 {
        let group = Group {
            session: SessionId::new(1),
            first_sequence: 1,
            acked_below: 1,
            opens: index == 1,
            requests: if index == 1 {
                Vec::new()
            } else {
                std::mem::take(&mut requests)
            },
        };
        let meta = Meta {
            index: LogIndex::new(index),
            term: Term::new(1),
        };
        let batch = Batch {
            proposed_at: Timestamp::new(1_000),
            groups: vec![group],
        };
        store.apply(meta, &batch);
    }
    store
}

fn back_up(backups: &BackupRepository, store: &Store) -> u64 {
    let header = BackupHeader {
        cluster_id: 9,
        node_id: NodeId::new(3),
        term: Term::new(1),
        applied: LogIndex::new(2),
        revision: Store::revision_of(&store.view()),
        created_at: Timestamp::new(1_795_000_000_000),
        product: "0.1.0".to_owned(),
        counts: Vec::new(),
    };
    let (_, file) = backups.create::<Store>(&header, &store.view()).unwrap();
    file.file_bytes()
}

#[test]
fn an_answer_of_another_server_is_told_with_its_status() {
    let (server, _runtime) = beside();
    let page = "<html><Code>no</html>";
    let told = |backups: BackupRepository| {
        let told = backups.list().unwrap_err().with_cause();
        assert!(
            told.contains(URL) && told.contains("backup.s3.endpoint"),
            "{told}"
        );
        assert!(!told.contains("unreachable") && !told.contains("html"), "{told}");
        told
    };
    for (status, body, part) in [
        (403, page, "answered 403, not as an S3 server does"),
        (400, page, "answered 400, not as an S3 server does"),
        (200, page, "answered 200, not as an S3 server does"),
        (301, page, "answered 301 and refers to another address"),
        (500, "", "answered 500 and gave no reason"),
    ] {
        server.fail(Fault::Answer(status, body));
        let told = told(backups(&server));
        assert!(told.contains(part), "{told}");
    }
    let mut with_tls = bucket(&server, URL, keys());
    with_tls.endpoint = Some(server.endpoint().replace("http:", "https:"));
    let told = told(with_tls.backups().unwrap());
    assert!(told.contains("does not use TLS"), "{told}");
}

/// The answer to HEAD has no body, so its status decides.
#[test]
fn a_missing_and_a_denied_object_are_told_apart_without_a_body() {
    let (server, _runtime) = beside();
    let name = BackupName::parse("one.backup").unwrap();
    for (status, kind, part) in [
        (404, ErrorKind::NotFound, "does not exist"),
        (403, ErrorKind::PermissionDenied, "access denied"),
        (400, ErrorKind::Other, "answered 400 and gave no reason"),
    ] {
        server.fail(Fault::Answer(status, ""));
        let opened = backups(&server).open(&name);
        let Err(StorageError::Io { source, .. }) = opened else {
            panic!("{opened:?}");
        };
        assert!(
            source.kind() == kind && source.to_string().contains(part),
            "{source}"
        );
    }
}

#[test]
fn a_server_that_restarts_does_not_end_a_long_upload() {
    let (server, _runtime) = beside();
    server.fail(Fault::Cut("partNumber=2", 6));
    let file_bytes = back_up(&backups(&server), &store(40));
    assert!(file_bytes > 20 << 20, "{file_bytes}");
    assert_eq!(server.state().fault, None, "all six connections were closed");
}

#[test]
fn abandoned_uploads_go_although_a_list_with_a_prefix_lacks_them() {
    let (server, _runtime) = beside();
    server.fail(Fault::HideUploads);
    let left = |key: &str| {
        server.leave("left", key);
        back_up(&backups(&server), &store(0));
        !server.state().uploads.is_empty()
    };
    assert!(!left("of/us/20260101T000000.000Z-r1-n3.backup"));
    assert!(left("of/20260101T000000.000Z-r1-n3.backup"), "beside the prefix");
    assert!(left("of/us/20260101T000000.000Z-r1-n4.backup"), "of another node");
    // A node of another cluster may have the same id.
    assert!(
        left("of/us/99990101T000000.000Z-r1-n3.backup"),
        "it may still be active"
    );
}

/// An interface that waits for one request when it stops, as HTTP does.
#[derive(Debug)]
struct Waits(Mutex<Option<oneshot::Receiver<()>>>);

impl Interface for Waits {
    fn check(&self, _: &Config) -> Result<(), ConfigError> {
        Ok(())
    }

    fn warnings(&self, _: &Config) -> Vec<String> {
        Vec::new()
    }

    fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError> {
        Ok(None)
    }

    fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>> {
        let ended = self.0.lock().unwrap().take();
        async move { Ok(Box::new(Waiting(ended)) as Box<dyn Bound>) }.boxed()
    }
}

struct Waiting(Option<oneshot::Receiver<()>>);

impl Bound for Waiting {
    fn serve(
        self: Box<Self>,
        _: &concord_kv::interface::LocalNode,
        _: &Config,
        _: Option<Arc<Tls>>,
    ) -> Result<Vec<Box<dyn Server>>, OpenError> {
        Ok(vec![self])
    }
}

impl Server for Waiting {
    fn name(&self) -> &'static str {
        "test"
    }

    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 0))
    }

    fn drain(&self) -> Option<Duration> {
        None
    }

    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()> {
        async move {
            if let Some(ended) = self.0 {
                ended.await.unwrap();
            }
        }
        .boxed()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_backup_ends_when_its_node_stops() {
    let server = S3Server::start().await;
    server.fail(Fault::Silent);
    let directory = tempfile::tempdir().unwrap();
    let (end, ended) = oneshot::channel();
    let mut config = Config::at(directory.path());
    config.backup.s3 = Some(bucket(&server, URL, keys()));
    config.allow_new_cluster = Some(true);
    config.interfaces.push(Arc::new(Waits(Mutex::new(Some(ended)))));
    let node = Concord::open(config).await.unwrap();
    let requested = node.clone();
    let backup = tokio::spawn(async move {
        let made = requested.backups().create().await;
        end.send(()).unwrap();
        made
    });
    until_asked(&server).await;
    node.shutdown().await.unwrap();
    let error = backup.await.unwrap().unwrap_err().to_string();
    assert!(error.ends_with("the node is stopping"), "{error}");
}

/// With 128 MiB, the store holds 24 MiB, and has no room for a second copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_bucket_keeps_no_copy_of_a_full_store() {
    const MEMORY_BYTES: u64 = 128 << 20;
    let server = S3Server::start().await;
    let mut config = Config::temporary().memory_bytes(MEMORY_BYTES);
    // A snapshot would add its own view to the counted bytes.
    config.snapshot.after_bytes = 1 << 30;
    config.backup.s3 = Some(bucket(&server, URL, keys()));
    let db = Concord::open(config).await.unwrap();
    let limit = async || db.service().node().published().view.size().limit_bytes;
    eventually("the limit of the store", limit).await;
    let put = async |number: usize| {
        db.put(format!("k{number}"), vec![7_u8; 500_000])
            .compress(false)
            .await
    };
    let mut count = 0;
    let full = loop {
        match put(count).await {
            Ok(_) => count += 1,
            Err(error) => break error,
        }
    };
    assert!(full.is_store_full(), "{full}");
    let data_bytes = db.service().node().published().view.size().data_bytes;
    let room = MemoryPlan::of(MEMORY_BYTES).old_views_bytes(data_bytes);
    assert!(room < data_bytes, "{room} bytes hold a copy of {data_bytes}");

    server.fail(Fault::Pause);
    server.state().asked.clear();
    let requested = db.clone();
    let backup = tokio::spawn(async move { requested.backups().create().await });
    until_asked(&server).await;
    let (kept, mut most) = (db.service().node().old_views_bytes(), 0);
    for number in 0..count {
        put(number).await.unwrap();
        most = most.max(*kept.borrow());
    }
    assert!((room / 2..room).contains(&most), "{most} of {room}");
    assert_eq!(*kept.borrow(), 0);
    server.fail(None);
    let refused = backup.await.unwrap().unwrap_err();
    assert_eq!(refused.kind(), concord_kv::ErrorKind::Overloaded, "{refused}");
    db.backups().create().await.unwrap();
    db.shutdown().await.unwrap();
}
