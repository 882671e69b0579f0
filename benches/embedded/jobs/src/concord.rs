//! Concord with its default settings: one node, or three in this process.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use concord_kv::{Concord, Config, PeerConfig, Secret};
use futures::future::try_join_all;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::{JOBS, Outcome, Runs, median};

const IDLE: Duration = Duration::from_secs(10);
const CLAIMS: usize = 500;

async fn start(directory: &Path, count: usize) -> Outcome<Vec<Concord>> {
    if count == 1 {
        return Ok(vec![Concord::open(Config::at(directory)).await?]);
    }
    let free: Vec<_> = (0..count)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<_, _>>()?;
    let addresses = free
        .into_iter()
        .map(|free| free.local_addr().map(|address| address.to_string()));
    let addresses: Vec<_> = addresses.collect::<Result<_, _>>()?;
    let nodes = try_join_all((1_u64..).zip(&addresses).map(|(id, address)| {
        let secret = Secret::new("a benchmark has no secrets to keep");
        let peers = PeerConfig::new(address.clone(), secret).seeds(addresses.clone());
        Concord::open(
            Config::at(directory.join(id.to_string()))
                .node_id(id)
                .peers(peers),
        )
    }));
    let nodes = nodes.await?;
    for db in &nodes {
        db.wait_until_ready(Duration::from_secs(60)).await?;
        while db.status()?.voters().count() < count {
            sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(nodes)
}

pub(crate) async fn fill(db: &Concord, count: usize, delay: Duration) -> Outcome<()> {
    let queue = db.queue::<u32>("q");
    for _ in 0..count / 500 {
        try_join_all((0..500).map(|_| queue.enqueue(&0).after(delay).into_future())).await?;
    }
    Ok(())
}

/// Waits until the store shows all jobs as complete.
pub(crate) async fn completed(db: &Concord, runs: &Runs) -> Outcome<()> {
    runs.all().await;
    while db.queue::<u32>("q").status().await?.running > 0 {
        sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

/// Returns the completed jobs per second.
pub(crate) async fn rate(nodes: usize, workers: usize, concurrency: usize) -> Outcome<f64> {
    let directory = tempfile::tempdir()?;
    let nodes = start(directory.path(), nodes).await?;
    fill(&nodes[0], JOBS, Duration::ZERO).await?;
    let (runs, began) = (Runs::default(), Instant::now());
    for db in nodes.iter().cycle().take(workers) {
        let (runs, worker) = (runs.clone(), db.queue::<u32>("q").worker());
        tokio::spawn(worker.concurrency(concurrency).run(async move |_| {
            runs.add();
            Ok(())
        }));
    }
    completed(&nodes[0], &runs).await?;
    let rate = JOBS as f64 / began.elapsed().as_secs_f64();
    try_join_all(nodes.iter().map(Concord::shutdown)).await?;
    runs.check().map(|()| rate)
}

/// Prints the log entries of an idle worker, and the time of a claim. The stores run at the same time, and take turns.
pub(crate) async fn idle() -> Outcome<()> {
    let mut stores = Vec::new();
    for count in [0, 10_000, 100_000] {
        let directory = tempfile::tempdir()?;
        let db = start(directory.path(), 1).await?.remove(0);
        fill(&db, count, Duration::from_secs(86_400)).await?;
        let (started, starts) = mpsc::unbounded_channel();
        let worker = db.queue::<u32>("q").worker();
        tokio::spawn(worker.run(async move |_| Ok(started.send(Instant::now())?)));
        stores.push((db, starts, Vec::new(), count, directory));
    }
    sleep(IDLE / 5).await;
    let applied = |db: &Concord| db.status().map(|status| status.applied_index.get());
    let before: Vec<_> = stores
        .iter()
        .map(|store| applied(&store.0))
        .collect::<Result<_, _>>()?;
    sleep(IDLE).await;
    let after: Vec<_> = stores
        .iter()
        .map(|store| applied(&store.0))
        .collect::<Result<_, _>>()?;
    for _ in 0..CLAIMS {
        for (db, starts, times, ..) in &mut stores {
            let began = Instant::now();
            db.queue::<u32>("q").enqueue(&0).await?;
            times.push((starts.recv().await.ok_or("the worker has ended")? - began).as_secs_f64());
        }
    }
    for (at, (db, _, times, count, _directory)) in stores.into_iter().enumerate() {
        let (entries, micros) = (after[at] - before[at], median(times) * 1e6);
        println!(
            "{count} future jobs: {entries} log entries in {IDLE:?}, {micros:.0} µs from an enqueue to the start"
        );
        db.shutdown().await?;
    }
    Ok(())
}

/// Prints the time of a lookup and of a cancellation by id. The stores take turns.
pub(crate) async fn by_id() -> Outcome<()> {
    let (day, mut stores) = (Duration::from_secs(86_400), Vec::new());
    for count in [10_000, 100_000] {
        let directory = tempfile::tempdir()?;
        let db = start(directory.path(), 1).await?.remove(0);
        fill(&db, count, day).await?;
        stores.push((db, Vec::new(), Vec::new(), count, directory));
    }
    for _ in 0..CLAIMS {
        for (db, gets, cancels, ..) in &mut stores {
            let queue = db.queue::<u32>("q");
            let id = queue.enqueue(&0).after(day).await?.id;
            let began = Instant::now();
            queue.get(&id).await?.ok_or("the job was not found")?;
            let found = Instant::now();
            queue.cancel(&id).await?;
            gets.push((found - began).as_secs_f64() * 1e6);
            cancels.push(found.elapsed().as_secs_f64() * 1e6);
        }
    }
    for (db, gets, cancels, count, _directory) in stores {
        let first = gets[0];
        println!(
            "{count} jobs: get {:.1} µs, cancel {:.0} µs, first get {first:.0} µs",
            median(gets),
            median(cancels)
        );
        db.shutdown().await?;
    }
    Ok(())
}
