//! Events that a program receives, and the limits of its functions' effect on the node. D-TST-2: tested with events on.

use std::sync::mpsc::{Receiver, channel};

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Role;
use crate::limits;

use crate::telemetry::*;
use crate::{Concord, Config, Error};

/// Opens a node whose events arrive through a channel.
async fn node(directory: &std::path::Path) -> (Concord, Receiver<Event>) {
    let (sender, events) = channel();
    let sender = parking_lot::Mutex::new(sender);
    let config = Config::at(directory).on_event(move |_, event| {
        // The test may have ended.
        let _ = sender.lock().send(event.clone());
    });
    (Concord::open(config).await.unwrap(), events)
}

/// Waits for an event.
fn next<T>(events: &Receiver<Event>, found: impl Fn(&Event) -> Option<T>) -> T {
    loop {
        let event = events
            .recv_timeout(Duration::from_secs(30))
            .expect("the event comes");
        if let Some(found) = found(&event) {
            return found;
        }
    }
}

/// Waits for an event that matches a pattern.
macro_rules! expect_event {
    ($events:expr, $pattern:pat) => {
        next(&$events, |event| matches!(event, $pattern).then_some(()))
    };
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_receives_events_of_writes_and_reads() {
    let directory = tempfile::tempdir().unwrap();
    let (db, events) = node(directory.path()).await;
    db.put("secret-key", "secret-value")
        .ttl(Duration::from_secs(3_600))
        .await
        .unwrap();
    expect_event!(
        events,
        Event::Write {
            operation: "put",
            result: "ok",
            items: 1,
            has_ttl: true,
            has_condition: false,
            ..
        }
    );
    db.touch("secret-key", Duration::from_millis(1)).await.unwrap();
    expect_event!(events, Event::Expired { keys: 1, .. });
    db.touch("absent", Duration::from_secs(1)).await.unwrap_err();
    expect_event!(
        events,
        Event::Write {
            operation: "touch",
            result: "not_found",
            ..
        }
    );
    db.get("secret-key").await.unwrap();
    expect_event!(
        events,
        Event::Read {
            operation: "get",
            result: "ok",
            ..
        }
    );
    db.shutdown().await.unwrap();
    expect_event!(events, Event::Stopping);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_receives_events_of_other_actions() {
    let directory = tempfile::tempdir().unwrap();
    let (db, events) = node(directory.path()).await;
    expect_event!(
        events,
        Event::Standing {
            role: Role::Leader,
            ..
        }
    );
    let watcher = db.watch().await.unwrap();
    expect_event!(events, Event::WatchOpened);
    drop(watcher);
    expect_event!(events, Event::WatchClosed);
    db.put("k", "v").await.unwrap();
    db.snapshot().await.unwrap();
    expect_event!(events, Event::SnapshotCreated { file_bytes: 1.., .. });
    db.backups().create().await.unwrap();
    expect_event!(
        events,
        Event::Administered {
            action: "backup",
            result: "ok",
            ..
        }
    );
    expect_event!(events, Event::BackupCreated { file_bytes: 1.., .. });
    // The status is reported every ten seconds, so a second one follows.
    expect_event!(
        events,
        Event::Status {
            members: 1,
            keys: 1,
            ..
        }
    );
    db.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn applied_entries_are_reported_and_events_contain_no_data() {
    let directory = tempfile::tempdir().unwrap();
    let (db, events) = node(directory.path()).await;
    db.put("secret-key", "secret-value").await.unwrap();
    next(&events, |event| {
        assert!(!format!("{event:?}").contains("secret"), "{event:?}");
        let applied = matches!(
            event,
            Event::Applied {
                // The entry may also contain the upgrade of the machine version of a new cluster.
                requests: 1..,
                is_own: true,
                ..
            }
        );
        applied.then_some(())
    });
    db.shutdown().await.unwrap();
}

/// A function that blocks loses events, which are counted, and has no other effect.
#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_blocks_delays_no_request() -> Result<(), Error> {
    let directory = tempfile::tempdir().unwrap();
    let (release, stuck) = channel::<()>();
    let (sender, lost) = channel();
    let hands = parking_lot::Mutex::new((stuck, sender));
    let config = Config::at(directory.path()).on_event(move |_, event| {
        let (stuck, sender) = &*hands.lock();
        if let Event::Lost { events } = event {
            // The test may have ended.
            let _ = sender.send(*events);
        }
        // Blocks until the test releases it, and never again after that.
        let _ = stuck.recv();
    });
    let db = Concord::open(config).await.unwrap();
    for _ in 0..limits::TELEMETRY_QUEUE_EVENTS + 10 {
        // Each read emits an event and does not involve consensus.
        db.get("k").eventual().await?;
    }
    db.put("k", "v").await?;
    drop(release);
    let lost = loop {
        db.get("k").eventual().await?;
        if let Ok(lost) = lost.try_recv() {
            break lost;
        }
        tokio::task::yield_now().await;
    };
    assert!(lost > 0);
    db.shutdown().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_panics_stops_nothing() -> Result<(), Error> {
    let directory = tempfile::tempdir().unwrap();
    let (sender, calls) = channel();
    let sender = parking_lot::Mutex::new(sender);
    let config = Config::at(directory.path()).on_event(move |_, _| {
        // The test may have ended.
        let _ = sender.lock().send(());
        panic!("this is a test");
    });
    let db = Concord::open(config).await.unwrap();
    for _ in 0..3 {
        db.put("k", "v").await?;
    }
    for _ in 0..5 {
        calls
            .recv_timeout(Duration::from_secs(30))
            .expect("it is called again");
    }
    assert!(db.get("k").await?.is_some());
    db.shutdown().await
}

/// Each function receives all events that were emitted before the shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_waits_until_all_functions_have_the_last_event() -> Result<(), Error> {
    let directory = tempfile::tempdir().unwrap();
    let seen = Arc::new(parking_lot::Mutex::new([0_usize; 2]));
    let (first, second) = (Arc::clone(&seen), Arc::clone(&seen));
    let config = Config::at(directory.path())
        .on_event(move |_, event| first.lock()[0] += usize::from(matches!(event, Event::Stopping)))
        .on_event(move |_, event| second.lock()[1] += usize::from(matches!(event, Event::Stopping)));
    let db = Concord::open(config).await.unwrap();
    for _ in 0..100 {
        db.get("k").await?;
    }
    // A program may stop its node for several reasons at once.
    let (first, second) = tokio::join!(db.shutdown(), db.shutdown());
    first.and(second)?;
    assert_eq!(*seen.lock(), [1, 1]);
    Ok(())
}
