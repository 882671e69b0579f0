//! Requests for the schedules of a queue: ensure, list and delete.

use concord_kv::jobs::{Schedule, ScheduleInfo};
use concord_kv::{Concord, Error, ErrorKind};
use concord_remote::api::{DurationBody, Format};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::millis;
use crate::extract::app::App;
use crate::extract::body::{Json, length};
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::answer::{Ok as Success, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::value::value_of;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{PathInstance, PathName};

/// A schedule.
#[derive(Debug, Serialize, ToSchema)]
struct ScheduleBody<'a> {
    /// The name of the schedule.
    name: &'a str,
    /// Its rule, as text for people. Null if it cannot be read.
    rule: Option<String>,
    /// The time of its next tick, in milliseconds since 1970.
    next: u64,
    /// Whether that tick is more than a minute late.
    is_overdue: bool,
}

/// The schedules of a queue.
#[derive(Debug, Serialize, ToSchema)]
pub struct SchedulesBody<'a> {
    /// The schedules, in the order of their names.
    schedules: Vec<ScheduleBody<'a>>,
}

impl<'a> From<&'a [ScheduleInfo]> for SchedulesBody<'a> {
    fn from(all: &'a [ScheduleInfo]) -> Self {
        let body = |one: &'a ScheduleInfo| ScheduleBody {
            name: &one.name,
            rule: one.schedule.as_ref().map(ToString::to_string),
            next: millis(one.next),
            is_overdue: one.is_overdue,
        };
        Self {
            schedules: all.iter().map(body).collect(),
        }
    }
}

/// Lists the schedules of a queue.
#[utoipa::path(
    get, path = "/api/v1/queues/{name}/schedules", tag = "queues",
    params(("name" = String, Path, description = "The queue, percent-encoded")),
    responses((status = 200, description = "The schedules", body = Success<SchedulesBody>), ReadRefusals))]
pub(crate) async fn list_schedules(app: App, PathName(name): PathName, _: NoQuery) -> ApiResult {
    let all = app.concord.queue::<()>(name).schedules().await?;
    unversioned(SchedulesBody::from(all.as_slice()))
}

/// A schedule to store. It has `every` or `cron`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewScheduleBody {
    /// The value of its jobs: any JSON.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The interval, of at least 100 ms.
    #[schema(value_type = Option<DurationBody>)]
    every: Option<Box<RawValue>>,
    /// An expression of crontab, such as `30 2 * * *`.
    cron: Option<String>,
    /// The time zone of `cron`, such as `Europe/Berlin`. Default: `UTC`.
    zone: Option<String>,
    /// Skip a tick while the last job is waiting or running.
    #[serde(default)]
    skip_overlaps: bool,
}

/// A schedule that is stored.
#[derive(Debug, Serialize, ToSchema)]
struct EnsuredScheduleBody {
    /// The name of the schedule.
    name: String,
    /// The time of its next tick, in milliseconds since 1970.
    next: u64,
}

/// Stores a schedule, or replaces one that differs. It ticks while the queue has a worker.
#[utoipa::path(
    put, path = "/api/v1/queues/{name}/schedules/{id}", tag = "queues",
    params(
        ("name" = String, Path, description = "The queue, percent-encoded"),
        ("id" = String, Path, description = "The name of the schedule, percent-encoded")),
    request_body = NewScheduleBody,
    responses((status = 200, description = "The schedule is stored", body = Success<EnsuredScheduleBody>), WriteRefusals))]
pub(crate) async fn ensure_schedule(
    app: App,
    PathName(queue): PathName,
    PathInstance(name): PathInstance,
    _: NoQuery,
    _: Bare,
    Json(body): Json<NewScheduleBody>,
) -> ApiResult {
    let mut schedule = match (body.every, body.cron, body.zone) {
        (Some(every), None, None) => Schedule::every(length("every", &every)?)?,
        (None, Some(cron), zone) => Schedule::cron(&cron, zone.as_deref().unwrap_or("UTC"))?,
        _ => {
            return Err(ApiError::invalid_request(
                "a schedule has either `every`, or `cron` with an optional `zone`",
            ));
        }
    };
    if body.skip_overlaps {
        schedule = schedule.skip_overlaps();
    }
    let job = value_of(&body.value, Some(Format::Document))?;
    let next = millis(
        app.concord
            .queue::<()>(queue)
            .ensure_packed_schedule(&name, schedule, job)
            .await?,
    );
    unversioned(EnsuredScheduleBody { name, next })
}

/// Deletes a schedule.
///
/// # Errors
///
/// `not_found` if the queue does not have it; otherwise those of a write.
pub async fn delete_existing_schedule(db: &Concord, queue: &str, name: &str) -> Result<(), Error> {
    match db.queue::<()>(queue).delete_schedule(name).await? {
        true => Ok(()),
        false => Err(Error::new(
            ErrorKind::NotFound,
            format!("the queue {queue} has no schedule {name:?}"),
        )),
    }
}

/// A schedule that is deleted.
#[derive(Debug, Serialize, ToSchema)]
struct DeletedScheduleBody {
    /// The name of the schedule.
    name: String,
}

/// Deletes a schedule. Its jobs stay.
#[utoipa::path(
    delete, path = "/api/v1/queues/{name}/schedules/{id}", tag = "queues",
    params(
        ("name" = String, Path, description = "The queue, percent-encoded"),
        ("id" = String, Path, description = "The name of the schedule, percent-encoded")),
    responses((status = 200, description = "The schedule is deleted", body = Success<DeletedScheduleBody>), WriteRefusals))]
pub(crate) async fn delete_schedule(
    app: App,
    PathName(queue): PathName,
    PathInstance(name): PathInstance,
    _: NoQuery,
    _: Bare,
) -> ApiResult {
    delete_existing_schedule(&app.concord, &queue, &name).await?;
    unversioned(DeletedScheduleBody { name })
}
