//! Internal properties: which watchers are woken, how much memory they hold, and that no mark is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use concord_core::ids::Revision;
use concord_core::view::ChangeKind;
use futures::Stream as _;
use tempfile::TempDir;

use crate::{Concord, Config, Watcher, limits};

async fn open() -> (Concord, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Concord::open(Config::at(dir.path())).await.unwrap(), dir)
}

#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// A write wakes only the watchers of its key, however many others wait.
#[tokio::test]
async fn only_those_concerned_are_woken() {
    let (db, _dir) = open().await;
    let mut waiting = Vec::new();
    for number in 0..200 {
        let watch = if number % 2 == 0 {
            db.watch().key(format!("key:{number}"))
        } else {
            db.watch().prefix(format!("prefix:{number}:"))
        };
        let (mut watcher, count) = (watch.await.unwrap(), Arc::new(Count::default()));
        let waker = Waker::from(Arc::clone(&count));
        let polled = std::pin::Pin::new(&mut watcher).poll_next(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        waiting.push((watcher, count));
    }
    let mut heard = db.watch().prefix("key:8").await.unwrap();
    for key in ["key:8", "key:8:more", "key:8"] {
        db.put(key, "x").await.unwrap();
        // When the next event arrives, all wakes for the previous one are done.
        heard.next().await.unwrap().unwrap();
    }
    let woken: Vec<usize> = (0..200)
        .filter(|number| waiting[*number].1.0.load(Ordering::SeqCst) > 0)
        .collect();
    assert_eq!(woken, [8]);
    db.shutdown().await.unwrap();
}

/// D-EVT-4: a watcher holds at most one page of the changes that it has not delivered.
#[tokio::test]
async fn a_watcher_holds_one_page_at_most() {
    let (db, _dir) = open().await;
    let mut many = db.watch().prefix("many").await.unwrap();
    let mut large = db.watch().prefix("large").await.unwrap();
    for number in 0..limits::WATCH_PAGE_EVENTS + 500 {
        db.put(format!("many:{number}"), "x").await.unwrap();
    }
    let value = "x".repeat(limits::WATCH_PAGE_BYTES / 2 + 1);
    for number in 0..6 {
        db.put(format!("large:{number}"), value.as_str()).await.unwrap();
    }
    many.next().await.unwrap().unwrap();
    assert_eq!(many.local().unwrap().held(), limits::WATCH_PAGE_EVENTS - 1);
    large.next().await.unwrap().unwrap();
    assert_eq!(large.local().unwrap().held(), 1);
    db.shutdown().await.unwrap();
}

/// Returns the address in memory of the next value that a watcher delivers.
async fn value_of_next(watcher: &mut Watcher) -> *const u8 {
    let batch = watcher.next().await.unwrap().unwrap();
    let [event] = &batch.events[..] else {
        panic!("one event: {batch:?}")
    };
    event.record.as_ref().unwrap().value.bytes().as_ptr()
}

/// Watchers of the same filter share the pages that one of them has read, and other watchers do not. A value with a
/// thousand watchers is decompressed once.
#[tokio::test]
async fn watchers_of_one_filter_share_what_is_read() {
    let (db, _dir) = open().await;
    let value = "a value that is worth packing ".repeat(1_000);
    let mut alike = Vec::new();
    for _ in 0..10 {
        alike.push(db.watch().key("k").await.unwrap());
    }
    let mut with_previous = db.watch().key("k").with_previous().await.unwrap();
    let mut puts = db.watch().key("k").kinds(&[ChangeKind::Put]).await.unwrap();
    for round in 0..2 {
        db.put("k", value.as_str()).await.unwrap();
        let shared = value_of_next(&mut alike[0]).await;
        for watcher in &mut alike[1..] {
            assert_eq!(value_of_next(watcher).await, shared, "one copy, round {round}");
        }
        assert_ne!(value_of_next(&mut puts).await, shared, "another filter");
        let batch = with_previous.next().await.unwrap().unwrap();
        assert_eq!(batch.events[0].previous.is_some(), round > 0);
        assert_eq!(
            alike[0].local().unwrap().held(),
            0,
            "an idle watcher holds no page"
        );
    }
    db.shutdown().await.unwrap();
}

/// Without watchers, no task inspects the writes.
#[tokio::test]
async fn routing_ends_with_the_last_watcher_and_begins_with_the_next() {
    let (db, _dir) = open().await;
    for round in 0..3 {
        let mut watcher = db.watch().key("k").await.unwrap();
        db.put("k", "x").await.unwrap();
        assert_eq!(watcher.next().await.unwrap().unwrap().events.len(), 1, "{round}");
        assert!(db.service().is_routing());
        drop(watcher);
        db.put("k", "y").await.unwrap();
        while db.service().is_routing() {
            tokio::task::yield_now().await;
        }
        db.put("k", "z").await.unwrap();
    }
    db.shutdown().await.unwrap();
}

/// Two watchers of one key do not take events from each other (D-EVT-3). The next write also reaches a watcher that was
/// never polled.
#[tokio::test]
async fn watchers_that_were_never_polled_are_not_forgotten() {
    let (db, _dir) = open().await;
    let mut first = db.watch().key("k").await.unwrap();
    let second = db.watch().key("k").await.unwrap();
    db.put("k", "1").await.unwrap();
    assert_eq!(first.next().await.unwrap().unwrap().events.len(), 1);
    let waiting = tokio::spawn(async move {
        let mut second = second;
        let one = second.next().await.unwrap().unwrap();
        let two = second.next().await.unwrap().unwrap();
        (one.events.len(), two.events.len())
    });
    db.put("k", "2").await.unwrap();
    assert_eq!(waiting.await.unwrap(), (1, 1));
    let mut nothing = db.watch().key("other").await.unwrap();
    let polled = std::pin::Pin::new(&mut nothing).poll_next(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(polled, Poll::Pending));
    db.shutdown().await.unwrap();
}

/// A watch that begins at a later revision omits the changes before it, and knows that it has missed none.
#[tokio::test]
async fn a_watch_can_wait_for_its_first_revision() {
    let (db, _dir) = open().await;
    let start = Revision::new(4);
    let refused = db.watch().from_revision(start).await.unwrap_err();
    assert_eq!(refused.kind(), crate::ErrorKind::FutureRevision);
    let mut later = db.watch().from_revision(start).wait_for_start().await.unwrap();
    for revision in 2..6 {
        db.put("k", "x").await.unwrap();
        let current = Revision::new(revision);
        later.routed(current).await;
        let next = std::pin::Pin::new(&mut later).poll_next(&mut Context::from_waker(Waker::noop()));
        match next {
            Poll::Ready(Some(Ok(batch))) => assert!(batch.revision == current && current >= start),
            Poll::Ready(_) => panic!("the watch has ended"),
            Poll::Pending => assert!(current < start, "revision {current} is missing"),
        }
        assert_eq!(later.complete(), Some(current));
    }
    db.shutdown().await.unwrap();
}
