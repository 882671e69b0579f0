//! Writers that overwrite the keys of an embedded node, and their rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use concord_handle::Error;
use concord_server::Concord;
use tokio::task::JoinSet;

use crate::random::{Random, key_of};

/// What went wrong with a measurement.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Key number `number`, of 32 letters.
#[must_use]
pub fn key(number: usize) -> String {
    key_of(number).iter().copied().map(char::from).collect()
}

/// A value of 100 random hexadecimal digits, which compresses to about half.
#[must_use]
pub fn value(number: usize) -> Vec<u8> {
    let parts = (0..4).map(|part| key_of(number.wrapping_mul(4).wrapping_add(part)));
    parts.flatten().take(100).collect()
}

/// Callers that overwrite keys at random, until they are told to end.
#[derive(Debug)]
pub struct Writers {
    ends: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    callers: JoinSet<Result<(), Error>>,
}

impl Writers {
    /// Starts so many callers, each of which writes again when it was answered.
    #[must_use]
    pub fn start(db: &Concord, keys: usize, callers: usize) -> Self {
        let (ends, acknowledged) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let mut tasks = JoinSet::new();
        for caller in 0..callers {
            let (db, ends, acknowledged) = (db.clone(), Arc::clone(&ends), Arc::clone(&acknowledged));
            tasks.spawn(async move {
                let mut random = Random::new(u64::try_from(caller).unwrap_or_default());
                while !ends.load(Ordering::Relaxed) {
                    let number = random.below(keys);
                    db.put(key(number), value(number)).await?;
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            });
        }
        Self {
            ends,
            acknowledged,
            callers: tasks,
        }
    }

    /// Returns the acknowledged writes a second, for so long from now.
    pub async fn rate(&self, length: Duration) -> f64 {
        let (before, since) = (self.acknowledged.load(Ordering::Relaxed), Instant::now());
        // tidy-allow(sleep): measures the writes of a fixed time.
        tokio::time::sleep(length).await;
        (self.acknowledged.load(Ordering::Relaxed) - before) as f64 / since.elapsed().as_secs_f64()
    }

    /// Ends them.
    ///
    /// # Errors
    ///
    /// The first write that failed.
    pub async fn end(mut self) -> Result<(), Failure> {
        self.ends.store(true, Ordering::Relaxed);
        while let Some(ended) = self.callers.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// The one in the middle.
#[must_use]
pub fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or_default()
}
