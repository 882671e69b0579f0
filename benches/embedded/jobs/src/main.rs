//! Compares the queues of Concord with apalis on SQLite, and measures the cost of jobs that are not due.
//!
//! A round fills a new store with empty jobs, starts the workers, and ends when the store shows all jobs as complete.

mod apalis;
mod concord;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const JOBS: usize = 10_000;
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
    println!("Jobs per second, medians of {ROUNDS} rounds of {JOBS} jobs:");
    for (workers, concurrency) in [(1, 64), (64, 1)] {
        let (mut one, mut other) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            one.push(concord::rate(1, workers, concurrency).await?);
            other.push(apalis::rate(workers, concurrency).await?);
        }
        let (one, other) = (median(one), median(other));
        let ratio = one / other;
        println!(
            "{workers} x {concurrency} at a time: Concord {one:.0}, apalis {other:.0}, ratio {ratio:.1}"
        );
    }
    let mut three = Vec::new();
    for _ in 0..ROUNDS {
        three.push(concord::rate(3, 3, 21).await?);
    }
    println!("three nodes, 3 x 21 at a time: Concord {:.0}", median(three));
    concord::idle().await
}
