//! The program of `docs/guide/start-rust.md`: a job under a lock, which survives a kill of its process.
//! Run it, kill it, and run it again: `cargo run --example orders`. It keeps its data in `./data`.

#![expect(clippy::print_stdout, reason = "an example shows what it did")]

use std::time::Duration;

use concord_kv::jobs::JobError;
use concord_kv::{Concord, Config, Job};
use tokio::sync::Notify;

static BOOKED: Notify = Notify::const_new();

async fn book(db: Concord, job: Job<u64>) -> Result<(), JobError> {
    let lock = db.lock("ledger").acquire().await?;
    println!("attempt {} has the lock", job.attempt);
    if job.attempt == 1 {
        tokio::time::sleep(Duration::from_secs(300)).await; // Kill the process here.
    }
    let totals = db.table::<u64>("total:");
    job.complete(async |tx| Ok(tx.add(&totals, "ada", job.value)?))
        .await?;
    lock.release().await?;
    BOOKED.notify_one();
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let db = Concord::open(Config::at("./data")).await?;
    let orders = db.queue::<u64>("orders");
    orders.enqueue(&250).id("order-1").await?; // Adds nothing while that job exists.

    let store = db.clone();
    let work = |job| book(store, job);
    orders.worker().run_until(BOOKED.notified(), work).await?;

    let total = db.table::<u64>("total:").get("ada").await?;
    println!("total: {}", total.map_or(0, |row| row.value));
    Ok(db.shutdown().await?)
}
