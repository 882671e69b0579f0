//! Requests of workers: start, claim, renew, end an attempt, and stop.
//!
//! Not here: the rules for jobs, which the handle applies.

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use concord_core::ids::Revision;
use concord_kv::interface::clients::{ClaimToken, ClaimedJob, CommitOptions, HostedOptions, HostedWorker};
use concord_remote::api::{DurationBody, Format, ValueBody};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use super::{JobIdBody, millis};
use crate::extract::app::{App, WriteParams};
use crate::extract::body::{Json, MaybeJson, length, pause};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{Bare, IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Nothing, Query};
use crate::respond::answer::{Ok as Success, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::WriteRefusals;
use crate::routes::hold::{PathInstance, PathName};
use crate::routes::txn::bodies::{CompareBody, OperationBody, TxnAnswer, TxnBody};
use crate::routes::txn::commit;

/// The worker that the path names, on behalf of the caller.
#[derive(Debug)]
pub(crate) struct PathWorker(HostedWorker);

impl<S: Sync> FromRequestParts<S> for PathWorker {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<Self> {
        let app = App::from_request_parts(parts, state).await?;
        let PathName(queue) = PathName::from_request_parts(parts, state).await?;
        let PathInstance(id) = PathInstance::from_request_parts(parts, state).await?;
        Ok(Self(HostedWorker::named(&app.concord, &queue, &id)?))
    }
}

/// That path in the OpenAPI document.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "read by the document only")]
struct WorkerParams {
    /// The queue, percent-encoded.
    name: String,
    /// The worker.
    id: String,
}

fn whole_millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The options of a worker.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewWorkerBody {
    /// How long after its last renewal the other workers take over its jobs. Default: 10 seconds.
    #[schema(value_type = Option<DurationBody>)]
    ttl: Option<Box<RawValue>>,
    /// The attempts after which a job is dead, 1 to 100. Default: 10.
    attempts: Option<u32>,
    /// The pause after the first failure, which doubles with each attempt. Default: 5 seconds.
    #[schema(value_type = Option<DurationBody>)]
    backoff: Option<Box<RawValue>>,
    /// The longest pause. Default: 1 hour.
    #[schema(value_type = Option<DurationBody>)]
    backoff_max: Option<Box<RawValue>>,
    /// After this time, an attempt has failed. Default: 10 minutes.
    #[schema(value_type = Option<DurationBody>)]
    time_limit: Option<Box<RawValue>>,
}

/// A new worker.
#[derive(Debug, Serialize, ToSchema)]
struct WorkerBody {
    /// Its id, which every node accepts.
    worker: String,
    /// Its TTL. Renew after a third of this time.
    ttl_ms: u64,
}

/// Starts a worker. It needs `read`, `write` and `delete` for the keys of the queue.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded")),
    request_body(content = NewWorkerBody, description = "May be empty"),
    responses((status = 200, description = "The worker", body = Success<WorkerBody>), WriteRefusals))]
pub(crate) async fn start_worker(
    app: App,
    PathName(queue): PathName,
    _: NoQuery,
    _: Bare,
    MaybeJson(body): MaybeJson<NewWorkerBody>,
) -> ApiResult {
    let mut options = HostedOptions::default();
    options.ttl = body.ttl.map(|raw| length("ttl", &raw)).transpose()?;
    options.attempts = body.attempts;
    options.backoff = body.backoff.map(|raw| pause("backoff", &raw)).transpose()?;
    options.backoff_max = body
        .backoff_max
        .map(|raw| pause("backoff_max", &raw))
        .transpose()?;
    options.time_limit = body
        .time_limit
        .map(|raw| length("time_limit", &raw))
        .transpose()?;
    let (worker, ttl) = HostedWorker::start(&app.concord, &queue, options).await?;
    unversioned(WorkerBody {
        worker: worker.id(),
        ttl_ms: whole_millis(ttl),
    })
}

/// A worker that has ended.
#[derive(Debug, Serialize, ToSchema)]
struct StoppedWorkerBody {
    /// Its id.
    worker: String,
}

/// Stops a worker, unless it has ended. Its jobs are due again, and their attempts do not count.
#[utoipa::path(
    delete, path = "/api/v1/queues/{name}/workers/{id}", tag = "queues", params(WorkerParams),
    responses((status = 200, description = "The worker has ended", body = Success<StoppedWorkerBody>), WriteRefusals))]
pub(crate) async fn stop_worker(_: NoQuery, _: Bare, PathWorker(worker): PathWorker) -> ApiResult {
    worker.stop().await?;
    unversioned(StoppedWorkerBody { worker: worker.id() })
}

/// What a worker asks for.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClaimBody {
    /// The most jobs, 1 to 128. Default: 1.
    max: Option<usize>,
    /// How long to wait for the first job, up to 10 minutes. Default: 0.
    #[schema(value_type = Option<DurationBody>)]
    wait: Option<Box<RawValue>>,
}

/// A job that the worker must now run.
#[derive(Debug, Serialize, ToSchema)]
struct ClaimedJobBody<'a> {
    /// Names this attempt in further requests.
    claim: String,
    /// The id of the job, which is the same in all attempts.
    id: &'a str,
    /// The value of the job.
    #[schema(value_type = Value)]
    value: ValueBody<'a>,
    /// The format of the value.
    format: Format,
    /// The number of this attempt, from 1.
    attempt: u32,
    /// When the job was first due, in milliseconds since 1970.
    due: u64,
    /// After this time, the attempt has failed.
    time_limit_ms: u64,
}

impl<'a> From<&'a ClaimedJob> for ClaimedJobBody<'a> {
    fn from(job: &'a ClaimedJob) -> Self {
        Self {
            claim: job.claim.to_string(),
            id: job.claim.id(),
            value: ValueBody::new(&job.value),
            format: job.value.format().into(),
            attempt: job.attempt,
            due: millis(job.due),
            time_limit_ms: whole_millis(job.time_limit),
        }
    }
}

/// The claimed jobs.
#[derive(Debug, Serialize, ToSchema)]
struct ClaimedBody<'a> {
    /// Empty if no job was due in time.
    jobs: Vec<ClaimedJobBody<'a>>,
}

/// Claims due jobs, or waits for one. This does not renew the worker, and gets no job while a renewal is overdue.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/claim", tag = "queues", params(WorkerParams),
    request_body(content = ClaimBody, description = "May be empty"),
    responses((status = 200, description = "The jobs", body = Success<ClaimedBody>), WriteRefusals))]
pub(crate) async fn claim_jobs(
    _: NoQuery,
    _: Bare,
    PathWorker(worker): PathWorker,
    MaybeJson(body): MaybeJson<ClaimBody>,
) -> ApiResult {
    let wait = body.wait.map(|raw| pause("wait", &raw)).transpose()?;
    let jobs = worker
        .claim(body.max.unwrap_or(1), wait.unwrap_or_default())
        .await?;
    unversioned(ClaimedBody {
        jobs: jobs.iter().map(ClaimedJobBody::from).collect(),
    })
}

/// What a worker holds.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RenewBody {
    /// All its claims. One that is missing here, and is older than the TTL, returns to the queue.
    claims: Vec<String>,
    /// The `revision` of the last renewal that was answered before this list was made. No newer claim then returns to the
    /// queue. Without it, a claim must be missing from all lists for half of the TTL.
    revision: Option<u64>,
}

/// The claims that the worker no longer holds.
#[derive(Debug, Serialize, ToSchema)]
struct RenewedBody {
    /// The TTL of the worker.
    ttl_ms: u64,
    /// The claims whose jobs were cancelled.
    cancelled: Vec<String>,
    /// The other claims that have ended, for example at their time limit.
    lost: Vec<String>,
    /// The value for `revision` in the next renewal.
    revision: u64,
}

/// Renews a worker. After `lease_not_found`, its jobs go to other workers: start a new one.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/renew", tag = "queues", params(WorkerParams),
    request_body = RenewBody,
    responses((status = 200, description = "The worker was renewed", body = Success<RenewedBody>), WriteRefusals))]
pub(crate) async fn renew_worker(
    _: NoQuery,
    _: Bare,
    PathWorker(worker): PathWorker,
    Json(body): Json<RenewBody>,
) -> ApiResult {
    let held = body.claims.iter().map(|claim| claim.parse::<ClaimToken>());
    let held = held.collect::<Result<_, _>>()?;
    let renewal = worker.renew(held, body.revision.map(Revision::new)).await?;
    let texts = |claims: &[ClaimToken]| claims.iter().map(ToString::to_string).collect();
    unversioned(RenewedBody {
        ttl_ms: whole_millis(renewal.ttl),
        cancelled: texts(&renewal.cancelled),
        lost: texts(&renewal.lost),
        revision: renewal.revision.get(),
    })
}

/// A claim, and the transaction that commits with its completion.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CompleteBody {
    /// The claim.
    claim: String,
    /// Further claims of this worker. Their jobs are completed too, or none is.
    also: Option<Vec<String>>,
    /// If one of these is false, the worker keeps the job.
    #[serde(default)]
    compare: Vec<CompareBody>,
    /// The steps that run with the completion.
    #[serde(default)]
    success: Vec<OperationBody>,
    /// The steps that run if a compare is false.
    #[serde(default)]
    failure: Vec<OperationBody>,
}

/// Completes a job, together with the steps of a transaction.
///
/// If the worker does not hold a claim, the request fails with 412 `condition_failed`, and writes nothing.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/complete", tag = "queues",
    params(WorkerParams, WriteParams, IdempotencyParams),
    request_body = CompleteBody,
    responses(
        (status = 200, description = "The job is complete if the transaction has succeeded", body = Success<TxnAnswer>),
        WriteRefusals))]
pub(crate) async fn complete_job(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    PathWorker(worker): PathWorker,
    Json(body): Json<CompleteBody>,
) -> ApiResult {
    let mut options: CommitOptions = common.commit_options(&app, &idempotency)?;
    let claims = body
        .also
        .iter()
        .flatten()
        .chain([&body.claim])
        .map(|claim| claim.parse::<ClaimToken>());
    options.completes = Some((worker, claims.collect::<Result<_, _>>()?));
    let txn = TxnBody {
        compare: body.compare,
        success: body.success,
        failure: body.failure,
    };
    commit(&app, txn, options).await
}

/// An attempt that has failed.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailBody {
    /// The claim.
    claim: String,
    /// The cause. The job keeps its first 512 bytes.
    error: String,
}

fn ended(claim: &ClaimToken) -> ApiResult {
    let id = claim.id().to_owned();
    unversioned(JobIdBody { id })
}

/// Ends an attempt as failed. The job runs again after the backoff, or is dead.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/fail", tag = "queues", params(WorkerParams),
    request_body = FailBody,
    responses((status = 200, description = "The attempt has ended", body = Success<JobIdBody>), WriteRefusals))]
pub(crate) async fn fail_job(
    _: NoQuery,
    _: Bare,
    PathWorker(worker): PathWorker,
    Json(body): Json<FailBody>,
) -> ApiResult {
    let claim = body.claim.parse()?;
    worker.fail(&claim, body.error).await?;
    ended(&claim)
}

/// Makes a job dead, whatever attempts it has left.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/give_up", tag = "queues", params(WorkerParams),
    request_body = FailBody,
    responses((status = 200, description = "The job is dead", body = Success<JobIdBody>), WriteRefusals))]
pub(crate) async fn give_up_job(
    _: NoQuery,
    _: Bare,
    PathWorker(worker): PathWorker,
    Json(body): Json<FailBody>,
) -> ApiResult {
    let claim = body.claim.parse()?;
    worker.give_up(&claim, body.error).await?;
    ended(&claim)
}

/// A job that waits.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnoozeBody {
    /// The claim.
    claim: String,
    /// The pause, which can be 0.
    #[schema(value_type = DurationBody)]
    after: Box<RawValue>,
}

/// Makes a job due again after a pause. The attempt does not count.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/snooze", tag = "queues", params(WorkerParams),
    request_body = SnoozeBody,
    responses((status = 200, description = "The job is waiting", body = Success<JobIdBody>), WriteRefusals))]
pub(crate) async fn snooze(
    _: NoQuery,
    _: Bare,
    PathWorker(worker): PathWorker,
    Json(body): Json<SnoozeBody>,
) -> ApiResult {
    let claim = body.claim.parse()?;
    worker.snooze(&claim, pause("after", &body.after)?).await?;
    ended(&claim)
}

/// The same as `/snooze`.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/workers/{id}/wait", tag = "queues", params(WorkerParams),
    request_body = SnoozeBody,
    responses((status = 200, description = "The job is waiting", body = Success<JobIdBody>), WriteRefusals))]
pub(crate) async fn snooze_job(
    query: NoQuery,
    bare: Bare,
    worker: PathWorker,
    body: Json<SnoozeBody>,
) -> ApiResult {
    snooze(query, bare, worker, body).await
}
