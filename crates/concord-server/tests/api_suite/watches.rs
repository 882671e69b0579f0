//! Watches: every change once and in order, also across reconnects, restarts and a new leader.

use std::time::Duration;

use concord_kv::watch::{ChangeKind, Position, WatchEvent};
use concord_kv::{Concord, Config, Revision, Watcher};
use serde_json::{Value as Json, json};

use crate::api_suite::cases::{get, put, refusal, shown};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::json::Sse;
use crate::api_suite::patience::PATIENCE;
use crate::api_suite::wire::send;

/// Returns the next events, which must end with a revision.
pub(crate) async fn take(watcher: &mut Watcher, count: usize) -> Vec<WatchEvent> {
    let mut events = Vec::new();
    while events.len() < count {
        let batch = tokio::time::timeout(PATIENCE, watcher.next()).await;
        let batch = batch.unwrap().unwrap().unwrap();
        assert!(batch.is_complete());
        events.extend(batch.events);
    }
    assert_eq!(events.len(), count);
    events
}

/// Returns events as `KIND KEY VALUE was PREVIOUS`.
pub(crate) fn told(events: &[WatchEvent]) -> Vec<String> {
    let told = |event: &WatchEvent| {
        let value = event
            .record
            .as_ref()
            .map(|record| format!(" {}", shown(&record.value)));
        let previous = event
            .previous
            .as_ref()
            .map(|record| format!(" was {}", shown(&record.value)));
        let (value, previous) = (value.unwrap_or_default(), previous.unwrap_or_default());
        format!("{} {}{value}{previous}", event.kind.name(), event.key)
    };
    events.iter().map(told).collect()
}

/// D-EVT-1, D-EVT-2, D-EVT-5: a watch reports every committed change, expiry included, with its key, its revision and
/// both values. It reports no rejected writes and no reads.
pub(crate) async fn a_watch_receives_every_change_and_nothing_else(db: &Concord, other: &Concord) {
    let mut watcher = other.watch().prefix("t:").with_previous().await.unwrap();
    let first = put(db, "t:a", 1).await.get();
    put(db, "elsewhere", 0).await;
    get(db, "t:a").await;
    db.increment("t:a", 2).await.unwrap();
    put(db, "t:text", "x").await;
    assert_eq!(refusal(db.increment("t:text", 1).await).code(), "invalid_value");
    refusal(db.persist("t:absent").await);
    db.delete("t:absent").await.unwrap();
    db.delete("t:a").await.unwrap();
    db.put("t:brief", json!([]))
        .ttl(Duration::from_millis(50))
        .await
        .unwrap();
    let events = take(&mut watcher, 6).await;
    let expected = [
        "put t:a 1",
        "put t:a 3 was 1",
        r#"put t:text "x""#,
        "delete t:a was 3",
        "put t:brief []",
        "expire t:brief was []",
    ];
    assert_eq!(told(&events), expected);
    let revisions = events.iter().map(|event| event.revision.get() - first);
    assert_eq!(revisions.collect::<Vec<_>>(), [0, 2, 3, 4, 5, 6]);
}

/// D-EVT-3: each watcher receives all events that match its own filter.
pub(crate) async fn each_watcher_gets_what_its_filter_lets_through(db: &Concord, other: &Concord) {
    let all = ["put p:a 1", "put p:b 1", "put p:c 1", "delete p:b", "put p:z 1"];
    let (puts, ends) = ([ChangeKind::Put], [ChangeKind::Delete, ChangeKind::Expire]);
    let mut watchers = Vec::new();
    for (watch, places) in [
        (other.watch().key("p:b"), &[1, 3][..]),
        (other.watch().prefix("p:"), &[0, 1, 2, 3, 4]),
        (other.watch().prefix("p:"), &[0, 1, 2, 3, 4]),
        (other.watch().between("p:b", "p:d"), &[1, 2, 3]),
        (other.watch().glob("p*:?").kinds(&puts), &[0, 1, 2, 4]),
        (other.watch().glob("*:c"), &[2]),
        (other.watch().pattern("^p.*:[bz]$").kinds(&puts), &[1, 4]),
        (other.watch().pattern(":[^abz]"), &[2]),
        (other.watch().prefix("p:").kinds(&ends), &[3]),
    ] {
        watchers.push((watch.await.unwrap(), places));
    }
    for key in ["p:a", "p:b", "p:c"] {
        put(db, key, 1).await;
    }
    db.delete("p:b").await.unwrap();
    put(db, "p:z", 1).await;
    for (mut watcher, places) in watchers {
        let expected: Vec<_> = places.iter().map(|place| all[*place]).collect();
        assert_eq!(
            told(&take(&mut watcher, places.len()).await),
            expected,
            "{watcher:?}"
        );
    }
}

/// A watch reports past and future changes in one stream. D-V3-4: one from a compacted revision is rejected. A position
/// ahead of the cluster belongs to another cluster, or to a time before a restore: waiting for it would miss changes.
pub(crate) async fn a_watch_begins_at_any_revision_of_the_history(db: &Concord, other: &Concord) {
    let [first, second, third] = [
        put(db, "k", 1).await,
        put(db, "k", 2).await,
        put(db, "k", 3).await,
    ];
    let from = |revision| other.watch().key("k").from_revision(revision);
    let ahead = refusal(from(third.next().next()).await);
    assert_eq!(
        (ahead.code(), ahead.current_revision()),
        ("future_revision", Some(third))
    );
    let mut watchers = Vec::new();
    let after_first = other.watch().after(Position::behind(first));
    for watch in [from(first), after_first, from(third), from(third.next())] {
        watchers.push(watch.await.unwrap());
    }
    put(db, "k", 4).await;
    let all = ["put k 1", "put k 2", "put k 3", "put k 4"];
    for (skipped, watcher) in watchers.iter_mut().enumerate() {
        assert_eq!(told(&take(watcher, 4 - skipped).await), all[skipped..]);
    }

    other.compact(second).await.unwrap();
    other.get("k").await.unwrap();
    for revision in [first, second] {
        let refused = refusal(from(revision).await);
        assert_eq!(
            (refused.code(), refused.compact_revision()),
            ("compacted", Some(second))
        );
    }
    let mut kept = from(third).with_previous().await.unwrap();
    assert_eq!(told(&take(&mut kept, 1).await), ["put k 3 was 2"]);
}

/// Counts up a key, some of it while a leader changes; each number is one revision.
async fn count_up(db: Concord, key: &'static str, from: i64, upto: i64) {
    for number in from..=upto {
        // Its session applies it once, through whichever leader, so only time can run out.
        loop {
            let done = db.put(key, number.to_string()).timeout(PATIENCE).await;
            match done {
                Ok(_) => break,
                Err(error) if error.kind().is_retryable() => {}
                Err(error) => panic!("{error:?}"),
            }
        }
    }
}

/// Checks that a watcher saw each number of a counted key once and in order.
fn assert_counted(events: &[WatchEvent], upto: i64) {
    let numbers = events
        .iter()
        .map(|event| event.record.as_ref().unwrap().text().unwrap());
    assert!(numbers.map(|number| number.parse::<i64>().unwrap()).eq(1..=upto));
    assert!(events.is_sorted_by(|one, next| one.revision < next.revision));
}

/// D-EVT-2: watchers of every node see every change, once and in order, across a change of the leader
/// and across reconnects to other nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_tells_everything_once_across_reconnects_and_a_new_leader() {
    const NUMBERS: i64 = 120;
    let cluster = Cluster::start(3).await;
    let mut fixed = Vec::new();
    for place in 0..3 {
        fixed.push(cluster.node(place).watch().key("count").await.unwrap());
    }
    let urls: Vec<String> = (0..3).map(|place| cluster.url(place)).collect();
    let roaming = tokio::spawn(async move {
        let (mut values, mut last_id) = (Vec::<Json>::new(), "0".to_owned());
        // Another node after every seven events, each with the last id of the one before.
        for url in urls.iter().cycle() {
            let mut sse = Sse::open(url, "watch?key=count", Some(&last_id)).await;
            for _ in 0..7 {
                values.push(sse.news().await.1["events"][0]["value"].take());
                if values.len() == usize::try_from(NUMBERS).unwrap() {
                    return values;
                }
            }
            last_id = sse.last_id;
        }
        unreachable!("the urls are cycled")
    });
    let writing = tokio::spawn(count_up(cluster.node(1).clone(), "count", 1, NUMBERS));
    let term = cluster.node(0).status().unwrap().term;
    cluster.move_leadership(None).await;
    writing.await.unwrap();
    assert!(
        cluster.node(0).status().unwrap().term > term,
        "another leader was elected"
    );
    for watching in &mut fixed {
        assert_counted(&take(watching, usize::try_from(NUMBERS).unwrap()).await, NUMBERS);
    }
    let all: Vec<String> = (1..=NUMBERS).map(|number| number.to_string()).collect();
    assert_eq!(roaming.await.unwrap(), all);
    cluster.stop().await;
}

/// D-EVT-4, D-V3-3: a watcher that does not read receives every event later: no buffer limit drops events.
#[tokio::test]
async fn a_slow_watcher_misses_nothing() {
    const NUMBERS: i64 = 3_000;
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let mut slow = db.watch().key("count").await.unwrap();
    for number in 1..=NUMBERS {
        db.put("count", number.to_string()).await.unwrap();
    }
    let status = db.watchers().unwrap().pop().unwrap();
    assert_eq!(
        (status.events, status.lag),
        (0, 3_000),
        "nothing was taken on its behalf"
    );
    assert_counted(&take(&mut slow, 3_000).await, NUMBERS);
    let status = db.watchers().unwrap().pop().unwrap();
    assert_eq!((status.events, status.lag), (3_000, 0));
    assert_eq!(status.revision, db.revision());
    cluster.stop().await;
}

/// D-V3-4: a watcher that falls behind compaction receives an error with the revision to continue from. An idle watcher
/// without pending events does not.
#[tokio::test]
async fn compaction_ends_watches_that_are_behind_and_no_others() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let mut behind = db.watch().key("busy").await.unwrap();
    let mut idle = db.watch().key("quiet").await.unwrap();
    for number in 0..10 {
        db.put("busy", number.to_string()).await.unwrap();
    }
    // The node moves an idle watcher when it looks for the watchers of a change. That must happen before the compaction.
    let mut last = db.watch().key("mark").await.unwrap();
    let (woken, written) = tokio::join!(biased; last.next(), db.put("mark", "").into_future());
    assert_eq!(woken.unwrap().unwrap().revision, written.unwrap().revision);
    let compacted = db.compact(db.revision()).await.unwrap();
    let error = behind.next().await.unwrap().unwrap_err();
    assert_eq!(
        (error.code(), error.compact_revision()),
        ("compacted", Some(compacted))
    );
    let restart = error.number("restart_revision").unwrap();
    assert!(behind.next().await.is_none(), "an error is the last item");

    let last = db.put("busy", "last").await.unwrap().revision;
    let mut again = db
        .watch()
        .key("busy")
        .from_revision(Revision::new(restart))
        .await
        .unwrap();
    assert_eq!(again.next().await.unwrap().unwrap().revision, last);
    db.put("quiet", "word").await.unwrap();
    assert_eq!(idle.next().await.unwrap().unwrap().events.len(), 1);
    cluster.stop().await;
}

/// D-V3-4: after a restart, a watch from the last position misses no change and repeats none.
#[tokio::test]
async fn a_watch_goes_on_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    let mut watcher = db.watch().prefix("k").await.unwrap();
    db.put("k1", "1").await.unwrap();
    db.put("k2", "2").await.unwrap();
    let position: Position = watcher.next().await.unwrap().unwrap().position;
    db.put("other", "3").await.unwrap();
    db.shutdown().await.unwrap();
    let mut ended = Vec::new();
    while let Some(item) = watcher.next().await {
        ended.push(
            item.map(|batch| batch.events[0].key.to_string())
                .map_err(|error| error.code()),
        );
    }
    assert_eq!(ended.last(), Some(&Err("shutting_down")));
    drop((watcher, db));

    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    let mut watcher = db.watch().prefix("k").after(position).await.unwrap();
    db.put("k4", "4").await.unwrap();
    let mut keys = Vec::new();
    for _ in 0..2 {
        keys.push(watcher.next().await.unwrap().unwrap().events[0].key.to_string());
    }
    assert_eq!(keys, ["k2", "k4"]);
    db.shutdown().await.unwrap();
}

/// A node that stops ends its streams with an error, and does not wait for them.
#[tokio::test]
async fn a_stopping_node_ends_its_streams_with_an_error() {
    let cluster = Cluster::start(1).await;
    let mut sse = Sse::open(&cluster.url(0), "watch?prefix=k", None).await;
    let (first, _) = sse.message().await.unwrap();
    assert_eq!(first, "progress", "the first event says where it begins");
    let polling = tokio::spawn({
        let url = cluster.url(0);
        async move { send(&url, "GET", "/api/v1/watch?prefix=k&wait=10m", "", b"").await }
    });
    let db = cluster.node(0).clone();
    while db.watchers().unwrap().len() < 2 {
        tokio::task::yield_now().await;
    }
    let stopping = tokio::spawn(async move { db.shutdown().await });
    let (name, last) = sse.message().await.unwrap();
    assert_eq!(
        (name.as_str(), last["error"]["code"].as_str().unwrap()),
        ("error", "shutting_down")
    );
    assert!(sse.message().await.is_none());
    assert_eq!(polling.await.unwrap().code(), "shutting_down");
    tokio::time::timeout(Duration::from_secs(8), stopping)
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    let refused = cluster
        .node(0)
        .watch()
        .from_revision(Revision::new(2))
        .await
        .unwrap_err();
    assert_eq!(refused.code(), "shutting_down");
}

#[tokio::test]
async fn a_watch_is_closed_when_its_client_is_gone() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let sse = Sse::open(&cluster.url(0), "watch?prefix=k", None).await;
    let listed = send(&cluster.url(0), "GET", "/api/v1/watches", "", b"")
        .await
        .json();
    assert_eq!(listed["data"]["count"], 1);
    assert_eq!(listed["data"]["watches"][0]["selector"], "prefix k");
    drop(sse);
    while !db.watchers().unwrap().is_empty() {
        tokio::task::yield_now().await;
    }
    let dropped = db.watch().await.unwrap();
    assert_eq!(db.watchers().unwrap().len(), 1);
    drop(dropped);
    assert!(db.watchers().unwrap().is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn no_more_watches_than_allowed_are_open_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path()).watches_max(2))
        .await
        .unwrap();
    let first = db.watch().key("a").await.unwrap();
    let _second = db.watch().key("b").await.unwrap();
    assert_eq!(db.watch().key("c").await.unwrap_err().code(), "overloaded");
    drop(first);
    let mut third = db.watch().key("c").await.unwrap();
    db.put("c", "1").await.unwrap();
    assert_eq!(third.next().await.unwrap().unwrap().events.len(), 1);
    db.shutdown().await.unwrap();
}

/// A progress notification means that all events up to its revision were delivered (I16: it never goes back).
#[tokio::test]
async fn progress_is_reported_while_there_are_no_events() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let interval = Duration::from_millis(100);
    let mut watcher = db.watch().key("quiet").progress(interval).await.unwrap();
    let mut revisions = vec![watcher.position().revision()];
    for _ in 0..3 {
        let written = db.put("busy", "x").await.unwrap().revision;
        // After a slow put, a report is due before the hub has seen that write.
        while revisions.last() < Some(&written) {
            let batch = watcher.next().await.unwrap().unwrap();
            assert!(batch.is_progress());
            revisions.push(batch.revision);
            assert!(revisions.len() < 100, "{revisions:?} do not reach {written}");
        }
    }
    assert!(revisions.is_sorted());
    let word = db.put("quiet", "word").await.unwrap().revision;
    let mut batch = watcher.next().await.unwrap().unwrap();
    while batch.is_progress() {
        assert!(batch.revision < word);
        batch = watcher.next().await.unwrap().unwrap();
    }
    assert_eq!(batch.revision, word);
    // Dropping a wait in the middle loses nothing.
    for _ in 0..3 {
        let _ = futures::poll!(Box::pin(watcher.next()));
    }
    let word = db.put("quiet", "again").await.unwrap().revision;
    loop {
        let batch = watcher.next().await.unwrap().unwrap();
        if !batch.is_progress() {
            assert_eq!(batch.revision, word);
            break;
        }
    }
    cluster.stop().await;
}

/// Each poll continues at the position of the one before, also if that one had no events.
#[tokio::test]
async fn long_polls_follow_one_another_without_a_gap() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), cluster.url(0));
    let poll = async |query: &str| {
        let target = format!("/api/v1/watch?prefix=p&{query}");
        send(&url, "GET", &target, "", b"").await.json()["data"].clone()
    };
    let nothing = poll("wait=1ms").await;
    assert_eq!(nothing["events"], json!([]));
    for number in 0..5 {
        db.put(format!("p{number}"), "x").await.unwrap();
    }
    let position = nothing["position"].as_str().unwrap().to_owned();
    let all = poll(&format!("after={position}&wait=10s")).await;
    assert_eq!(all["events"].as_array().unwrap().len(), 5);
    assert_eq!(all["events"][0]["event"], "put");
    let query = format!("after={}&wait=30s", all["position"].as_str().unwrap());
    let waiting = poll(&query);
    let (answer, _) = tokio::join!(waiting, async { db.delete("p0").await.unwrap() });
    assert_eq!(answer["events"][0]["event"], "delete");
    assert_eq!(answer["revision"], answer["events"][0]["mod_revision"]);
    cluster.stop().await;
}

#[tokio::test]
async fn wrong_parameters_of_a_watch_are_named() {
    let cluster = Cluster::start(1).await;
    let url = cluster.url(0);
    let long = format!("key={}", "k".repeat(1025));
    for (query, code, word) in [
        ("key=", "invalid_key", "empty"),
        (long.as_str(), "invalid_key", "1025"),
        ("key=a&prefix=b", "invalid_request", "only one"),
        ("glob=", "invalid_request", "glob"),
        ("glob=a%5C", "invalid_request", "glob"),
        ("pattern=(", "invalid_request", "pattern"),
        ("pattern=(a%7B999%7D)%7B999%7D", "invalid_request", "pattern"),
        ("pattern=a&prefix=b", "invalid_request", "only one"),
        ("start=b&end=a", "invalid_request", "between"),
        ("events=put,created", "invalid_request", "created"),
        ("events=", "invalid_request", "events"),
        ("from_revision=0", "invalid_request", "from_revision"),
        ("from_revision=x", "invalid_request", "from_revision"),
        ("after=1.", "invalid_request", "after"),
        ("after=1&from_revision=1", "invalid_request", "from_revision"),
        ("wait=0s", "invalid_request", "wait"),
        ("wait=11m", "invalid_request", "wait"),
        ("progress=1ms", "invalid_request", "progress"),
        ("progress=1s&wait=1s", "invalid_request", "progress"),
        ("timeout=0", "invalid_request", "timeout"),
        ("prefx=a", "invalid_request", "prefx"),
    ] {
        let reply = send(&url, "GET", &format!("/api/v1/watch?{query}"), "", b"").await;
        assert_eq!((reply.status, reply.code().as_str()), (400, code), "{query}");
        let message = reply.json()["error"]["message"].as_str().unwrap().to_owned();
        assert!(message.contains(word), "{query}: {message}");
    }
    let reply = send(&url, "GET", "/api/v1/watch?wait=1s", "last-event-id: x", b"").await;
    assert_eq!((reply.status, reply.code().as_str()), (400, "invalid_request"));
    cluster.stop().await;
}
