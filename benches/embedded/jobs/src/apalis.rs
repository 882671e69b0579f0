//! apalis on SQLite, with a write-ahead log and `synchronous=FULL`.

use std::time::{Duration, Instant};

use apalis::prelude::*;
use apalis_sqlite::{Config, SqliteConnectOptions, SqlitePool, SqliteStorage};
use sqlx::sqlite::{SqliteJournalMode, SqliteSynchronous};

use crate::{JOBS, Outcome, Runs};

/// Returns the completed jobs per second. Without statistics, SQLite reads all jobs of a worker for each acknowledgement.
pub(crate) async fn rate(workers: usize, concurrency: usize, analyzes: bool) -> Outcome<f64> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new()
        .filename(directory.path().join("jobs"))
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Full)
        .busy_timeout(Duration::from_secs(60));
    // The setup turns syncing off for its connection, so the workers get other ones.
    let pool = SqlitePool::connect_with(options.clone()).await?;
    SqliteStorage::setup(&pool).await?;
    let config = Config::default().queue("q").batch_size(concurrency);
    let storage = |pool: &SqlitePool| SqliteStorage::<u32>::new(pool).with_config(config.clone());
    storage(&pool).push_bulk(vec![0; JOBS]).await?;
    if analyzes {
        // The samples of `sqlite_stat4` show no locked job, and would keep the slow plans.
        sqlx::raw_sql("ANALYZE; DELETE FROM sqlite_stat4")
            .execute(&pool)
            .await?;
    }
    pool.close().await;

    let (pool, runs, began) = (
        SqlitePool::connect_with(options).await?,
        Runs::default(),
        Instant::now(),
    );
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..workers {
        let builder = WorkerBuilder::new(format!("worker-{number}")).backend(storage(&pool));
        tasks.spawn(
            builder
                .concurrency(concurrency)
                .data(runs.clone())
                .build(run)
                .run(),
        );
    }
    tokio::select! {
        biased;
        () = runs.all() => {}
        ended = tasks.join_next() => return Err(format!("a worker of apalis has ended: {ended:?}").into()),
    }
    let done =
        || sqlx::query_scalar::<_, i64>("SELECT count(*) FROM Jobs WHERE status = 'Done'").fetch_one(&pool);
    // apalis records a completion after the job has returned, and reports no event for it.
    while done().await? < JOBS as i64 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let rate = JOBS as f64 / began.elapsed().as_secs_f64();
    tasks.shutdown().await;
    runs.check().map(|()| rate)
}

async fn run(_: u32, runs: Data<Runs>) -> Result<(), BoxDynError> {
    runs.add();
    Ok(())
}
