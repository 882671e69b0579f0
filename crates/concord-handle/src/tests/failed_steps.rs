//! Refuses each call of each compound operation in turn, and compares `may_have_written()` with what remains in the store.
//!
//! A lease without keys is no change: it shows nothing, and expires. Add each new operation that makes several calls.

use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::LeaseId;
use concord_remote::http::ClientError;
use concord_remote::{Attempt, Calls, Delivery, Link};
use futures::future::{FutureExt as _, LocalBoxFuture};
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::link::{PATIENCE, direct, open};
use crate::admin::settings::{ChangeCompaction, ChangeSettings};
use crate::interface::recipes::{Health, HostedRegistration, Kind, LockRequest, Place};
use crate::jobs::hosted::{HostedOptions, HostedWorker};
use crate::jobs::{JobState, Schedule};
use crate::recipes::Rate;
use crate::write::Item;
use crate::{Concord, Doc, Error, ErrorKind, Revision, Value};

/// No lease of a case is renewed or expires during the test.
const LONG: Duration = Duration::from_hours(1);
/// The number of a watch. Each is refused, so that an operation that would wait ends.
const WATCH: u8 = 1;

type Case = fn(Run) -> LocalBoxFuture<'static, Result<(), Error>>;

/// Each case prepares the store, and calls `begin` before the operation.
macro_rules! cases {
    ($run:ident: $($name:literal $body:block)+) => {
        vec![$({
            let case: Case = |$run| async move { $body.map(drop) }.boxed_local();
            ($name, case)
        }),+]
    };
}

fn locks() -> Vec<(&'static str, Case)> {
    cases! { run:
        "lock" { run.begin().await.lock(&run.name).acquire().await }
        "lock that is held" {
            run.keep(run.root.lock(&run.name).ttl(LONG).acquire().await?);
            run.begin().await.lock(&run.name).acquire().await
        }
        "try_acquire" { run.begin().await.lock(&run.name).try_acquire().await }
        "acquire_or_fail" { run.begin().await.lock(&run.name).acquire_or_fail(LONG).await }
        "acquire_or_fail of a lock that is held" {
            run.keep(run.root.lock(&run.name).ttl(LONG).acquire().await?);
            run.begin().await.lock(&run.name).acquire_or_fail(LONG).await
        }
        "release" {
            let guard = run.db.lock(&run.name).ttl(LONG).acquire().await?;
            run.begin().await;
            guard.release().await
        }
        "read behind a writer" {
            run.keep(run.root.rw_lock(&run.name).ttl(LONG).write().await?);
            run.begin().await.rw_lock(&run.name).read().await
        }
        "try_write" { run.begin().await.rw_lock(&run.name).try_write().await }
        "new semaphore" { run.begin().await.semaphore(&run.name, 2).acquire(1).await }
        "used semaphore" {
            run.keep(run.root.semaphore(&run.name, 2).ttl(LONG).acquire(2).await?);
            run.begin().await.semaphore(&run.name, 2).acquire(1).await
        }
        "try_acquire of a used semaphore" {
            run.keep(run.root.semaphore(&run.name, 2).ttl(LONG).acquire(1).await?);
            run.begin().await.semaphore(&run.name, 2).try_acquire(1).await
        }
        "campaign behind a leader" {
            run.keep(run.root.election(&run.name).ttl(LONG).campaign("a").await?);
            run.begin().await.election(&run.name).campaign("b").await
        }
        "enter a double barrier" { run.begin().await.double_barrier(&run.name, 2).enter().await }
        "leave a double barrier" {
            let barrier = |db: &Concord| db.double_barrier(&run.name, 1).ttl(LONG);
            run.keep(barrier(&run.root).enter().await?);
            let arrived = barrier(&run.db).enter().await?;
            run.begin().await;
            arrived.leave().await
        }
        "register" { run.begin().await.registry().register(&run.name, "a", "").await }
        "deregister" {
            let listed = run.db.registry().ttl(LONG).register(&run.name, "a", "").await?;
            run.begin().await;
            listed.deregister().await
        }
        "rate limiter" { run.begin().await.rate_limiter(&run.name, Rate::new(1, LONG)?).try_acquire(1).await }
        "sequence" { run.begin().await.sequence(&run.name).next().await }
    }
}

fn serving() -> HostedRegistration {
    HostedRegistration {
        value: Value::text(""),
        lease: None,
        health: Health::Serving,
        replaces: true,
    }
}

fn clients() -> Vec<(&'static str, Case)> {
    cases! { run:
        "lock of a client" { run.acquire(false, None, None).await }
        "lock of a client with a key" { run.acquire(false, None, Some(run.name.as_bytes())).await }
        "wait of a client" { run.acquire(true, None, None).await }
        "wait of a client with a key" { run.acquire(true, None, Some(run.name.as_bytes())).await }
        "wait of a client with a lease" {
            let lease = run.root.lease_grant(LONG).await?.id;
            run.acquire(true, Some(lease), None).await
        }
        "instance of a client" {
            let registry = run.begin().await.registry();
            registry.register_for_client(&run.name, "a", Value::text(""), None).await
        }
        "instance of a client with a state" {
            run.begin().await.registry().register_with_state(&run.name, "a", serving()).await
        }
        "drain" {
            // Its client never renews, so the drain waits.
            run.root.registry().ttl(LONG).register_with_state(&run.name, "a", serving()).await?;
            run.begin().await.registry().drain(&run.name, "a").allow_last().await
        }
        "start a worker" { HostedWorker::start(run.begin().await, &run.name, HostedOptions::default()).await }
        "stop a worker" {
            let options = HostedOptions { ttl: Some(Duration::from_mins(5)), ..HostedOptions::default() };
            let (worker, _) = HostedWorker::start(&run.db, &run.name, options).await?;
            run.begin().await;
            worker.stop().await
        }
        "change settings" {
            // A change of the settings creates no revision, so each run counts on from the last one.
            let kept = run.root.settings().await?.compaction.keep_revisions;
            let revisions = Some(Some(kept.unwrap_or(1_000_000) + 1));
            let compaction = ChangeCompaction { revisions, ..ChangeCompaction::default() };
            let request = ChangeSettings { value_bytes_max: None, compaction, idempotency_key: None };
            run.begin().await.administer(request).await
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Row {
    size: u32,
}

fn data() -> Vec<(&'static str, Case)> {
    cases! { run:
        "update" {
            run.rows(1).await?;
            run.begin().await.table::<Row>(&run.name).update(0, |row| row.size = 2).await
        }
        "migrate" {
            run.rows(101).await?;
            run.begin().await.table::<Row>(&run.name).migrate(|_, row| row.size = 2).await
        }
        "ensure_index" {
            run.rows(1).await?;
            run.begin().await.ensure_index(&run.name, "$.size").prefix(&run.name).await
        }
        "ensure_index that cannot be built" {
            run.rows(2).await?;
            run.begin().await.ensure_index(&run.name, "$.size").prefix(&run.name).unique().await
        }
        "enqueue" { run.begin().await.queue::<u32>(&run.name).enqueue(&1).id("a").await }
        "cancel" {
            run.root.queue::<u32>(&run.name).enqueue(&1).id("a").await?;
            run.begin().await.queue::<u32>(&run.name).cancel("a").await
        }
        "clear" {
            run.root.queue::<u32>(&run.name).enqueue(&1).await?;
            run.begin().await.queue::<u32>(&run.name).clear(&[JobState::Waiting]).await
        }
        "ensure_schedule" {
            let queue = run.begin().await.queue::<u32>(&run.name);
            queue.ensure_schedule("a", Schedule::every(LONG)?, &1).await
        }
    }
}

/// Which calls the server refuses.
#[derive(Clone, Copy, Debug)]
enum Plan {
    /// None.
    Open,
    /// The one after so many further calls. With `lasts`, also all later ones, so that the operation cannot clean up.
    Refuse { after: usize, lasts: bool },
    /// Watches: a single refusal is over.
    Watches,
    /// All.
    Closed,
}

#[derive(Debug)]
struct Server {
    node: Arc<dyn Link>,
    plan: Arc<Mutex<Plan>>,
}

impl Link for Server {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        let Some(number) = attempt.call.first() else {
            return self.node.send(attempt);
        };
        let mut plan = self.plan.lock();
        let is_refused;
        (*plan, is_refused) = match *plan {
            Plan::Open => (Plan::Open, false),
            Plan::Refuse {
                after: 0,
                lasts: false,
            } => (Plan::Watches, true),
            Plan::Refuse {
                after: 0,
                lasts: true,
            }
            | Plan::Closed => (Plan::Closed, true),
            Plan::Refuse { after, lasts } => (
                Plan::Refuse {
                    after: after - 1,
                    lasts,
                },
                *number == WATCH,
            ),
            Plan::Watches => (Plan::Watches, *number == WATCH),
        };
        if !is_refused {
            return self.node.send(attempt);
        }
        let answer = Err(Error::new(ErrorKind::Forbidden, "the test refuses this call"));
        stream::iter([Ok(Delivery {
            revision: Revision::EMPTY,
            answer,
        })])
        .boxed()
    }
}

/// One run of a case. Its keys and its index have `name` in their names.
#[derive(Clone)]
struct Run {
    root: Concord,
    db: Concord,
    name: String,
    plan: Arc<Mutex<Plan>>,
    refusal: Plan,
    before: Arc<Mutex<Option<Vec<String>>>>,
    kept: Arc<Mutex<Vec<Box<dyn Send>>>>,
}

impl Run {
    fn new(root: &Concord, number: usize, refusal: Plan) -> Self {
        let plan = Arc::new(Mutex::new(Plan::Open));
        let server = Server {
            node: direct(root),
            plan: Arc::clone(&plan),
        };
        Self {
            root: root.clone(),
            db: Calls::over(Arc::new(server), vec!["node".to_owned()], PATIENCE).into(),
            name: format!("run{number}x"),
            plan,
            refusal,
            before: Arc::default(),
            kept: Arc::default(),
        }
    }

    /// Keeps the guard of another client until the end of the run, because its release would look like a change.
    fn keep(&self, guard: impl Send + 'static) {
        self.kept.lock().push(Box::new(guard));
    }

    /// Ends the preparation, and returns the handle whose calls are refused.
    async fn begin(&self) -> &Concord {
        let state = self.state().await;
        *self.before.lock() = Some(state);
        *self.plan.lock() = self.refusal;
        &self.db
    }

    /// Returns what the operation can have changed.
    async fn state(&self) -> Vec<String> {
        let records = self
            .root
            .query()
            .contains(&self.name)
            .all()
            .await
            .unwrap()
            .records;
        let mut state: Vec<_> = records
            .iter()
            .map(|record| format!("{} {}", record.key, record.mod_revision))
            .collect();
        state.push(format!("index: {}", self.root.index(&self.name).await.is_ok()));
        state.push(format!("{:?}", self.root.settings().await.unwrap().data));
        state
    }

    async fn rows(&self, count: u32) -> Result<(), Error> {
        let row = |id| Item::new(format!("{}{id}", self.name), Doc(json!({"size": 1})));
        self.root.put_many((0..count).map(row)).await.map(drop)
    }

    /// Acquires a lock as the HTTP interface does.
    async fn acquire(&self, is_held: bool, lease: Option<LeaseId>, key: Option<&[u8]>) -> Result<(), Error> {
        let request = |db: &Concord| {
            let mut request = LockRequest::new(db, Place::new(Kind::Lock, self.name.as_str()));
            request.ttl = LONG;
            request
        };
        if is_held {
            request(&self.root)
                .acquire_for_client(Duration::ZERO, None)
                .await?;
        }
        let mut request = request(self.begin().await);
        request.lease = lease;
        let wait = if is_held {
            Duration::from_mins(5)
        } else {
            Duration::ZERO
        };
        request.acquire_for_client(wait, key).await.map(drop)
    }
}

/// Runs a case once. Returns whether the refusal was reached, and the fault if the error is wrong.
async fn check(run: Run, case: Case) -> (bool, Option<String>) {
    let outcome = case(run.clone()).await;
    // What the handle would clean up in the background still remains when the caller gets the error.
    let plan = std::mem::replace(&mut *run.plan.lock(), Plan::Closed);
    let is_reached = !matches!(plan, Plan::Refuse { .. });
    let before = run.before.lock().take();
    let before = before.unwrap_or_else(|| panic!("the preparation has failed: {outcome:?}"));
    let has_changed = run.state().await != before;
    drop(run.root.drop_index(&run.name).await);
    let Err(error) = outcome else {
        return (is_reached, None);
    };
    // The key of a client's own lease keeps its position, and the error says so.
    let must_report = has_changed && error.number("queued").is_none();
    let is_wrong = error.may_have_written() != must_report;
    let fault = format!(
        "{:?}: changed {has_changed}, but {error:?} says {}",
        run.refusal,
        error.may_have_written()
    );
    (is_reached, is_wrong.then_some(fault))
}

#[tokio::test]
async fn an_error_reports_a_write_exactly_if_a_change_remains() {
    let root = open().await;
    let mut faults = Vec::new();
    let mut runs = 0;
    for (name, case) in [locks(), clients(), data()].concat() {
        for lasts in [false, true] {
            for after in 0.. {
                runs += 1;
                let (is_reached, fault) =
                    check(Run::new(&root, runs, Plan::Refuse { after, lasts }), case).await;
                faults.extend(fault.map(|fault| format!("{name}, {fault}")));
                if !is_reached {
                    assert!(after > 0, "{name} makes no call");
                    break;
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    root.shutdown().await.unwrap();
}
