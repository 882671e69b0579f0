//! Requests for queues of jobs: their numbers, their pause, and their dead jobs.

pub(crate) mod enqueue;
pub(crate) mod jobs;
pub(crate) mod schedules;
pub(crate) mod workers;

use std::time::SystemTime;

use concord_kv::jobs::{DeadJobs, QueueStatus};
use concord_kv::{Error, Queue};
use concord_remote::api::ValueBody;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::App;
use crate::extract::idempotency::Bare;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::{Ok as Success, unversioned};
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{PathInstance, PathName};

/// The numbers of a queue, at one revision.
#[derive(Debug, Serialize, ToSchema)]
struct QueueBody {
    /// The name of the queue.
    name: String,
    /// The jobs that are due, delayed, or between two attempts.
    waiting: u64,
    /// The waiting jobs that a worker may claim.
    due: u64,
    /// The other waiting jobs.
    delayed: u64,
    /// The jobs that a worker has claimed.
    running: u64,
    /// The jobs that no worker tries again.
    dead: u64,
    /// The workers whose leases have not expired.
    workers: u64,
    /// The schedules.
    schedules: u64,
    /// The schedules whose ticks are more than a minute late.
    overdue_schedules: u64,
    /// For how long the oldest due job has been due, in milliseconds. 0 if none is due.
    oldest_due_ms: u64,
    /// Whether its workers start no job.
    is_paused: bool,
}

/// Returns the milliseconds since 1970.
fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Queues of jobs.
#[derive(Debug, Serialize, ToSchema)]
pub struct QueuesBody {
    /// The first 1,000 queues.
    queues: Vec<QueueBody>,
}

impl From<Vec<QueueStatus>> for QueuesBody {
    fn from(all: Vec<QueueStatus>) -> Self {
        let body = |queue: QueueStatus| QueueBody {
            name: queue.name,
            waiting: queue.waiting,
            due: queue.due,
            delayed: queue.delayed,
            running: queue.running,
            dead: queue.dead,
            workers: queue.workers,
            schedules: queue.schedules,
            overdue_schedules: queue.overdue_schedules,
            oldest_due_ms: queue.oldest_due.as_millis().try_into().unwrap_or(u64::MAX),
            is_paused: queue.is_paused,
        };
        Self {
            queues: all.into_iter().map(body).collect(),
        }
    }
}

/// The filter for queues.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct QueuesParams {
    /// Only queues whose names have this prefix. `ID#` selects the queues of a tenant.
    prefix: String,
}

/// Lists the queues that have jobs, workers or schedules.
#[utoipa::path(
    get, path = "/api/v1/queues", tag = "queues", params(QueuesParams),
    responses((status = 200, description = "The queues", body = Success<QueuesBody>), ReadRefusals))]
pub(crate) async fn queues(app: App, Query(params, ..): Query<QueuesParams>) -> ApiResult {
    unversioned(QueuesBody::from(app.concord.queues(&params.prefix).await?))
}

/// The result of a pause, or of its end.
#[derive(Debug, Serialize, ToSchema)]
pub struct PausedBody {
    /// Whether the queue is paused now.
    is_paused: bool,
    /// False if that was so before.
    has_changed: bool,
}

impl PausedBody {
    /// Pauses or resumes a queue.
    ///
    /// # Errors
    ///
    /// `not_found` if the queue has no job, worker or schedule; otherwise those of a write.
    pub async fn set(queue: &Queue<()>, is_paused: bool) -> Result<Self, Error> {
        let has_changed = if is_paused {
            queue.pause().await?
        } else {
            queue.resume().await?
        };
        Ok(Self {
            is_paused,
            has_changed,
        })
    }
}

/// Keeps the workers of a queue from starting jobs. Running jobs continue.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/pause", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded")),
    responses((status = 200, description = "The queue is paused", body = Success<PausedBody>), WriteRefusals))]
pub(crate) async fn pause_queue(app: App, PathName(name): PathName, _: NoQuery, _: Bare) -> ApiResult {
    unversioned(PausedBody::set(&app.concord.queue(name), true).await?)
}

/// Ends the pause of a queue.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/resume", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded")),
    responses((status = 200, description = "The queue is not paused", body = Success<PausedBody>), WriteRefusals))]
pub(crate) async fn resume_queue(app: App, PathName(name): PathName, _: NoQuery, _: Bare) -> ApiResult {
    unversioned(PausedBody::set(&app.concord.queue(name), false).await?)
}

/// A job that no worker tries again.
#[derive(Debug, Serialize, ToSchema)]
struct DeadJobBody<'a> {
    /// The id of the job.
    id: &'a str,
    /// The value of the job. Null also if it was deleted by hand.
    #[schema(value_type = Value)]
    value: Option<ValueBody<'a>>,
    /// The number of attempts.
    attempts: u32,
    /// Why the last attempt has failed.
    error: &'a str,
    /// When it has failed, in milliseconds since 1970. Null if the store was full.
    failed_at: Option<u64>,
}

/// One page of dead jobs.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadJobsBody<'a> {
    /// Up to 100 jobs, in the order of their ids.
    jobs: Vec<DeadJobBody<'a>>,
    /// The value of `after` for the next page. Null after the last page.
    next: Option<&'a str>,
}

impl<'a> From<&'a DeadJobs> for DeadJobsBody<'a> {
    fn from(page: &'a DeadJobs) -> Self {
        let jobs = page.jobs.iter().map(|job| DeadJobBody {
            id: &job.id,
            value: job.value.as_ref().map(ValueBody::new),
            attempts: job.attempts,
            error: &job.error,
            failed_at: job.failed_at.map(millis),
        });
        Self {
            jobs: jobs.collect(),
            next: page.next.as_deref(),
        }
    }
}

/// The start of a page.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeadJobsParams {
    /// Only jobs whose ids follow this one.
    after: Option<String>,
}

/// Lists the dead jobs of a queue.
#[utoipa::path(
    get, path = "/api/v1/queues/{name}/dead", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded"), DeadJobsParams),
    responses((status = 200, description = "One page", body = Success<DeadJobsBody>), ReadRefusals))]
pub(crate) async fn dead_jobs(
    app: App,
    PathName(name): PathName,
    Query(params, ..): Query<DeadJobsParams>,
) -> ApiResult {
    let page = app
        .concord
        .queue::<()>(name)
        .dead_jobs(params.after.as_deref())
        .await?;
    unversioned(DeadJobsBody::from(&page))
}

/// The job that a request has changed.
#[derive(Debug, Serialize, ToSchema)]
struct JobIdBody {
    /// The id of the job.
    id: String,
}

/// Makes a dead job due at once, with all of its attempts.
#[utoipa::path(
    post, path = "/api/v1/queues/{name}/dead/{id}/retry", tag = "queues",
    params(
        ("name" = String, Path, description = "The queue, percent-encoded"),
        ("id" = String, Path, description = "The job, percent-encoded")),
    responses((status = 200, description = "The job is waiting", body = Success<JobIdBody>), WriteRefusals))]
pub(crate) async fn retry_job(
    app: App,
    PathName(name): PathName,
    PathInstance(id): PathInstance,
    _: NoQuery,
    _: Bare,
) -> ApiResult {
    app.concord.queue::<()>(name).retry_dead(&id).await?;
    unversioned(JobIdBody { id })
}

/// Deletes a dead job.
#[utoipa::path(
    delete, path = "/api/v1/queues/{name}/dead/{id}", tag = "queues",
    params(
        ("name" = String, Path, description = "The queue, percent-encoded"),
        ("id" = String, Path, description = "The job, percent-encoded")),
    responses((status = 200, description = "The job is deleted", body = Success<JobIdBody>), WriteRefusals))]
pub(crate) async fn delete_job(
    app: App,
    PathName(name): PathName,
    PathInstance(id): PathInstance,
    _: NoQuery,
    _: Bare,
) -> ApiResult {
    app.concord.queue::<()>(name).delete_dead(&id).await?;
    unversioned(JobIdBody { id })
}
