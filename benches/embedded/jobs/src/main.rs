//! Compares the queues of Concord with apalis on SQLite, and measures the cost of jobs that are not due, and of their ids.
//! Then it measures workers over HTTP. With `--http`, it does only that.
//!
//! A round fills a new store with empty jobs, starts the workers, and ends when the store shows all jobs as complete.

mod apalis;
mod concord;
mod http;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const JOBS: usize = 4_000;
const ROUNDS: usize = 3;

/// Counts the runs of jobs.
#[derive(Clone, Default)]
struct Runs(Arc<(AtomicUsize, Notify)>);

impl Runs {
    fn add(&self) {
        if self.0.0.fetch_add(1, Ordering::Relaxed) + 1 == JOBS {
            self.0.1.notify_one();
        }
    }

    async fn all(&self) {
        self.0.1.notified().await;
    }

    fn check(&self) -> Outcome<()> {
        match self.0.0.load(Ordering::Relaxed) {
            JOBS => Ok(()),
            runs => Err(format!("{JOBS} jobs have run {runs} times").into()),
        }
    }
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

#[tokio::main]
async fn main() -> Outcome<()> {
    if std::env::args().any(|argument| argument == "--http") {
        return http::compare().await;
    }
    println!("Jobs per second, medians of up to {ROUNDS} rounds of {JOBS} jobs:");
    // With 64 workers, a round of apalis takes a minute.
    for (workers, concurrency, rounds) in [(1, 64, ROUNDS), (64, 1, 1)] {
        let mut rates = [Vec::new(), Vec::new(), Vec::new()];
        for _ in 0..rounds {
            rates[0].push(concord::rate(1, workers, concurrency).await?);
            rates[1].push(apalis::rate(workers, concurrency, false).await?);
            rates[2].push(apalis::rate(workers, concurrency, true).await?);
        }
        let [own, plain, analyzed] = rates.map(median);
        println!("{workers} x {concurrency} at a time: Concord {own:.0}");
        println!("  apalis {plain:.0}, ratio {:.1}", own / plain);
        println!(
            "  apalis with statistics {analyzed:.0}, ratio {:.1}",
            own / analyzed
        );
    }
    let mut three = Vec::new();
    for _ in 0..ROUNDS {
        three.push(concord::rate(3, 3, 21).await?);
    }
    println!("three nodes, 3 x 21 at a time: Concord {:.0}", median(three));
    concord::idle().await?;
    concord::by_id().await?;
    http::compare().await
}
