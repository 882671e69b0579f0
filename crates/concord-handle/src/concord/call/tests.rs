//! Handles and servers of different releases exchange the bytes in `released.txt`, so they never change.
//!
//! Each line of bytes must decode, encode to the same bytes, and have the meaning that follows it. The meaning reveals
//! two fields or variants that have changed places.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use concord_auth::policy::Because;
use concord_core::index::IndexProgress;
use concord_core::options::{CompressionMode, ReadConsistency};
use concord_core::request::Request;
use concord_core::undo::{Action, Counts, Skip};
use concord_core::wire::Input;
use concord_core::{ChangeKind, Compaction, IdempotencyKey, Reply};
use concord_query::query::{Reads, Stop};
use concord_query::watch::{Position, WatchBatch};
use concord_remote::http::ClientError;
use concord_remote::{Attempt, Calls, Delivery, Link};
use futures::stream::{self, BoxStream, StreamExt as _};

use super::*;
use crate::Config;
use crate::concord::tenants::TenantUsage;
use crate::concord::watcher::WatchRequest;
use crate::concord::{Backend, answer_call};
use crate::error::ErrorKind;

const RELEASED: &str = include_str!("released.txt");
const TIMEOUT: Duration = Duration::from_secs(60);

type WatchPlan = (ReadConsistency, (Option<Revision>, Option<Duration>));

/// A server that knows one call.
#[derive(Debug)]
struct Server {
    call: Bytes,
    answer: Bytes,
}

impl Link for Server {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        assert!(
            attempt.call.is_empty() || attempt.call == self.call,
            "{:?} became {:?}",
            self.call,
            attempt.call
        );
        let (revision, answer) = (Revision::EMPTY, Ok(self.answer.clone()));
        stream::iter([Ok(Delivery { revision, answer })]).boxed()
    }
}

/// Returns the first word of each line of bytes, with the line and its bytes.
fn lines() -> impl Iterator<Item = (&'static str, &'static str, Vec<Bytes>)> {
    RELEASED
        .lines()
        .filter(|line| !line.starts_with(['#', ' ']))
        .map(move |line| {
            let (kind, rest) = line.split_once(' ').unwrap();
            // A hyphen stands for no bytes.
            let parts = rest
                .split(' ')
                .map(|hex| const_hex::decode(hex.trim_matches('-')).unwrap().into());
            (kind, line, parts.collect())
        })
}

fn decoded<T: Wire + Debug>(bytes: &Bytes) -> T {
    let value = T::from_wire(bytes).unwrap_or_else(|error| panic!("{bytes:x}: {error}"));
    assert_eq!(value.to_wire(), bytes, "{value:?}");
    value
}

pub(super) fn plan(input: &mut Input<'_>) -> ReadPlan {
    let mut plan = ReadPlan::new(ReadConsistency::Leader, TIMEOUT);
    (plan.consistency, (plan.min_revision, plan.max_staleness)) = Wire::read(input).unwrap();
    plan
}

/// Returns the meanings of a call and of its answers.
async fn exchange(call: &Bytes, answers: &[Bytes]) -> [String; 2] {
    let mut input = Input::new(call, usize::MAX);
    match (u64::read(&mut input).unwrap(), answers) {
        (WRITE, [reply]) => {
            let (_, (packing, request)): (u64, (CompressionMode, Bytes)) = decoded(call);
            let request = Request::decode(&request).unwrap();
            [
                format!("write {packing:?} {request:?}"),
                format!("{:?}", decoded::<Reply>(reply)),
            ]
        }
        (WATCH, [start, batch]) => {
            let (_, request): (u64, (WatchPlan, WatchRequest)) = decoded(call);
            let answers: (Position, WatchBatch) = (decoded(start), decoded(batch));
            [format!("watch {request:?}"), format!("{answers:?}")]
        }
        (ORDERED_WATCH, [start, batch]) => {
            let (_, request): (u64, (WatchPlan, WatchRequest)) = decoded(call);
            let answers: (Position, (WatchBatch, Vec<u32>)) = (decoded(start), decoded(batch));
            [format!("watch with orders {request:?}"), format!("{answers:?}")]
        }
        (number, [answer]) => {
            let server = Server {
                call: call.clone(),
                answer: answer.clone(),
            };
            let mut concord = Concord::from(Calls::over(Arc::new(server), vec![String::new()], TIMEOUT));
            if let (Some(Kind::Keyed), Backend::Remote(remote)) = (kind_of(number), &concord.0) {
                concord = remote.once(IdempotencyKey::new(Bytes::read(&mut input).unwrap()).unwrap());
            }
            let (meanings, encoded) = replay(&concord, number, &mut input).await;
            assert_eq!(encoded, answer, "{meanings:?}");
            meanings
        }
        (number, _) => panic!("call {number} has the wrong number of answers"),
    }
}

/// Returns the meaning of a value. These lines have the errors, and the variants and fields that no call shows.
fn value(kind: &str, bytes: &Bytes) -> String {
    macro_rules! kinds {
        ($($kind:ty),+) => {
            $(if kind == stringify!($kind) {
                return format!("{:?}", decoded::<$kind>(bytes));
            })+
        };
    }
    kinds! {
        Error, Vec<ErrorKind>, Vec<CompressionMode>, Vec<ChangeKind>, Vec<Action>, Vec<Skip>, Vec<Permission>, Vec<Stop>,
        Vec<IndexProgress>, Vec<Because>, Vec<Reads>, Vec<Point>, Counts, StoreSize, TenantUsage, Compaction
    }
    panic!("`{kind}` is neither a call nor a listed type")
}

#[test]
fn every_call_has_committed_bytes() {
    let number = |call: &Bytes| u64::read(&mut Input::new(call, 0)).unwrap();
    let calls = lines().filter(|(kind, ..)| *kind == "call");
    let committed: BTreeSet<u64> = calls
        .filter_map(|(.., parts)| parts.first().map(number))
        .collect();
    for number in [WRITE, WATCH, ORDERED_WATCH].iter().chain(NUMBERS) {
        assert!(
            committed.contains(number),
            "add call {number} to call/released.txt"
        );
    }
}

#[tokio::test]
async fn removed_calls_are_unsupported_and_their_numbers_stay_free() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    for number in [8_u8, 11, 12, 70, 91] {
        let call = Bytes::from(vec![number, 0, 0, 0]);
        let refused = answer_call(db.node().unwrap().clone(), call).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unsupported, "{refused}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn golden_bytes_keep_their_meaning() {
    let comments = RELEASED.lines().filter(|line| line.starts_with('#'));
    let mut current: Vec<String> = comments.map(str::to_owned).collect();
    for (kind, line, parts) in lines() {
        let (first, answers) = parts.split_first().unwrap();
        current.push(line.to_owned());
        match kind {
            "call" => current.extend(
                exchange(first, answers)
                    .await
                    .map(|meaning| format!("  {meaning}")),
            ),
            _ => current.push(format!("  {}", value(kind, first))),
        }
    }
    if std::env::var_os("CONCORD_GOLDEN_UPDATE").is_some() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/concord/call/released.txt");
        return std::fs::write(path, current.join("\n") + "\n").unwrap();
    }
    let mut released = RELEASED.lines();
    for line in &current {
        let advice = "if only a name has changed, run `cargo xtask golden --update`";
        assert_eq!(Some(line.as_str()), released.next(), "{advice}");
    }
}
