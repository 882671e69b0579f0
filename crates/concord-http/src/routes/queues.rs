//! Requests for queues of jobs: their numbers, and their dead jobs.

use std::time::SystemTime;

use concord_api::ValueBody;
use concord_kv::jobs::{DeadJobs, QueueStatus};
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
    /// The jobs that a worker has claimed.
    running: u64,
    /// The jobs that no worker tries again.
    dead: u64,
    /// The workers whose leases have not expired.
    workers: u64,
    /// The schedules.
    schedules: u64,
}

/// Queues of jobs.
#[derive(Debug, Serialize, ToSchema)]
pub struct QueuesBody {
    /// The first 1,000 queues.
    queues: Vec<QueueBody>,
}

impl From<Vec<QueueStatus>> for QueuesBody {
    fn from(all: Vec<QueueStatus>) -> Self {
        let body = |QueueStatus {
                        name,
                        waiting,
                        running,
                        dead,
                        workers,
                        schedules,
                        ..
                    }| QueueBody {
            name,
            waiting,
            running,
            dead,
            workers,
            schedules,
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
        let millis = |time: SystemTime| {
            time.duration_since(SystemTime::UNIX_EPOCH)
                .ok()?
                .as_millis()
                .try_into()
                .ok()
        };
        let jobs = page.jobs.iter().map(|job| DeadJobBody {
            id: &job.id,
            value: job.value.as_ref().map(ValueBody::new),
            attempts: job.attempts,
            error: &job.error,
            failed_at: job.failed_at.and_then(millis),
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

/// A job that is no longer dead.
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
