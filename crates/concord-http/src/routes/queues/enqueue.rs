//! Requests that add jobs: one, many, or as a step of a transaction.

use std::time::{Duration, SystemTime};

use concord_core::reply::RequestPart;
use concord_kv::Concord;
use concord_kv::interface::clients::{Commit, CommitOptions, JobOutcome, JobStep, Step, StepOutcome};
use concord_remote::api::{DurationBody, Format};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::jobs::EnqueuedBody;
use crate::extract::app::{App, WriteParams};
use crate::extract::body::{Json, each, length, pause};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::IdempotencyHeader;
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::{Ok as Success, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::value::value_of;
use crate::routes::docs::WriteRefusals;
use crate::routes::hold::PathName;

/// A job to add.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewJobBody {
    /// The queue. Only a step of a transaction has it, and needs it.
    queue: Option<String>,
    /// The value of the job: any JSON.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The format of the value. Default: `document`, also for a string.
    format: Option<Format>,
    /// The id, of 1 to 255 bytes. Nothing is added while a waiting or running job has it, and a dead one is replaced.
    /// Without it, Concord chooses one.
    id: Option<String>,
    /// The delay. Without it and `at`, the job is due at once.
    #[schema(value_type = Option<DurationBody>)]
    after: Option<Box<RawValue>>,
    /// When the job is due, in milliseconds since 1970.
    at: Option<u64>,
    /// Replace any job with this id. A running one is cancelled, and the new one starts when that attempt has ended.
    #[serde(default)]
    replace: bool,
    /// The time limit of each attempt, instead of the worker's.
    #[schema(value_type = Option<DurationBody>)]
    time_limit: Option<Box<RawValue>>,
}

/// Does not show the value, which may be secret and large.
impl std::fmt::Debug for NewJobBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewJobBody")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl NewJobBody {
    /// `in_path` is the queue that the path of the request names.
    pub(crate) fn step<'a>(self, db: &'a Concord, in_path: Option<&str>) -> ApiResult<JobStep<'a>> {
        let Some(queue) = in_path.xor(self.queue.as_deref()) else {
            let message = "a step of a transaction needs `queue`, and a request for a queue does not take it";
            return Err(ApiError::invalid_request(message).with("field", "queue".to_owned()));
        };
        let value = value_of(&self.value, self.format.or(Some(Format::Document)))?;
        JobStep::enqueue(db, queue, value, |job| {
            let mut job = match (&self.after, self.at) {
                (None, None) => job,
                (Some(after), None) => job.after(pause("after", after)?),
                (None, Some(at)) => job.at(time_of(at)?),
                (Some(_), Some(_)) => {
                    return Err(ApiError::invalid_request("a job has `after` or `at`, not both"));
                }
            };
            if let Some(id) = &self.id {
                job = job.id(id);
            }
            if let Some(limit) = &self.time_limit {
                job = job.time_limit(length("time_limit", limit)?);
            }
            Ok(if self.replace { job.replace() } else { job })
        })
    }

    fn check_repeatable(&self, idempotency: &IdempotencyHeader) -> ApiResult<()> {
        if idempotency.0.is_some() && self.id.is_none() {
            let message = "an idempotency key does not make this request safe to repeat";
            return Err(ApiError::invalid_request(message).advice("send a write id, or give the job an id"));
        }
        Ok(())
    }
}

fn time_of(millis: u64) -> ApiResult<SystemTime> {
    let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(millis));
    time.ok_or_else(|| ApiError::invalid_request("`at` is too far in the future"))
}

/// Runs changes of queues as one transaction, and returns one answer for each.
pub(super) async fn change_jobs(
    app: &App,
    common: &WriteParams,
    jobs: Vec<JobStep<'_>>,
) -> ApiResult<Vec<JobOutcome>> {
    let mut options = CommitOptions::default();
    options.timeout = Some(common.timeout(app)?);
    let steps = jobs.into_iter().map(|job| Step::Job(Box::new(job))).collect();
    let done = Commit::new(Vec::new(), steps, Vec::new())
        .run(&app.concord, options)
        .await?;
    let outcomes = done.results.into_iter().filter_map(|result| match result {
        StepOutcome::Job(outcome) => Some(outcome),
        StepOutcome::Plain(_) | StepOutcome::Added | StepOutcome::Nested(_) | _ => None,
    });
    Ok(outcomes.collect())
}

fn enqueued(outcomes: Vec<JobOutcome>) -> impl Iterator<Item = EnqueuedBody> {
    outcomes.into_iter().filter_map(|outcome| match outcome {
        JobOutcome::Enqueued(job) => Some(job.into()),
        JobOutcome::Cancelled(..) | JobOutcome::NotFound(_) | _ => None,
    })
}

/// Adds a job to a queue. It needs `write` for the keys of the queue, and with an `id` also `read`.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/jobs", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded"), WriteParams),
    request_body = NewJobBody,
    responses((status = 200, description = "The queue has a job with this id", body = Success<EnqueuedBody>), WriteRefusals))]
pub(crate) async fn add_job(
    app: App,
    PathName(name): PathName,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<NewJobBody>,
) -> ApiResult {
    body.check_repeatable(&idempotency)?;
    let job = body.step(&app.concord, Some(&name))?;
    unversioned(enqueued(change_jobs(&app, &common, vec![job]).await?).next())
}

/// Jobs to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewJobsBody {
    /// Up to 3,333 jobs. A job with an id counts as two, and one that replaces another as three.
    jobs: Vec<NewJobBody>,
}

/// The results of adding jobs.
#[derive(Debug, Serialize, ToSchema)]
struct EnqueuedJobsBody {
    /// One result for each job, in order.
    jobs: Vec<EnqueuedBody>,
}

/// Adds several jobs to a queue: all of them, or none.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/bulk", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded"), WriteParams),
    request_body = NewJobsBody,
    responses((status = 200, description = "The queue has these jobs", body = Success<EnqueuedJobsBody>), WriteRefusals))]
pub(crate) async fn add_jobs(
    app: App,
    PathName(name): PathName,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<NewJobsBody>,
) -> ApiResult {
    let jobs = each(RequestPart::Item, body.jobs, |job| {
        job.check_repeatable(&idempotency)?;
        job.step(&app.concord, Some(&name))
    })?;
    let jobs = enqueued(change_jobs(&app, &common, jobs).await?).collect();
    unversioned(EnqueuedJobsBody { jobs })
}
