//! Requests for the schedules of a queue: list and delete.

use concord_kv::jobs::ScheduleInfo;
use concord_kv::{Concord, Error, ErrorKind};
use serde::Serialize;
use utoipa::ToSchema;

use super::millis;
use crate::extract::app::App;
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::answer::{Ok as Success, unversioned};
use crate::respond::error::ApiResult;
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
