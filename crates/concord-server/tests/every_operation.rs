//! Sends every operation of every interface from one table, `testdata/every_operation.txt`.
//!
//! A counting allocator compares the peak of the process with what the node has reserved. A retry with a write id must
//! get its first answer, whatever has happened to the store.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod every_operation {
    pub(crate) mod calls;
    pub(crate) mod cases;
    pub(crate) mod client;
    pub(crate) mod store;
    pub(crate) mod wrong;
}
mod operations;

use std::collections::BTreeSet;

use concord_kv::interface::room;
use peak_alloc::PeakAlloc;
use tokio::sync::Mutex;

use self::every_operation::cases::{Case, Mark};
use self::every_operation::client::{Answer, Request};
use self::every_operation::store::{Size, Store};
use self::every_operation::wrong;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;
/// Keeps the other tests of this process from allocating.
static ALONE: Mutex<()> = Mutex::const_new(());

/// What a request may use without a reservation: the buffers of both ends of its connection, a small body and answer,
/// and a page of a search.
const UNRESERVED_BYTES: usize = 3 << 20;
/// A reserved answer exists as records, as their encoding, and in the response.
const ANSWER_COPIES: usize = 3;
const REFUSAL_BYTES_MAX: usize = 16 << 10;

#[test]
fn every_operation_has_a_case() {
    let _alone = ALONE.blocking_lock();
    let (all, cases) = (operations::operations(), Case::all());
    let covered = BTreeSet::from_iter(cases.iter().map(|case| case.operation(&all)));
    let differing: Vec<_> = all.symmetric_difference(&covered).collect();
    assert!(
        differing.is_empty(),
        "add to tests/testdata/every_operation.txt, or remove from it: {differing:#?}"
    );
}

/// Sends a request. Also returns by how much it has exceeded its reservations, apart from what the store keeps.
async fn measured(store: &Store, case: &Case, request: Request) -> (Answer, Option<String>) {
    let budget = store.db.service().budget();
    (_, _) = (room::take_peaks(), budget.take_peak());
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    let answer = request.send(store, None).await;
    let used = ALLOCATOR
        .peak_usage()
        .saturating_sub(before.max(ALLOCATOR.current_usage()));
    let ((answers, bodies), writes) = (room::take_peaks(), usize::try_from(budget.take_peak()).unwrap());
    let is_covered =
        used <= UNRESERVED_BYTES + case.planned_bytes + ANSWER_COPIES * answers + bodies + writes;
    let [used, answers, bodies, writes] = [used, answers, bodies, writes].map(|bytes| bytes >> 10);
    let excess =
        format!("used {used} KiB; reserved {answers} for answers, {bodies} for bodies, {writes} for writes");
    (answer, (!is_covered).then_some(excess))
}

#[tokio::test]
async fn every_operation_reserves_what_it_causes() {
    let _alone = ALONE.lock().await;
    let (mut store, mut faults) = (Store::start(Size::Large).await, Vec::new());
    for case in Case::all() {
        store.prepare(&case).await;
        let request = Request::of(&case, &store);
        let (answer, excess) = measured(&store, &case, request.clone()).await;
        faults.extend(excess.map(|excess| format!("{case}: {excess}")));
        if !answer.is_ok && case.mark != Mark::MayFail {
            faults.push(format!("{case}: {:.300}", answer.text));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    store.db.shutdown().await.unwrap();
}

#[tokio::test]
async fn every_refusal_is_short_and_reserves_what_it_causes() {
    let _alone = ALONE.lock().await;
    let (mut store, mut faults) = (Store::start(Size::Small).await, Vec::new());
    for case in Case::all() {
        store.prepare(&case).await;
        for (place, request) in wrong::requests(&case, &store) {
            let (answer, excess) = measured(&store, &case, request.clone()).await;
            faults.extend(excess.map(|excess| format!("{case}, long at {place}: {excess}")));
            if !answer.is_ok && answer.bytes > REFUSAL_BYTES_MAX {
                faults.push(format!(
                    "{case}, long at {place}: the refusal has {} bytes",
                    answer.bytes
                ));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    store.db.shutdown().await.unwrap();
}

/// I33. The retry meets the store as the write has left it, and then one without keys, leases and indexes.
#[tokio::test]
async fn every_retry_gets_its_first_answer() {
    let _alone = ALONE.lock().await;
    let mut faults = Vec::new();
    for case in Case::all().into_iter().filter(Case::takes_write_id) {
        let mut store = Store::start(Size::Small).await;
        store.prepare(&case).await;
        let (request, id) = (Request::of(&case, &store), store.write_id().await);
        let first = request.clone().send(&store, Some(&id)).await;
        for change in ["nothing", "everything"] {
            if change == "everything" {
                store.erase().await;
            }
            let before = store.db.revision();
            let again = request.clone().send(&store, Some(&id)).await;
            let is_right = match case.mark {
                Mark::FirstAnswer => again.text == first.text,
                Mark::OutcomeUnknown => again.text.contains("outcome_unknown"),
                Mark::RunsAgain | Mark::Read | Mark::MayFail => {
                    again.is_ok
                        || ["outcome_unknown", "not_found"]
                            .iter()
                            .any(|code| again.text.contains(code))
                }
            };
            let has_written = store.db.revision() != before && case.mark != Mark::RunsAgain;
            if !first.is_ok || !is_right || has_written {
                faults.push(format!(
                    "{case}, after {change} has changed:\n  {:.300}\n  {:.300}",
                    first.text, again.text
                ));
            }
        }
        store.db.shutdown().await.unwrap();
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// I33. The first attempt was refused because of what the node had read, and a delayed one finds that changed.
#[tokio::test]
async fn a_delayed_attempt_of_a_refused_request_writes_nothing() {
    let _alone = ALONE.lock().await;
    let store = Store::start(Size::Small).await;
    let body = r#"{"compare":[{"prefix":"row:","lookup":{"index":"late","from":0},"unchanged_since":{revision}}],
                   "success":[{"add":{"key":"n","delta":1}}]}"#;
    let (request, id) = (
        Request::of(&Case::parse(&format!("x post txn {body}")), &store),
        store.write_id().await,
    );
    assert!(
        request
            .clone()
            .send(&store, Some(&id))
            .await
            .text
            .contains("not_found")
    );
    store.db.ensure_index("late", "$.n").await.unwrap();
    let body = body.replace("{revision}", &store.db.revision().to_string());
    let request = Request::of(&Case::parse(&format!("x post txn {body}")), &store);
    let delayed = request.clone().send(&store, Some(&id)).await;
    assert!(
        delayed.text.contains(r#""may_have_written":false"#),
        "{}",
        delayed.text
    );
    assert!(!store.db.exists("n").await.unwrap().data);
    let advice = r#""advice":"send the same request with a new write id""#;
    assert!(delayed.text.contains(advice), "{}", delayed.text);
    let repeated = request.send(&store, Some(&store.write_id().await)).await;
    assert!(store.db.exists("n").await.unwrap().data, "{}", repeated.text);
    store.db.shutdown().await.unwrap();
}
