//! A producer and worker for `system-tests/jobs_test.py`. The last release builds it too.
//!
//! `mixed_worker ENDPOINT NAME COUNT` enqueues COUNT jobs and ensures a schedule, and then works until it is killed.

use std::time::Duration;

use concord_kv::jobs::JobError;
use concord_kv::{Concord, Schedule};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), JobError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoint, name, count] =
        <[String; 3]>::try_from(arguments).map_err(|_| "give ENDPOINT NAME COUNT")?;
    let db = Concord::connect([endpoint])?;
    let queue = db.queue::<u32>("mixed");
    for number in 0..count.parse()? {
        let delay = Duration::from_millis(u64::from(number % 3) * 500);
        let job = queue.enqueue(&number).id(format!("{name}-{number}"));
        job.after(delay).await?;
    }
    let later = queue.enqueue(&0).id(format!("{name}-later"));
    later.after(Duration::from_secs(86_400)).await?;
    let every = Schedule::every(Duration::from_millis(500))?;
    queue.ensure_schedule(&format!("{name}-tick"), every, &1).await?;

    let (receipts, workers) = (db.table::<u64>("receipt:"), db.table::<u64>("done-by:"));
    let pause = Duration::from_millis(100);
    let worker = queue.worker().backoff(pause, pause).ttl(Duration::from_secs(3));
    let working = worker.run(async move |job| {
        tokio::time::sleep(pause).await;
        if job.value % 5 == 0 && job.attempt == 1 {
            return Err("the first attempt fails".into());
        }
        job.complete(async |tx| {
            tx.add(&receipts, &job.id, 1)?;
            Ok(tx.add(&workers, &name, 1)?)
        })
        .await
    });
    Ok(working.await?)
}
