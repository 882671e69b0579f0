//! Transactions: compares, and the steps that depend on them.

use concord_api::{
    CompareBody, DeleteStep, OperationBody, RecordBody, ResultBody, TouchedBody, TxnAnswer, TxnBody,
};
use concord_core::Timestamp;
use concord_core::command::{Lifetime, PutItem, TouchItem};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::{Key, KeyRange};
use concord_core::reply::RequestPart;
use concord_core::txn::{Compare, Keys, Operation, Operator, Test, Txn};
use serde_json::value::RawValue;

use crate::extract::app::{App, CompressParams, WriteParams};
use crate::extract::body::{self, Json, each};
use crate::extract::condition::{NoConditions, predicate};
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::Query;
use crate::respond::answer::{Ok as OkBody, ok};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::value::value_of;
use crate::routes::docs::WriteRefusals;
use concord_kv::ErrorKind;
use concord_kv::interface::ttl_millis;
use concord_kv::txn::{StepResult, Transacted};

fn one(key: &str) -> ApiResult<Key> {
    Key::copy_of(key.as_bytes()).map_err(|error| ApiError::new(ErrorKind::InvalidKey, error.to_string()))
}

/// Reads the four fields that name a key or a range of keys.
fn keys(
    key: Option<String>,
    prefix: Option<String>,
    start: Option<String>,
    end: Option<String>,
) -> ApiResult<Keys> {
    match (key, prefix, start, end) {
        (Some(key), None, None, None) => one(&key).map(Keys::One),
        (None, Some(prefix), None, None) => Ok(Keys::Range(KeyRange::prefix(prefix))),
        (None, None, Some(start), Some(end)) => Ok(Keys::Range(KeyRange::between(start, end))),
        (None, None, Some(start), None) => Ok(Keys::Range(KeyRange::from(start))),
        (None, None, None, Some(end)) => Ok(Keys::Range(KeyRange::between("", end))),
        _ => Err(ApiError::invalid_request(
            "name either `key`, or `prefix`, or `start` and `end`",
        )),
    }
}

fn lifetime(ttl: &RawValue) -> ApiResult<Lifetime> {
    match ttl.get() {
        "null" => Ok(Lifetime::Forever),
        _ => Ok(Lifetime::Ttl(ttl_millis(body::ttl(ttl)?)?)),
    }
}

fn read_compare(body: CompareBody) -> ApiResult<Compare> {
    let operator = body.op.map_or(Operator::Equal, Operator::from);
    let number = |test: fn(Operator, u64) -> Test, given: Option<u64>| given.map(|it| test(operator, it));
    let value = match &body.value {
        Some(value) => Some(Test::Value(operator, value_of(value, body.format)?)),
        None if body.format.is_some() => {
            return Err(ApiError::invalid_request("format has no effect without value"));
        }
        None => None,
    };
    if (body.exists.is_some() || body.only_where.is_some()) && body.op.is_some() {
        return Err(ApiError::invalid_request("op has no effect on exists and where"));
    }
    let predicate = predicate(
        body.only_where.as_deref(),
        body.params.as_deref().map(RawValue::get),
    )?
    .map(Test::Predicate);
    let mut tests = [
        body.exists.map(Test::Exists),
        value,
        predicate,
        number(
            |op, it| Test::ModRevision(op, Revision::new(it)),
            body.mod_revision,
        ),
        number(
            |op, it| Test::CreateRevision(op, Revision::new(it)),
            body.create_revision,
        ),
        number(Test::Version, body.version),
        number(|op, it| Test::Lease(op, LeaseId::new(it)), body.lease),
    ]
    .into_iter()
    .flatten();
    let (Some(test), None) = (tests.next(), tests.next()) else {
        return Err(ApiError::invalid_request(
            "a compare must have exactly one of exists, value, mod_revision, create_revision, version, \
             lease and where",
        ));
    };
    let keys = keys(body.key, body.prefix, body.start, body.end)?;
    Ok(Compare { keys, test })
}

/// Returns the keys to delete. Deleting every key requires `all`: otherwise a range whose text was left empty by
/// mistake would delete all data.
fn keys_to_delete(step: DeleteStep) -> ApiResult<Keys> {
    let bounds = [&step.prefix, &step.start, &step.end];
    let is_narrowed = step.key.is_some() || bounds.into_iter().flatten().any(|text| !text.is_empty());
    let is_named = bounds.into_iter().any(Option::is_some);
    match (is_narrowed, step.all) {
        (false, true) => Ok(Keys::Range(KeyRange::all())),
        (false, false) if is_named => Err(ApiError::invalid_request(
            "this delete removes every key: name a range, or set `all` to true if you mean every key",
        )
        .with("field", "all".to_owned())),
        (true, _) | (false, false) => keys(step.key, step.prefix, step.start, step.end),
    }
}

fn read_operation(body: OperationBody) -> ApiResult<Operation> {
    Ok(match body {
        OperationBody::Get(get) => Operation::Get {
            keys: keys(get.key, get.prefix, get.start, get.end)?,
            limit: get.limit,
        },
        OperationBody::Put(put) => Operation::Put {
            item: PutItem {
                key: one(&put.key)?,
                value: value_of(&put.value, put.format)?.into(),
                lifetime: match (put.ttl.as_deref(), put.lease) {
                    (None, None) => Lifetime::Forever,
                    (Some(ttl), None) => lifetime(ttl)?,
                    (None, Some(id)) => Lifetime::Lease(LeaseId::new(id)),
                    (Some(_), Some(_)) => {
                        return Err(ApiError::invalid_request("a key has a ttl or a lease, not both"));
                    }
                },
            },
            return_previous: put.return_previous,
        },
        OperationBody::Delete(delete) => Operation::Delete {
            return_previous: delete.return_previous,
            keys: keys_to_delete(delete)?,
        },
        OperationBody::Touch(touch) => Operation::Touch(TouchItem {
            key: one(&touch.key)?,
            lifetime: lifetime(&touch.ttl)?,
        }),
        OperationBody::Txn(nested) => Operation::Txn(read_txn(nested)?),
    })
}

fn read_txn(body: TxnBody) -> ApiResult<Txn> {
    Ok(Txn {
        compares: each(RequestPart::Compare, body.compare, read_compare)?,
        success: each(RequestPart::Success, body.success, read_operation)?,
        failure: each(RequestPart::Failure, body.failure, read_operation)?,
    })
}

fn answer(done: &Transacted) -> TxnAnswer<'_> {
    TxnAnswer {
        succeeded: done.succeeded,
        revision: done.revision.get(),
        results: done.results.iter().map(result).collect(),
    }
}

fn result(result: &StepResult) -> ResultBody<'_> {
    match result {
        StepResult::Got { records, more } => ResultBody::Get {
            records: records.iter().map(RecordBody::new).collect(),
            more: *more,
        },
        StepResult::Put { previous } => ResultBody::Put {
            previous: previous.as_ref().map(RecordBody::new),
        },
        StepResult::Deleted { count, previous } => ResultBody::Delete {
            count: *count,
            previous: previous.iter().map(RecordBody::new).collect(),
        },
        StepResult::Touched { expires_at } => ResultBody::Touch(Some(TouchedBody {
            expires_at: expires_at.map(Timestamp::get),
        })),
        StepResult::Transacted(nested) => ResultBody::Txn(answer(nested)),
        StepResult::NotFound | _ => ResultBody::Touch(None),
    }
}

/// Runs a transaction.
///
/// If all compares hold, the steps in `success` run, otherwise those in `failure`. All changes have one revision. A
/// failed compare is a normal response, not an error.
#[utoipa::path(
    post, path = "/api/v1/txn", tag = "kv",
    params(CompressParams, WriteParams, IdempotencyParams),
    request_body = TxnBody,
    responses(
        (status = 200, description = "The results of the steps that ran", body = OkBody<TxnAnswer>),
        WriteRefusals))]
pub(crate) async fn txn(
    app: App,
    Query(packing, common, _): Query<CompressParams, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<TxnBody>,
) -> ApiResult {
    let txn = app.concord.transact(read_txn(body)?).compress(packing.compress);
    let done = common.shape(&app, idempotency, txn)?.await?;
    ok(answer(&done), done.revision)
}
