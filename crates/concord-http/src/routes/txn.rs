//! Transactions: compares, and the steps that depend on them.

pub(crate) mod bodies;

use std::cell::Cell;

use concord_core::Timestamp;
use concord_core::command::{Lifetime, PutItem, TouchItem};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::{Key, KeyRange};
use concord_core::limits::TXN_EXPRESSION_BYTES_MAX;
use concord_core::reply::RequestPart;
use concord_core::txn::{Compare, Keys, Operation, Operator, Test};
use concord_remote::api::{DeleteStep, RecordBody, TouchedBody};
use serde_json::value::RawValue;

use self::bodies::{CompareBody, OperationBody, PutStep, ResultBody, TxnAnswer, TxnBody};
use crate::extract::app::{App, CompressParams, WriteParams};
use crate::extract::body::{self, Json, each};
use crate::extract::condition::{NoConditions, predicate};
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::Query;
use crate::respond::answer::{Ok as OkBody, ok};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::value::value_of;
use crate::routes::docs::WriteRefusals;
use crate::routes::queues::jobs::CancelledBody;
use concord_kv::interface::clients::{
    Check, Commit, CommitOptions, JobOutcome, JobStep, Outcome, Step, StepOutcome,
};
use concord_kv::interface::ttl_millis;
use concord_kv::txn::StepResult;
use concord_kv::{Concord, Error, ErrorKind};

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

fn read_tests(body: &CompareBody, expression_bytes: &Cell<usize>) -> ApiResult<Vec<Test>> {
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
    )?;
    if let Some(expression) = &predicate {
        expression_bytes.set(expression_bytes.get() + expression.to_bytes().len());
        if expression_bytes.get() > TXN_EXPRESSION_BYTES_MAX {
            return Err(Error::expressions_too_large().into());
        }
    }
    let tests = [
        body.exists.map(Test::Exists),
        value,
        predicate.map(Test::Predicate),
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
    ];
    Ok(tests.into_iter().flatten().collect())
}

fn read_check<'a>(
    db: &'a Concord,
    body: CompareBody,
    expression_bytes: &Cell<usize>,
) -> ApiResult<Check<'a>> {
    let mut tests = read_tests(&body, expression_bytes)?;
    if tests.len() + body.count.iter().chain(&body.unchanged_since).count() != 1 {
        return Err(ApiError::invalid_request(
            "a compare must have exactly one of exists, value, mod_revision, create_revision, version, \
             lease, where, count and unchanged_since",
        ));
    }
    if tests.is_empty() && body.op.is_some() {
        return Err(ApiError::invalid_request(
            "op has no effect on count and unchanged_since",
        ));
    }
    let keys = keys(body.key, body.prefix, body.start, body.end)?;
    match (tests.pop(), body.count, body.unchanged_since, body.lookup) {
        (Some(test), .., None) => Ok(Check::Compare(Compare { keys, test })),
        (_, Some(count), _, None) => Ok(Check::Count(keys, count)),
        (.., Some(0), _) => Err(ApiError::invalid_request("unchanged_since must be 1 or more")),
        (.., Some(since), None) => Ok(Check::Unchanged(keys, Revision::new(since))),
        (.., Some(since), Some(lookup)) => Ok(Check::Lookup {
            keys,
            limit: lookup.limit.map_or(usize::MAX, usize::from),
            lookup: Box::new(lookup.read(db)?),
            since: Revision::new(since),
        }),
        _ => Err(ApiError::invalid_request(
            "lookup has no effect without unchanged_since",
        )),
    }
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

fn read_put<'a>(put: &PutStep) -> ApiResult<Step<'a>> {
    let item = PutItem {
        key: one(&put.key)?,
        value: value_of(&put.value, put.format)?.into(),
        lifetime: match (put.ttl.as_deref(), put.lease) {
            (None, None) => Lifetime::Forever,
            _ if put.keep_ttl => {
                return Err(ApiError::invalid_request(
                    "keep_ttl cannot be combined with a ttl or a lease",
                ));
            }
            (Some(ttl), None) => lifetime(ttl)?,
            (None, Some(id)) => Lifetime::Lease(LeaseId::new(id)),
            (Some(_), Some(_)) => {
                return Err(ApiError::invalid_request("a key has a ttl or a lease, not both"));
            }
        },
    };
    let operation = Operation::Put {
        item,
        return_previous: put.return_previous,
    };
    Ok(if put.keep_ttl {
        Step::Keeping(operation)
    } else {
        Step::Plain(operation)
    })
}

fn read_step<'a>(
    db: &'a Concord,
    body: OperationBody,
    expression_bytes: &Cell<usize>,
) -> ApiResult<Step<'a>> {
    Ok(match body {
        OperationBody::Get(get) => Step::Plain(Operation::Get {
            keys: keys(get.key, get.prefix, get.start, get.end)?,
            limit: get.limit,
        }),
        OperationBody::Put(put) => read_put(&put)?,
        OperationBody::Delete(delete) => Step::Plain(Operation::Delete {
            return_previous: delete.return_previous,
            keys: keys_to_delete(delete)?,
        }),
        OperationBody::Touch(touch) => Step::Plain(Operation::Touch(TouchItem {
            key: one(&touch.key)?,
            lifetime: lifetime(&touch.ttl)?,
        })),
        OperationBody::Txn(nested) => Step::Nested(read_txn(db, nested, expression_bytes)?),
        OperationBody::Add(add) => {
            let ttl = add.initial_ttl.map(|raw| body::length("initial_ttl", &raw));
            Step::Add {
                key: one(&add.key)?,
                delta: add.delta,
                initial_ttl: ttl.transpose()?.map(ttl_millis).transpose()?,
            }
        }
        OperationBody::Enqueue(job) => Step::Job(Box::new(job.step(db, None)?)),
        OperationBody::Cancel(job) => Step::Job(Box::new(JobStep::cancel(&job.queue, job.id)?)),
    })
}

/// `expression_bytes` counts the expressions of all levels.
fn read_txn<'a>(db: &'a Concord, body: TxnBody, expression_bytes: &Cell<usize>) -> ApiResult<Commit<'a>> {
    Ok(Commit::new(
        each(RequestPart::Compare, body.compare, |check| {
            read_check(db, check, expression_bytes)
        })?,
        each(RequestPart::Success, body.success, |step| {
            read_step(db, step, expression_bytes)
        })?,
        each(RequestPart::Failure, body.failure, |step| {
            read_step(db, step, expression_bytes)
        })?,
    ))
}

fn answer(done: &Outcome) -> TxnAnswer<'_> {
    let results = done.results.iter().map(|step| match step {
        StepOutcome::Plain(plain) => result(plain),
        StepOutcome::Added => ResultBody::Add {},
        StepOutcome::Job(JobOutcome::Enqueued(job)) => ResultBody::Enqueue(job.clone().into()),
        StepOutcome::Job(JobOutcome::Cancelled(id, state)) => {
            ResultBody::Cancel(Some(CancelledBody::new(id, *state)))
        }
        StepOutcome::Nested(nested) => ResultBody::Txn(answer(nested)),
        StepOutcome::Job(_) | _ => ResultBody::Cancel(None),
    });
    TxnAnswer {
        succeeded: done.succeeded,
        revision: done.revision.get(),
        results: results.collect(),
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
        StepResult::NotFound | StepResult::Transacted(_) | _ => ResultBody::Touch(None),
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
    let mut options = common.commit_options(&app, &idempotency)?;
    options.compress = packing.compress;
    commit(&app, body, options).await
}

/// Runs a transaction, and answers with its results.
pub(crate) async fn commit(app: &App, body: TxnBody, options: CommitOptions) -> ApiResult {
    let done = read_txn(&app.concord, body, &Cell::new(0))?
        .run(&app.concord, options)
        .await?;
    ok(answer(&done), done.revision)
}
