//! Commands for queues of jobs.

use std::time::{Duration, SystemTime};

use concord_http::json::{
    CancelledBody, ClearedBody, DeadJobsBody, EnqueuedBody, JobBody, JobsBody, PausedBody, QueuesBody,
    SchedulesBody, TaskBody, delete_existing_schedule, existing_job, job_state, job_value,
};
use concord_kv::jobs::{DeadJob, JobInfo, JobState, QueueStatus, ScheduleInfo};
use concord_kv::{Concord, Error, ErrorKind, Queue};
use concord_query::duration;
use serde_json::json;

use crate::args::{AddJobArgs, DeadJobsArgs, QueueCommand};
use crate::error::CliError;
use crate::escape::shown;
use crate::output::{Out, cell, moment, note};
use crate::session::Session;

/// `concord queue ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &QueueCommand,
) -> Result<(), CliError> {
    match command {
        QueueCommand::List { prefix, .. } => {
            list(out, db.all_queues(prefix.as_deref().unwrap_or_default()).await?)
        }
        QueueCommand::Jobs { args, state, all } => {
            list_jobs(out, &db.queue(&args.queue), job_state(state)?, *all).await
        }
        QueueCommand::Show(args) => show(out, &existing_job(db, &args.queue, &args.id).await?),
        QueueCommand::Add(args) => add(out, db, args).await,
        QueueCommand::Cancel(args) => {
            let state = db.queue::<()>(&args.queue).cancel(&args.id).await?;
            out.answer(
                &CancelledBody::new(&args.id, state),
                format!("cancelled a {} job", state.name()),
            )
        }
        QueueCommand::Clear { args, state, yes } => {
            clear(out, &db.queue(&args.queue), state.as_deref(), *yes).await
        }
        QueueCommand::Pause(args) => {
            out.answer(&PausedBody::set(&db.queue(&args.queue), true).await?, "paused")
        }
        QueueCommand::Resume(args) => {
            out.answer(&PausedBody::set(&db.queue(&args.queue), false).await?, "resumed")
        }
        QueueCommand::Schedules(args) => list_schedules(out, &db.queue(&args.queue)).await,
        QueueCommand::Unschedule { args, name } => {
            delete_existing_schedule(db, &args.queue, name).await?;
            out.answer(&json!({ "name": name }), "deleted")
        }
        QueueCommand::Dead { queue, .. } => list_dead(out, &db.queue(queue)).await,
        QueueCommand::Retry(args) => {
            let queue = db.queue(&args.queue);
            let count = each(&queue, args, Queue::retry_dead).await?;
            if count == 0 {
                queue.check_exists().await?;
            }
            counted(out, "retried", count)
        }
        QueueCommand::Delete(args) => counted(
            out,
            "deleted",
            each(&db.queue(&args.queue), args, Queue::delete_dead).await?,
        ),
    }
}

async fn clear(
    out: &mut Out,
    queue: &Queue<()>,
    state: Option<&str>,
    is_confirmed: bool,
) -> Result<(), CliError> {
    if !is_confirmed {
        queue.check_exists().await?;
        let status = queue.status().await?;
        let counts = [("waiting", status.waiting), ("dead", status.dead)].into_iter();
        let selected = counts.filter(|(name, _)| state.is_none_or(|state| state == *name));
        let jobs = Vec::from_iter(selected.map(|(name, count)| format!("{count} {name}"))).join(" and ");
        return Err(CliError::Usage(format!("this deletes {jobs} jobs: add --yes")));
    }
    let cleared = ClearedBody::clear(queue, state).await?;
    if cleared.deleted() == 0 {
        note("no queue of this name has such a job: `concord queue list` shows the queues");
    }
    out.answer(&cleared, format!("deleted {}", cleared.deleted()))
}

fn counted(out: &mut Out, verb: &str, count: u64) -> Result<(), CliError> {
    if count == 0 {
        note("no queue of this name has a dead job: `concord queue list` shows the queues");
    }
    out.answer(&json!({ verb: count }), format!("{verb} {count}"))
}

fn time(time: Option<SystemTime>) -> String {
    let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    moment(since.and_then(|since| since.as_millis().try_into().ok()))
}

fn list(out: &mut Out, all: Vec<QueueStatus>) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&QueuesBody::from(all));
    }
    let row = |one: &QueueStatus| {
        let counts = [
            one.waiting,
            one.running,
            one.dead,
            one.workers,
            one.schedules,
            one.due,
        ];
        let oldest = duration::format(Duration::from_secs(one.oldest_due.as_secs()));
        let notes = [
            one.is_paused.then(|| "paused".to_owned()),
            (one.overdue_schedules > 0).then(|| format!("overdue schedules: {}", one.overdue_schedules)),
        ];
        let mut row = vec![cell(&one.name)];
        row.extend(counts.map(|count| count.to_string()));
        row.push(if one.due > 0 { oldest } else { "-".to_owned() });
        row.push(Vec::from_iter(notes.into_iter().flatten()).join(", "));
        row
    };
    let head = [
        "QUEUE",
        "WAITING",
        "RUNNING",
        "DEAD",
        "WORKERS",
        "SCHEDULES",
        "DUE",
        "OLDEST",
        "NOTES",
    ];
    out.table(&head, all.iter().map(row))
}

async fn list_jobs(out: &mut Out, queue: &Queue<()>, state: JobState, is_all: bool) -> Result<(), CliError> {
    queue.check_exists().await?;
    let (mut after, mut shows_tasks) = (None::<String>, false);
    loop {
        let page = queue.jobs(state, after.as_deref()).await?;
        if out.is_json() {
            out.body(&JobsBody::from(&page))?;
        } else {
            // The first page with a task adds its columns.
            let adds_tasks = !shows_tasks && page.jobs.iter().any(|job| TaskBody::of(job).is_some());
            shows_tasks |= adds_tasks;
            let head: &[&str] = match (adds_tasks, after.is_none()) {
                (true, _) => &["ID", "ATTEMPTS", "DUE", "TASK", "TASK ID", "ERROR"],
                (false, true) => &["ID", "ATTEMPTS", "DUE", "ERROR"],
                (false, false) => &[],
            };
            out.table(head, page.jobs.iter().map(|job| job_row(job, shows_tasks)))?;
        }
        match page.next {
            Some(next) if is_all => after = Some(next),
            Some(_) => return out.hint("there are more jobs: add --all"),
            None => return Ok(()),
        }
    }
}

fn job_row(job: &JobInfo, shows_tasks: bool) -> Vec<String> {
    let mut row = vec![job.id.clone(), job.attempts.to_string(), time(Some(job.due))];
    if shows_tasks {
        row.extend(match TaskBody::of(job) {
            Some(task) => [task.name, task.id],
            None => ["-".to_owned(), "-".to_owned()],
        });
    }
    row.push(job.error.clone().unwrap_or_default());
    row
}

fn show(out: &mut Out, job: &JobInfo) -> Result<(), CliError> {
    let body = JobBody::from(job);
    if out.is_json() {
        return out.body(&body);
    }
    let value = serde_json::to_value(&body).ok();
    let value = value.and_then(|body| Some(body.get("value")?.to_string()));
    let (task, task_id) = TaskBody::of(job)
        .map(|task| (task.name, task.id))
        .unwrap_or_default();
    let facts = [
        ("id", job.id.clone()),
        ("task", task),
        ("task id", task_id),
        ("state", job.state.name().to_owned()),
        ("attempts", job.attempts.to_string()),
        ("due", time(Some(job.due))),
        ("error", job.error.clone().unwrap_or_default()),
        ("failed", time(job.failed_at)),
        ("value", value.unwrap_or_default()),
    ];
    let given = facts.into_iter().filter(|(_, text)| !text.is_empty());
    out.facts(given.map(|(name, text)| (name, shown(&text))))
}

async fn add(out: &mut Out, db: &Concord, args: &AddJobArgs) -> Result<(), CliError> {
    let queue = db.queue(&args.queue);
    let mut job = queue
        .enqueue(&job_value(&args.value)?)
        .after(args.after.unwrap_or_default());
    if let Some(id) = &args.id {
        job = job.id(id);
    }
    if args.replace {
        job = job.replace();
    }
    let job = job.await?;
    // A token may have the right to add jobs, but not to count them.
    if queue.status().await.is_ok_and(|status| status.workers == 0) {
        note("this queue has no worker at present: `concord queue list` shows the queues");
    }
    let line = match (job.is_new, job.is_replaced) {
        (true, _) => format!("added {}", cell(&job.id)),
        (false, true) => format!("replaced {}", cell(&job.id)),
        (false, false) => format!("unchanged: the queue has a job {}", cell(&job.id)),
    };
    out.answer(&EnqueuedBody::from(job), line)
}

async fn list_schedules(out: &mut Out, queue: &Queue<()>) -> Result<(), CliError> {
    queue.check_exists().await?;
    let all = queue.schedules().await?;
    if out.is_json() {
        return out.body(&SchedulesBody::from(all.as_slice()));
    }
    let row = |one: &ScheduleInfo| {
        let next = time(Some(one.next)) + if one.is_overdue { " (overdue)" } else { "" };
        let rule = one
            .schedule
            .as_ref()
            .map_or_else(|| "unreadable".to_owned(), ToString::to_string);
        vec![one.name.clone(), next, rule]
    };
    out.table(&["NAME", "NEXT", "RULE"], all.iter().map(row))
}

async fn list_dead(out: &mut Out, queue: &Queue<()>) -> Result<(), CliError> {
    let row = |job: &DeadJob| {
        vec![
            job.id.clone(),
            job.attempts.to_string(),
            time(job.failed_at),
            job.error.clone(),
        ]
    };
    let (mut after, mut head) = (None, &["ID", "ATTEMPTS", "FAILED", "ERROR"][..]);
    loop {
        let page = queue.dead_jobs(after.as_deref()).await?;
        match out.is_json() {
            true => out.body(&DeadJobsBody::from(&page))?,
            false => out.table(std::mem::take(&mut head), page.jobs.iter().map(row))?,
        }
        let Some(next) = page.next else { return Ok(()) };
        after = Some(next);
    }
}

/// Changes the selected jobs, and returns their number.
async fn each(
    queue: &Queue<()>,
    args: &DeadJobsArgs,
    change: impl AsyncFn(&Queue<()>, &str) -> Result<(), Error>,
) -> Result<u64, CliError> {
    if let Some(id) = args.id.as_ref().filter(|_| !args.all) {
        change(queue, id).await?;
        return Ok(1);
    }
    let (mut after, mut count) = (None, 0);
    loop {
        let page = queue.dead_jobs(after.as_deref()).await;
        let page = page.map_err(|error| interrupted(error, count))?;
        let mut failure: Option<Error> = None;
        for changed in futures::future::join_all(page.jobs.iter().map(|job| change(queue, &job.id))).await {
            match changed {
                Ok(()) => count += 1,
                // Another client was faster.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                // An unknown outcome has priority over a refusal.
                Err(error) => failure = failure.filter(Error::may_have_written).or(Some(error)),
            }
        }
        if let Some(error) = failure {
            return Err(interrupted(error, count));
        }
        let Some(next) = page.next else { return Ok(count) };
        after = Some(next);
    }
}

/// Adds to an error how many jobs are changed already.
fn interrupted(error: Error, count: u64) -> CliError {
    if count == 0 {
        return error.into();
    }
    let jobs = concord_core::plural::counted(count, "job");
    CliError::Stopped {
        error: Box::new(error.into()),
        hint: format!("changed {jobs}; run the command again for the rest"),
    }
}
