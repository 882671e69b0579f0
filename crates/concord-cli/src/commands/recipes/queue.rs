//! Commands for queues of jobs.

use concord_http::json::{DeadJobsBody, QueuesBody};
use concord_kv::jobs::DeadJob;
use concord_kv::table::Time;
use concord_kv::{Error, ErrorKind, Queue};
use serde_json::json;

use crate::args::{DeadJobsArgs, QueueCommand};
use crate::error::CliError;
use crate::output::{Out, cell, moment, note};
use crate::session::Session;

/// `concord queue ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &QueueCommand,
) -> Result<(), CliError> {
    let (verb, count) = match command {
        QueueCommand::List { prefix, .. } => {
            let all = db.queues(prefix.as_deref().unwrap_or_default()).await?;
            if out.is_json() {
                return out.body(&QueuesBody::from(all));
            }
            let rows = all.iter().map(|one| {
                let counts = [one.waiting, one.running, one.dead, one.workers, one.schedules];
                [cell(&one.name)]
                    .into_iter()
                    .chain(counts.map(|count| count.to_string()))
                    .collect()
            });
            return out.table(
                &["QUEUE", "WAITING", "RUNNING", "DEAD", "WORKERS", "SCHEDULES"],
                rows,
            );
        }
        QueueCommand::Dead { queue, .. } => return list_dead(out, &db.queue(queue)).await,
        QueueCommand::Retry(args) => (
            "retried",
            each(&db.queue(&args.queue), args, Queue::retry_dead).await?,
        ),
        QueueCommand::Delete(args) => (
            "deleted",
            each(&db.queue(&args.queue), args, Queue::delete_dead).await?,
        ),
    };
    if count == 0 {
        note("no queue of this name has a dead job: `concord queue list` shows the queues");
    }
    out.answer(&json!({ verb: count }), format!("{verb} {count}"))
}

async fn list_dead(out: &mut Out, queue: &Queue<()>) -> Result<(), CliError> {
    let row = |job: &DeadJob| {
        let failed_at = job
            .failed_at
            .map(|time| Time::of(time).as_micros().unsigned_abs() / 1_000);
        vec![
            job.id.clone(),
            job.attempts.to_string(),
            moment(failed_at),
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
) -> Result<u64, Error> {
    if let Some(id) = args.id.as_ref().filter(|_| !args.all) {
        return change(queue, id).await.map(|()| 1);
    }
    let (mut after, mut count) = (None, 0);
    loop {
        let page = queue.dead_jobs(after.as_deref()).await?;
        for changed in futures::future::join_all(page.jobs.iter().map(|job| change(queue, &job.id))).await {
            match changed {
                Ok(()) => count += 1,
                // Another client was faster.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        let Some(next) = page.next else { return Ok(count) };
        after = Some(next);
    }
}
