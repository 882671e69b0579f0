//! Books the orders of the Python guide's application, and competes for the lock of `locked_shop.py`, until it is killed.

use std::fs::File;
use std::time::Duration;

use concord_kv::jobs::JobError;
use concord_kv::{Concord, Config};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    customer: String,
    cents: i64,
}

#[tokio::main]
async fn main() -> Result<(), JobError> {
    let db = Concord::open(Config::at("./data").shared()).await?;
    tokio::spawn(take_locks(db.clone()));
    let totals = db.table::<i64>("total:");
    let workers = db.table::<i64>("booked-by:");
    // A faster worker would leave few jobs to Python.
    let worker = db.queue::<Order>("orders").worker().concurrency(1);
    let working = worker.run(async move |job| {
        tokio::time::sleep(Duration::from_millis(100)).await;
        job.complete(async |tx| {
            tx.add(&totals, &job.customer, job.cents)?;
            Ok(tx.add(&workers, "rust", 1)?)
        })
        .await
    });
    Ok(working.await?)
}

async fn take_locks(db: Concord) {
    loop {
        if let Err(error) = count_under_lock(&db).await {
            eprintln!("the Rust worker has not counted: {error}");
        }
    }
}

async fn count_under_lock(db: &Concord) -> Result<(), JobError> {
    let ledger = db.table::<i64>("ledger:");
    let holders = db.table::<i64>("locked-by:");
    let lock = db.lock("ledger").ttl(Duration::from_secs(3)).acquire().await?;
    let count = ledger.get("count").await?.map_or(0, |row| row.value);
    if lock.is_held() {
        let witness = File::create("witness")?;
        if witness.try_lock().is_err() {
            File::create("two-holders")?;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    lock.transaction(async |tx| {
        tx.put(&ledger, "count", &(count + 1))?;
        tx.add(&holders, "rust", 1)
    })
    .await?;
    Ok(lock.release().await?)
}
