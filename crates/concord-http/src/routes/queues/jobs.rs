//! Requests for the jobs of a queue: list, show, cancel and clear.

use concord_core::document::packed::{Head, head};
use concord_kv::interface::clients::{JobOutcome, JobStep};
use concord_kv::jobs::{Enqueued, JobInfo, JobPage, JobState};
use concord_kv::{Concord, Error, ErrorKind, Queue, ToDoc as _};
use concord_remote::api::{Format, ValueBody};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::enqueue::change_jobs;
use super::millis;
use crate::extract::app::{App, WriteParams};
use crate::extract::idempotency::Bare;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::{Ok as Success, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{PathInstance, PathName};

/// A job in its queue.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobBody<'a> {
    /// The id of the job.
    id: &'a str,
    /// `waiting`, `running` or `dead`.
    state: &'static str,
    /// The value of the job. Null also if it was deleted by hand.
    #[schema(value_type = Value)]
    value: Option<ValueBody<'a>>,
    /// The format of the value.
    format: Option<Format>,
    /// The number of attempts, with one that is running.
    attempts: u32,
    /// When a waiting job is due next, in milliseconds since 1970. For another job, when it was first due.
    due: u64,
    /// Why the last failed attempt has failed.
    error: Option<&'a str>,
    /// When it has failed, in milliseconds since 1970. Null also if the store was full.
    failed_at: Option<u64>,
    /// The task of Celery that the job carries. Missing for any other job.
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<TaskBody>,
}

/// A task of Celery.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TaskBody {
    /// The name of the task.
    pub name: String,
    /// The id that Celery has given it.
    pub id: String,
}

/// The parts of a message that name its task. `docs/reference/celery.md` describes the format.
#[derive(Deserialize)]
struct Envelope {
    format: u32,
    message: String,
}

#[derive(Deserialize)]
struct Message {
    headers: Headers,
}

#[derive(Deserialize)]
struct Headers {
    task: String,
    id: String,
}

impl TaskBody {
    /// Returns the task that a job carries, or `None` for any other job.
    pub fn of(job: &JobInfo) -> Option<Self> {
        let value = job.value.as_ref()?;
        // A failed conversion reads the whole value again, to name the cause.
        if !matches!(head(value.bytes()), Some((Head::Map(_), _))) {
            return None;
        }
        let envelope: Envelope = value.to_doc().ok()?;
        if envelope.format != 1 {
            return None;
        }
        let Message { headers } = serde_json::from_str(&envelope.message).ok()?;
        Some(Self {
            name: headers.task,
            id: headers.id,
        })
    }
}

impl<'a> From<&'a JobInfo> for JobBody<'a> {
    fn from(job: &'a JobInfo) -> Self {
        Self {
            id: &job.id,
            state: job.state.name(),
            value: job.value.as_ref().map(ValueBody::new),
            format: job.value.as_ref().map(|value| value.format().into()),
            attempts: job.attempts,
            due: millis(job.due),
            error: job.error.as_deref(),
            failed_at: job.failed_at.map(millis),
            task: TaskBody::of(job),
        }
    }
}

/// One page of jobs.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobsBody<'a> {
    /// Up to 100 jobs. Waiting jobs are ordered by their due times.
    jobs: Vec<JobBody<'a>>,
    /// The value of `after` for the next page. Null after the last page.
    next: Option<&'a str>,
}

impl<'a> From<&'a JobPage> for JobsBody<'a> {
    fn from(page: &'a JobPage) -> Self {
        Self {
            jobs: page.jobs.iter().map(JobBody::from).collect(),
            next: page.next.as_deref(),
        }
    }
}

/// The state of the listed jobs, and the start of a page.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct JobsParams {
    /// `waiting` (the default), `running` or `dead`.
    state: Option<String>,
    /// The `next` of the previous page.
    after: Option<String>,
}

/// Reads the name of a state.
///
/// # Errors
///
/// `invalid_request` for any other text.
pub fn job_state(name: &str) -> Result<JobState, Error> {
    let mut states = [JobState::Waiting, JobState::Running, JobState::Dead].into_iter();
    let state = states.find(|state| state.name() == name);
    state.ok_or_else(|| Error::invalid_request("the state of a job is waiting, running or dead"))
}

/// Returns a job.
///
/// # Errors
///
/// `not_found` if the queue does not have it; otherwise those of a read.
pub async fn existing_job(db: &Concord, queue: &str, id: &str) -> Result<JobInfo, Error> {
    let job = db.queue::<()>(queue).get(id).await?;
    job.ok_or_else(|| {
        Error::new(
            ErrorKind::NotFound,
            format!("the queue {queue} has no job {id:?}"),
        )
    })
}

/// Lists the jobs of a queue that are in one state.
#[utoipa::path(
    get, path = "/api/v1/queues/{name}/jobs", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded"), JobsParams),
    responses((status = 200, description = "One page", body = Success<JobsBody>), ReadRefusals))]
pub(crate) async fn list_jobs(
    app: App,
    PathName(name): PathName,
    Query(params, ..): Query<JobsParams>,
) -> ApiResult {
    let state = params.state.as_deref().map_or(Ok(JobState::Waiting), job_state)?;
    let page = app
        .concord
        .queue::<()>(name)
        .jobs(state, params.after.as_deref())
        .await?;
    unversioned(JobsBody::from(&page))
}

/// Shows a job. One that is complete or cancelled is not found.
#[utoipa::path(
    get, path = "/api/v1/queues/{name}/jobs/{id}", tag = "queues",
    params(
        ("name" = String, Path, description = "The queue, percent-encoded"),
        ("id" = String, Path, description = "The job, percent-encoded")),
    responses((status = 200, description = "The job", body = Success<JobBody>), ReadRefusals))]
pub(crate) async fn show_job(
    app: App,
    PathName(name): PathName,
    PathInstance(id): PathInstance,
    _: NoQuery,
) -> ApiResult {
    unversioned(JobBody::from(&existing_job(&app.concord, &name, &id).await?))
}

/// The result of adding a job.
#[derive(Debug, Serialize, ToSchema)]
pub struct EnqueuedBody {
    /// The id of the job.
    id: String,
    /// False if the queue already had a job with this id.
    is_new: bool,
    /// Whether that job is replaced: because it was dead, or by `replace`.
    is_replaced: bool,
}

impl From<Enqueued> for EnqueuedBody {
    fn from(job: Enqueued) -> Self {
        Self {
            id: job.id,
            is_new: job.is_new,
            is_replaced: job.is_replaced,
        }
    }
}

/// Reads the JSON of a job by the rules for documents: for the command line. A node keeps the value packed.
///
/// # Errors
///
/// `invalid_value` if no document can hold it.
pub fn job_value(json: &str) -> Result<serde_json::Value, Error> {
    let invalid = |error| {
        Error::new(
            ErrorKind::InvalidValue,
            format!("the job is not valid JSON: {error}"),
        )
    };
    let document = concord_kv::document::document_from_json(json).map_err(invalid)?;
    Ok(concord_kv::Value::document(&document)?.parse()?)
}

/// A job that is cancelled.
#[derive(Debug, Serialize, ToSchema)]
pub struct CancelledBody<'a> {
    /// The id of the job.
    id: &'a str,
    /// The state that it had.
    state: &'static str,
}

impl<'a> CancelledBody<'a> {
    /// Returns the answer for a job that had this state.
    pub const fn new(id: &'a str, state: JobState) -> Self {
        Self {
            id,
            state: state.name(),
        }
    }
}

/// Cancels a job in any state. A running job can no longer complete.
#[utoipa::path(
    delete, path = "/api/v1/queues/{name}/jobs/{id}", tag = "queues",
    params(
        ("name" = String, Path, description = "The queue, percent-encoded"),
        ("id" = String, Path, description = "The job, percent-encoded")),
    responses((status = 200, description = "The job is deleted", body = Success<CancelledBody>), WriteRefusals))]
pub(crate) async fn cancel_job(
    app: App,
    PathName(name): PathName,
    PathInstance(id): PathInstance,
    _: NoQuery,
    _: Bare,
) -> ApiResult {
    let step = JobStep::cancel(&name, id)?;
    match change_jobs(&app, &WriteParams::default(), vec![step])
        .await?
        .pop()
    {
        Some(JobOutcome::Cancelled(id, state)) => unversioned(CancelledBody::new(&id, state)),
        Some(JobOutcome::NotFound(error)) => Err(error.into()),
        Some(_) | None => Err(ApiError::new(
            ErrorKind::OutcomeUnknown,
            "the reply is not that of a cancellation",
        )),
    }
}

/// The jobs to delete.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ClearParams {
    /// `waiting` or `dead`. Default: both.
    state: Option<String>,
}

/// The result of clearing a queue.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClearedBody {
    /// The number of deleted jobs.
    deleted: u64,
}

impl ClearedBody {
    /// Deletes the jobs of a state, or else the waiting and the dead ones.
    ///
    /// # Errors
    ///
    /// Those of `Queue::clear`.
    pub async fn clear(queue: &Queue<()>, state: Option<&str>) -> Result<Self, Error> {
        let deleted = match state {
            Some(state) => queue.clear(&[job_state(state)?]).await?,
            None => queue.clear(&[JobState::Waiting, JobState::Dead]).await?,
        };
        Ok(Self { deleted })
    }

    /// Returns the number of deleted jobs.
    pub const fn deleted(&self) -> u64 {
        self.deleted
    }
}

/// Deletes the waiting and the dead jobs of a queue. Running jobs continue, and schedules stay.
#[utoipa::path(
    delete, path = "/api/v1/queues/{name}/jobs", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded"), ClearParams),
    responses((status = 200, description = "The jobs are deleted", body = Success<ClearedBody>), WriteRefusals))]
pub(crate) async fn clear_jobs(
    app: App,
    PathName(name): PathName,
    Query(params, ..): Query<ClearParams>,
    _: Bare,
) -> ApiResult {
    unversioned(ClearedBody::clear(&app.concord.queue(name), params.state.as_deref()).await?)
}
