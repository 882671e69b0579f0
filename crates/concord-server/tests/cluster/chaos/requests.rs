//! Translates commands of the store into HTTP requests, and HTTP answers into replies. The checks understand only commands
//! and replies.

use std::collections::BTreeMap;

use concord_core::ids::{LeaseId, Millis, Revision, Timestamp};
use concord_core::{
    Command, Compare, Condition, Key, Keys, Lifetime, Operation, OperationResult, Record, Rejection, Reply,
    StoredRecord, StoredValue, Test, TxnOutcome,
};
use concord_remote::api::{LeaseBody, RecordBody};
use concord_remote::http::{Answer, ClientError, Request, key_path};
use serde::Deserialize;
use serde_json::{Value, json};

/// Returns the request for a command.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the clients send no other commands"
)]
pub(super) fn request(command: &Command) -> Request {
    match command {
        Command::Put {
            key,
            value,
            lifetime,
            condition,
            ..
        } => {
            let mut body = item(key, value, *lifetime);
            let fields = body.as_object_mut().unwrap();
            fields.remove("key");
            if let Some(Condition::ValueIs(value)) = condition {
                fields.insert("expected".to_owned(), value.as_text().unwrap().into());
            }
            let is_absent = matches!(condition, Some(Condition::Absent)).then_some(true);
            Request::put(path(key)).json(&body).query("absent", is_absent)
        }
        Command::Delete { key, .. } => Request::delete(path(key)),
        Command::Increment { key, delta, .. } => {
            Request::post(format!("{}/increment", path(key))).json(&json!({ "delta": delta }))
        }
        Command::PutMany { items } => {
            let items: Vec<Value> = items
                .iter()
                .map(|put| item(&put.key, &put.value, put.lifetime))
                .collect();
            Request::post("/api/v1/kv/bulk").json(&json!({ "operations": items }))
        }
        Command::DeleteMany { keys } => Request::post("/api/v1/kv/bulk/delete").json(&keys_body(keys)),
        Command::Txn(txn) => {
            let compares: Vec<Value> = txn.compares.iter().map(compare).collect();
            let steps = |steps: &[Operation]| steps.iter().map(step).collect::<Vec<Value>>();
            Request::post("/api/v1/txn").json(&json!({
                "compare": compares,
                "success": steps(&txn.success),
                "failure": steps(&txn.failure),
            }))
        }
        Command::LeaseGrant { ttl, .. } => {
            Request::post("/api/v1/leases").json(&json!({ "ttl": format!("{}ms", ttl.get()) }))
        }
        Command::LeaseKeepAlive { lease } => Request::post(format!("/api/v1/leases/{lease}/keep_alive")),
        Command::LeaseRevoke { lease } => Request::delete(format!("/api/v1/leases/{lease}")),
        other => unreachable!("the clients do not send {other:?}"),
    }
}

/// Returns the request for a read of several keys in one view.
pub(super) fn read(keys: &[Key]) -> Request {
    Request::fetch("/api/v1/kv/bulk/get").json(&keys_body(keys))
}

/// Returns the path of a key.
pub(super) fn path(key: &Key) -> String {
    key_path(text(key))
}

fn text(key: &Key) -> &str {
    std::str::from_utf8(key.as_bytes()).unwrap()
}

fn keys_body(keys: &[Key]) -> Value {
    json!({ "keys": keys.iter().map(text).collect::<Vec<_>>() })
}

fn item(key: &Key, value: &StoredValue, lifetime: Lifetime) -> Value {
    let value = value.clone().unpack().unwrap();
    let mut body = json!({ "key": text(key), "value": value.as_text().unwrap() });
    if let Lifetime::Lease(lease) = lifetime {
        body["lease"] = lease.get().into();
    }
    body
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the clients make no other comparisons"
)]
fn compare(compare: &Compare) -> Value {
    let mut body = range(&compare.keys);
    let (name, value): (_, Value) = match &compare.test {
        Test::Exists(exists) => ("exists", (*exists).into()),
        Test::ModRevision(_, revision) => ("mod_revision", revision.get().into()),
        Test::Value(_, value) => ("value", value.as_text().unwrap().into()),
        other => unreachable!("the clients do not compare {other:?}"),
    };
    body[name] = value;
    body
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the clients send no other steps")]
fn step(operation: &Operation) -> Value {
    match operation {
        Operation::Get { keys, .. } => json!({ "get": range(keys) }),
        Operation::Put { item: put, .. } => json!({ "put": item(&put.key, &put.value, put.lifetime) }),
        Operation::Delete { keys, .. } => json!({ "delete": range(keys) }),
        other => unreachable!("the clients do not send {other:?}"),
    }
}

/// The clients use only ranges that a prefix describes.
fn range(keys: &Keys) -> Value {
    match keys {
        Keys::One(key) => json!({ "key": text(key) }),
        Keys::Range(_) => json!({ "prefix": super::clients::DATA }),
    }
}

/// The answer to a bulk request.
#[derive(Deserialize)]
struct Bulk<T> {
    revision: u64,
    results: BTreeMap<String, T>,
}

#[derive(Deserialize)]
struct Existed {
    existed: bool,
}

#[derive(Deserialize)]
struct Plain {
    revision: u64,
    #[serde(default)]
    existed: bool,
    #[serde(default)]
    value: i64,
    #[serde(default)]
    keys: u64,
}

/// Returns the reply in a successful answer.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the clients send no other commands"
)]
pub(super) fn reply(command: &Command, answer: &Answer) -> Result<Reply, ClientError> {
    let plain = || answer.data::<Plain>();
    let at = |plain: &Plain| Revision::new(plain.revision);
    Ok(match command {
        Command::Put { .. } => Reply::Written {
            revision: at(&plain()?),
            previous: None,
        },
        Command::Delete { .. } => plain().map(|plain| Reply::Deleted {
            revision: at(&plain),
            existed: plain.existed,
            previous: None,
        })?,
        Command::Increment { .. } => plain().map(|plain| Reply::Incremented {
            revision: at(&plain),
            value: plain.value,
        })?,
        Command::PutMany { .. } => Reply::WrittenMany {
            revision: at(&plain()?),
        },
        Command::DeleteMany { keys } => {
            let bulk: Bulk<Existed> = answer.data()?;
            Reply::DeletedMany {
                revision: Revision::new(bulk.revision),
                existed: keys.iter().map(|key| bulk.results[text(key)].existed).collect(),
            }
        }
        Command::Txn(_) => {
            let txn: TxnAnswer<'_> = answer.data()?;
            Reply::Txn {
                revision: Revision::new(txn.revision),
                outcome: outcome(txn),
            }
        }
        // The answers about leases have the revision of the node when it answered, which may be a later one.
        Command::LeaseGrant { .. } => answer.data().map(|granted: LeaseBody| Reply::LeaseGranted {
            revision: Revision::default(),
            lease: LeaseId::new(granted.id),
            ttl: Millis::new(granted.ttl_ms),
            expires_at: Timestamp::new(granted.expires_at),
        })?,
        Command::LeaseKeepAlive { .. } => answer.data().map(|kept: LeaseBody| Reply::LeaseKept {
            revision: Revision::default(),
            lease: LeaseId::new(kept.id),
            ttl: Millis::new(kept.ttl_ms),
            expires_at: Timestamp::new(kept.expires_at),
        })?,
        Command::LeaseRevoke { .. } => plain().map(|plain| Reply::LeaseRevoked {
            revision: at(&plain),
            keys: plain.keys,
        })?,
        other => unreachable!("the clients do not send {other:?}"),
    })
}

#[derive(Deserialize)]
struct TxnAnswer<'a> {
    succeeded: bool,
    revision: u64,
    results: Vec<StepResult<'a>>,
}

/// The results of the steps that the clients send.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum StepResult<'a> {
    Get {
        records: Vec<RecordBody<'a>>,
        more: bool,
    },
    Put {},
    Delete {
        count: u64,
    },
}

fn outcome(txn: TxnAnswer<'_>) -> TxnOutcome {
    let result = |result| match result {
        StepResult::Get { records, more } => OperationResult::Records {
            records: records.into_iter().map(stored).collect(),
            more,
        },
        StepResult::Put {} => OperationResult::Written { previous: None },
        StepResult::Delete { count } => OperationResult::Deleted {
            count,
            previous: Vec::new(),
        },
    };
    TxnOutcome {
        succeeded: txn.succeeded,
        results: txn.results.into_iter().map(result).collect(),
    }
}

fn stored(record: RecordBody<'_>) -> StoredRecord {
    record.read().unwrap().into()
}

/// Returns the revision and the records of a read of several keys.
pub(super) fn records(keys: &[Key], answer: &Answer) -> Result<(u64, Vec<Option<Record>>), ClientError> {
    let mut bulk: Bulk<Option<RecordBody<'_>>> = answer.data()?;
    let record = |key: &Key| Some(bulk.results.remove(text(key))??.read().unwrap());
    let records = keys.iter().map(record).collect();
    Ok((bulk.revision, records))
}

/// Returns the rejection by the state machine that an error reports, if it is one.
pub(super) fn rejection(command: &Command, error: &ClientError) -> Option<Rejection> {
    let lease = if let Command::LeaseKeepAlive { lease }
    | Command::LeaseRevoke { lease }
    | Command::Put {
        lifetime: Lifetime::Lease(lease),
        ..
    } = command
    {
        Some(*lease)
    } else {
        None
    };
    match error.code() {
        "condition_failed" => {
            let current = error.details().get("current").cloned().unwrap_or_default();
            let current: Option<RecordBody<'_>> = serde_json::from_value(current).unwrap();
            Some(Rejection::ConditionFailed {
                current: current.map(|record| Box::new(stored(record))),
            })
        }
        "lease_not_found" => lease.map(|lease| Rejection::LeaseNotFound { lease }),
        _ => None,
    }
}
