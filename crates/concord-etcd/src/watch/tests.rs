//! The responses of a stream, compared with those that etcd gives to the same requests.

use std::time::Duration;

use concord_core::settings::Settings;
use concord_kv::backup::RestoreOptions;
use concord_kv::testing::Cluster;
use concord_kv::txn::{key, prefix};
use concord_kv::{Concord, Config};
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures::{FutureExt as _, StreamExt as _};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::responses::Responses;

use crate::node::Node;
use crate::pb::etcdserverpb::watch_create_request::FilterType;
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use crate::pb::mvccpb::event::EventType;

type Requests = UnboundedReceiver<Result<WatchRequest, Status>>;

/// A client with one stream.
struct Client {
    requests: UnboundedSender<Result<WatchRequest, Status>>,
    responses: Responses<Requests>,
}

impl Client {
    fn new(node: &Node, concord: &Concord) -> Self {
        let (requests, received) = unbounded();
        let end = node.leadership().stream_end(&MetadataMap::new()).unwrap();
        let responses = Responses::new(node, concord.clone(), received, end);
        Self { requests, responses }
    }

    fn send(&self, request: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(request),
        };
        self.requests.unbounded_send(Ok(request)).unwrap();
    }

    async fn next(&mut self) -> WatchResponse {
        self.responses.next().await.unwrap().unwrap()
    }

    /// Whether the stream has no response now.
    fn is_silent(&mut self) -> bool {
        self.responses.next().now_or_never().is_none()
    }

    /// Creates a watch. Returns the first response in words.
    async fn create(&mut self, request: WatchCreateRequest) -> String {
        self.send(RequestUnion::CreateRequest(request));
        words(&self.next().await)
    }

    async fn cancel(&mut self, watch_id: i64) -> String {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
        words(&self.next().await)
    }

    fn ask_for_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }
}

async fn open() -> (Concord, Node, Client) {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let node = Node::new(db.clone());
    let client = Client::new(&node, &db);
    (db, node, client)
}

fn watch(key: &'static str, range_end: &'static str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..WatchCreateRequest::default()
    }
}

/// Returns a response without what all responses have: `id @revision`, then flags and events.
fn words(response: &WatchResponse) -> String {
    let header = response.header.unwrap();
    assert!(header.cluster_id != 0 && header.member_id != 0);
    let mut words = vec![format!("{} @{}", response.watch_id, header.revision)];
    for (flag, is_set) in [
        ("created", response.created),
        ("canceled", response.canceled),
        ("fragment", response.fragment),
    ] {
        words.extend(is_set.then(|| flag.to_owned()));
    }
    if response.compact_revision != 0 {
        words.push(format!("compacted {}", response.compact_revision));
    }
    if !response.cancel_reason.is_empty() {
        words.push(format!("({})", response.cancel_reason));
    }
    for event in &response.events {
        let kv = event.kv.as_ref().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let previous = event.prev_kv.as_ref();
        let previous = previous.map_or(String::new(), |previous| {
            format!(" was {}", text(&previous.value))
        });
        words.push(match event.r#type() {
            EventType::Put => format!(
                "{}={} {}/{}/{}{previous}",
                text(&kv.key),
                text(&kv.value),
                kv.create_revision,
                kv.mod_revision,
                kv.version
            ),
            EventType::Delete => {
                assert_eq!((kv.create_revision, kv.version, kv.lease), (0, 0, 0));
                assert!(kv.value.is_empty());
                format!("{} deleted {}{previous}", text(&kv.key), kv.mod_revision)
            }
        });
    }
    words.join(" ")
}

#[tokio::test]
async fn ids_come_from_the_server_or_the_client() {
    let (db, _, mut client) = open().await;
    let with_id = |watch_id| WatchCreateRequest {
        watch_id,
        ..watch("a", "")
    };
    assert_eq!(client.create(watch("a", "")).await, "0 @1 created");
    assert_eq!(client.create(with_id(1)).await, "1 @1 created");
    assert_eq!(client.create(watch("a", "")).await, "2 @1 created");
    assert_eq!(
        client.create(with_id(2)).await,
        "-1 @1 created canceled (mvcc: duplicate watch ID provided on the WatchStream)"
    );
    assert_eq!(client.create(with_id(-5)).await, "-5 @1 created");
    assert_eq!(client.cancel(1).await, "1 @1 canceled");
    assert_eq!(client.create(with_id(1)).await, "1 @1 created");
    // An unknown id has no answer.
    client.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 99 }));
    assert_eq!(client.cancel(-5).await, "-5 @1 canceled");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn ranges_are_those_of_etcd() {
    let (db, _, mut client) = open().await;
    let empty = "-1 @1 created canceled (mvcc: watcher range is empty)";
    assert_eq!(client.create(watch("b", "a")).await, empty);
    assert_eq!(client.create(watch("b", "b")).await, empty);
    let ranges = [
        ("b", ""),
        ("b", "c"),
        ("b", "bc"),
        ("b", "\0"),
        ("\0", "\0"),
        ("", ""),
        ("", "c"),
    ];
    for (id, (key, end)) in ranges.into_iter().enumerate() {
        assert_eq!(client.create(watch(key, end)).await, format!("{id} @1 created"));
    }
    let cases = [
        ("\0", vec![4, 5, 6]),
        ("a", vec![4, 6]),
        ("b", vec![0, 1, 2, 3, 4, 6]),
        ("bd", vec![1, 3, 4, 6]),
        ("c", vec![3, 4]),
    ];
    for (key, expected) in cases {
        db.put(key, "x").await.unwrap();
        let mut ids = Vec::new();
        for _ in &expected {
            ids.push(client.next().await.watch_id);
        }
        ids.sort_unstable();
        assert_eq!(ids, expected, "{key:?}");
    }
    assert!(client.is_silent());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_begins_in_the_past_now_or_in_the_future() {
    let (db, _, mut client) = open().await;
    for value in ["1", "2"] {
        db.put("k", value).await.unwrap();
    }
    let from = |start_revision| WatchCreateRequest {
        start_revision,
        ..watch("k", "")
    };
    assert_eq!(client.create(from(5)).await, "0 @3 created", "the future");
    assert_eq!(client.create(from(2)).await, "1 @3 created");
    assert_eq!(words(&client.next().await), "1 @3 k=1 2/2/1 k=2 2/3/2");
    assert_eq!(client.cancel(1).await, "1 @3 canceled");
    assert_eq!(
        client.create(from(-1)).await,
        "-1 @3 created canceled (etcdserver: mvcc: required revision has been compacted)"
    );
    // Progress at 3 would take the first watch back, so the request is dropped.
    client.ask_for_progress();
    assert!(client.is_silent());
    db.put("k", "3").await.unwrap();
    client.ask_for_progress();
    assert_eq!(
        words(&client.next().await),
        "-1 @4",
        "the first event is too early"
    );
    db.put("k", "4").await.unwrap();
    assert_eq!(words(&client.next().await), "0 @5 k=4 2/5/4");
    db.put("k", "5").await.unwrap();
    assert_eq!(words(&client.next().await), "0 @6 k=5 2/6/5");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn all_events_of_a_revision_come_together_and_pass_the_filters() {
    let (db, _, mut client) = open().await;
    let filtered = |filters: &[i32], prev_kv| WatchCreateRequest {
        filters: filters.to_vec(),
        prev_kv,
        ..watch("m", "n")
    };
    db.put("m1", "old").await.unwrap();
    let mut next = async |db: &Concord, filters: &[i32], prev_kv| {
        let id = client.create(filtered(filters, prev_kv)).await;
        assert!(id.ends_with("created"), "{id}");
        let put = |name, value: &str| key(name).put(value);
        let txn = db
            .txn()
            .then(put("m1", "new"))
            .then(put("m2", "x"))
            .then(put("z", "x"));
        txn.await.unwrap();
        db.txn().then(prefix("m").delete()).await.unwrap();
        client.ask_for_progress();
        let mut responses = Vec::new();
        loop {
            let response = client.next().await;
            if response.events.is_empty() {
                break;
            }
            responses.push(words(&response));
        }
        client.cancel(response_id(&id)).await;
        db.put("m1", "old").await.unwrap();
        responses.join(" | ")
    };
    assert_eq!(
        next(&db, &[], true).await,
        "0 @4 m1=new 2/3/2 was old m2=x 3/3/1 m1 deleted 4 was new m2 deleted 4 was x"
    );
    assert_eq!(next(&db, &[0], false).await, "1 @7 m1 deleted 7 m2 deleted 7");
    assert_eq!(next(&db, &[1, 77], false).await, "2 @9 m1=new 8/9/2 m2=x 9/9/1");
    assert_eq!(next(&db, &[0, 1], false).await, "");
    db.shutdown().await.unwrap();
}

fn response_id(words: &str) -> i64 {
    words.split(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn compaction_ends_a_watch_that_is_behind() {
    let (db, node, mut client) = open().await;
    let mut slow = Client::new(&node, &db);
    assert_eq!(slow.create(watch("k", "")).await, "0 @1 created");
    for value in ["1", "2", "3"] {
        db.put("k", value).await.unwrap();
    }
    db.compact(db.revision()).await.unwrap();
    let from = |start_revision| WatchCreateRequest {
        start_revision,
        ..watch("k", "")
    };
    let compacted = "0 @4 canceled compacted 4 (etcdserver: mvcc: required revision has been compacted)";
    assert_eq!(client.create(from(2)).await, "0 @4 created");
    assert_eq!(words(&client.next().await), compacted);
    assert_eq!(words(&slow.next().await), compacted);
    // The stream goes on. The change at the compacted revision itself is still there.
    assert_eq!(client.create(from(4)).await, "1 @4 created");
    assert_eq!(words(&client.next().await), "1 @4 k=3 2/4/3");
    let everything = WatchCreateRequest {
        start_revision: 4,
        ..watch("\0", "\0")
    };
    assert_eq!(client.create(everything).await, "2 @4 created");
    assert_eq!(words(&client.next().await), "2 @4 k=3 2/4/3");
    client.ask_for_progress();
    assert_eq!(words(&client.next().await), "-1 @4");
    db.put("k", "4").await.unwrap();
    for _ in 0..2 {
        assert!(words(&client.next().await).ends_with("@5 k=4 2/5/4"));
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_removes_the_default_bounds_of_the_history_and_no_others() {
    let (db, _, mut client) = open().await;
    let bounds = async || db.settings().await.unwrap().into_inner().compaction;
    client.create(watch("k", "")).await;
    let lifted = async {
        while bounds().await.keep_ms.is_some() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), lifted)
        .await
        .unwrap();
    let (mut chosen, kept) = (Settings::INITIAL, bounds().await);
    assert_eq!(
        (kept.keep_revisions, kept.keep_bytes),
        (None, chosen.compaction.keep_bytes)
    );
    chosen.compaction.keep_revisions = Some(7);
    db.configure(chosen).await.unwrap();
    client.create(watch("k", "")).await;
    db.put("other", "x").await.unwrap();
    assert_eq!(bounds().await, chosen.compaction);
    db.shutdown().await.unwrap();
}

fn all_from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        start_revision,
        ..watch("\0", "\0")
    }
}

#[tokio::test]
async fn a_watch_from_the_compaction_revision_receives_its_removals_in_their_order() {
    let (db, _, mut client) = open().await;
    let lease = db.lease_grant(Duration::from_secs(600)).await.unwrap().id;
    db.put("m", "x".repeat(5_000)).compress(false).await.unwrap();
    let txn = db
        .txn()
        .then(key("z").put("1").lease(lease))
        .then(key("m").delete());
    txn.then(key("a").put("2")).await.unwrap();
    db.compact(db.revision()).await.unwrap();
    assert_eq!(client.create(all_from(3)).await, "0 @3 created");
    assert_eq!(
        words(&client.next().await),
        "0 @3 z=1 3/3/1 m deleted 3 a=2 3/3/1"
    );
    let without_puts = WatchCreateRequest {
        filters: vec![FilterType::Noput.into()],
        ..all_from(3)
    };
    client.create(without_puts).await;
    assert_eq!(words(&client.next().await), "1 @3 m deleted 3");
    client.cancel(0).await;
    client.cancel(1).await;

    let ended = db.lease_revoke(lease).await.map(|_| db.revision()).unwrap();
    db.put("z", "again").await.unwrap();
    db.compact(ended).await.unwrap();
    client.create(all_from(4)).await;
    assert_eq!(words(&client.next().await), "2 @5 z deleted 4 z=again 5/5/1");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_cannot_start_at_the_revision_of_a_restore() {
    let (db, node, mut client) = open().await;
    db.put("a", "old").await.unwrap();
    let backup = db.backups().create().await.unwrap();
    db.put("a", "new").await.unwrap();
    let mut connected = Client::new(&node, &db);
    connected.create(all_from(0)).await;
    db.backups()
        .restore(&backup.name, RestoreOptions::default())
        .await
        .unwrap();
    let compacted = "0 @4 canceled compacted 5 (etcdserver: mvcc: required revision has been compacted)";
    assert_eq!(words(&connected.next().await), compacted);
    assert_eq!(client.create(all_from(4)).await, "0 @4 created");
    assert_eq!(words(&client.next().await), compacted);
    assert_eq!(client.create(all_from(5)).await, "1 @4 created");
    db.put("a", "next").await.unwrap();
    assert_eq!(words(&client.next().await), "1 @5 a=next 2/5/2");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn progress_is_never_before_the_start_of_a_watch() {
    let (db, node, _) = open().await;
    let node = node.progress_every(Duration::from_millis(10));
    let mut client = Client::new(&node, &db);
    for start_revision in [4, 0] {
        let request = WatchCreateRequest {
            start_revision,
            progress_notify: true,
            ..watch("k", "")
        };
        client.create(request).await;
    }
    client.ask_for_progress();
    for _ in 0..5 {
        assert_eq!(
            words(&client.next().await),
            "1 @1",
            "only the second watch has begun"
        );
    }
    db.put("other", "1").await.unwrap();
    db.put("other", "2").await.unwrap();
    while words(&client.next().await) != "0 @3" {}
    client.ask_for_progress();
    while words(&client.next().await) != "-1 @3" {}
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn progress_follows_all_events_before_it() {
    let (db, _, mut client) = open().await;
    client.ask_for_progress();
    assert_eq!(words(&client.next().await), "-1 @1", "without watches");
    for id in 0..50 {
        assert_eq!(client.create(watch("k", "")).await, format!("{id} @1 created"));
    }
    for _ in 0..20 {
        db.put("k", "x").await.unwrap();
        db.put("other", "x").await.unwrap();
        client.ask_for_progress();
        for _ in 0..50 {
            assert_eq!(client.next().await.events.len(), 1);
        }
        assert_eq!(words(&client.next().await), format!("-1 @{}", db.revision()));
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_quiet_watch_reports_its_progress_by_itself() {
    let (db, node, _) = open().await;
    let node = node.progress_every(Duration::from_millis(50));
    let mut client = Client::new(&node, &db);
    let notified = WatchCreateRequest {
        progress_notify: true,
        ..watch("k", "")
    };
    assert_eq!(client.create(watch("k", "")).await, "0 @1 created");
    assert_eq!(client.create(notified).await, "1 @1 created");
    assert_eq!(words(&client.next().await), "1 @1");
    db.put("other", "x").await.unwrap();
    while words(&client.next().await) != "1 @2" {}
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_large_revision_is_one_response_unless_the_client_takes_parts() {
    let (db, _, mut client) = open().await;
    let parts = WatchCreateRequest {
        fragment: true,
        ..watch("k", "l")
    };
    client.create(watch("k", "l")).await;
    client.create(parts).await;
    client.create(watch("k3", "")).await;
    // More events than a page of the watcher has.
    let many = (0..25).map(|part| {
        (0..100).fold(db.txn(), |txn, place| {
            txn.then(key(format!("k{part}:{place}")).put("x"))
        })
    });
    for txn in many {
        txn.await.unwrap();
        for _ in 0..2 {
            let response = client.next().await;
            assert_eq!((response.events.len(), response.fragment), (100, false));
        }
    }
    db.txn().then(prefix("k").delete()).await.unwrap();
    for _ in 0..2 {
        let response = client.next().await;
        assert_eq!((response.events.len(), response.fragment), (2_500, false));
    }
    // More bytes than etcd puts into one response.
    let large = "x".repeat(900 << 10);
    let txn = (0..7).fold(db.txn(), |txn, place| {
        txn.then(key(format!("k{place}")).put(large.as_str()))
    });
    txn.compress(false).await.unwrap();
    let mut seen = Vec::new();
    while seen.len() < 6 {
        let response = client.next().await;
        seen.push((response.watch_id, response.events.len(), response.fragment));
    }
    let at = seen.iter().position(|(id, ..)| *id == 1).unwrap();
    let parts = [(1, 2, true), (1, 2, true), (1, 2, true), (1, 1, false)];
    assert_eq!(seen[at..at + 4], parts, "{seen:?}");
    assert!(seen.contains(&(0, 7, false)) && seen.contains(&(2, 1, false)));
    db.shutdown().await.unwrap();
}

/// The page with the event is full, and the rest of the revision has no events for the watch.
#[tokio::test]
async fn a_large_event_is_delivered_before_other_changes_of_its_revision() {
    let large = "x".repeat(3 << 20);
    for (fragment, expected) in [
        (false, vec![(1, false)]),
        // The client puts the parts together when it has the last one.
        (true, vec![(1, true), (0, false)]),
    ] {
        let (db, _, mut client) = open().await;
        let request = WatchCreateRequest {
            fragment,
            ..watch("k", "")
        };
        client.create(request).await;
        let txn = db.txn().then(key("k").put(large.as_str()));
        txn.then(key("z").put("x")).compress(false).await.unwrap();
        for part in expected {
            let response = client.next().await;
            assert_eq!((response.events.len(), response.fragment), part);
        }
        db.shutdown().await.unwrap();
    }
}

/// A stream that is not read does not hold back another one, and keeps nothing but its position.
#[tokio::test]
async fn a_client_that_does_not_read_holds_back_only_itself() {
    let (db, node, mut client) = open().await;
    let mut silent = Client::new(&node, &db);
    silent.create(watch("k", "")).await;
    client.create(watch("k", "")).await;
    for round in 0..3_000 {
        db.put("k", round.to_string()).await.unwrap();
        assert_eq!(client.next().await.events.len(), 1);
    }
    let mut events = 0;
    while events < 3_000 {
        events += silent.next().await.events.len();
    }
    assert!(silent.is_silent());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn rights_are_checked_when_a_watch_begins_and_while_it_is_open() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let node = Node::new(db.clone());
    let token = db.create_token().role("viewer").await.unwrap();
    let mut client = Client::new(&node, &db.as_principal(token.secret.expose()));
    let created = client.create(watch("a", "b")).await;
    assert!(created.ends_with("created"), "{created}");
    db.put("a", "x").await.unwrap();
    assert_eq!(client.next().await.events.len(), 1);
    db.revoke_token(&token.id.to_string()).await.unwrap();
    // The Go client logs in again if the reason of a new watch is exactly this.
    let refused = "canceled (rpc error: code = Unauthenticated desc = etcdserver: invalid auth token)";
    let canceled = words(&client.next().await);
    assert!(canceled.ends_with(refused), "{canceled}");
    let created = client.create(watch("a", "b")).await;
    assert!(
        created.starts_with("-1 ") && created.ends_with(refused),
        "{created}"
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_stream_ends_without_a_leader_only_if_its_client_wants_that() {
    let cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let db = cluster.node(follower);
    let node = Node::new(db.clone()).election_timeout(Duration::from_millis(200));
    let mut metadata = MetadataMap::new();
    metadata.insert("hasleader", "true".parse().unwrap());
    let (_requests, received) = unbounded();
    let end = node.leadership().stream_end(&metadata).unwrap();
    let mut strict = Responses::<Requests>::new(&node, db.clone(), received, end);
    let mut patient = Client::new(&node, db);
    patient.create(watch("k", "")).await;
    cluster.partition(&[follower]);
    let ended = strict.next().await.unwrap().unwrap_err();
    assert_eq!(
        (ended.code(), ended.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
    assert!(strict.next().await.is_none());
    let refused = node.leadership().stream_end(&metadata).err().unwrap();
    assert_eq!(refused.message(), "etcdserver: no leader");
    assert!(patient.is_silent());
    cluster.heal();
    cluster.node(leader).put("k", "x").await.unwrap();
    assert_eq!(patient.next().await.events.len(), 1);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_long_key_can_be_watched() {
    let (db, _, mut client) = open().await;
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    assert!(
        db.service()
            .node()
            .supports(concord_core::MachineVersion::FOURTH, deadline)
            .await
    );
    let key = concord_core::Key::long("k".repeat(2_000)).unwrap();
    let request = WatchCreateRequest {
        key: key.clone().into_bytes(),
        ..WatchCreateRequest::default()
    };
    assert!(client.create(request).await.ends_with("created"));
    let put = concord_core::Command::Put {
        key,
        value: concord_core::Value::text("v").into(),
        lifetime: concord_core::Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    crate::kv::submit(&db, put, db.request_timeout()).await.unwrap();
    assert!(words(&client.next().await).contains("kk=v"));
    db.shutdown().await.unwrap();
}
