//! `concord-bench local`: an embedded `eventual` get beside a `BTreeMap` with the same keys and values.
//!
//! The readers take turns on one thread, and read the same keys in each round. The keys are prepared before the round.
//! Every byte of every answer is checked. The time is the processor time of the thread, so other programs disturb it less.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::hint::black_box;
use std::time::Duration;

use clap::Parser;
use concord_server::{Concord, Config};
use rustix::time::{ClockId, clock_gettime};

use crate::fixture::VALUE_BYTES;
use crate::random::{Random, key_of};
use crate::writers::median;

/// Keys in a request of the loader.
const ITEMS: usize = 500;

/// The readers, in the order of their turns. The rates are compared with that of the second.
const READERS: [&str; 3] = [
    "Concord, `eventual` get",
    "`BTreeMap<Vec<u8>, Vec<u8>>`, `get(key).cloned()`",
    "`BTreeMap<Vec<u8>, Vec<u8>>`, `get(key)`",
];

/// Measures an embedded `eventual` get beside a `BTreeMap`, on one thread.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench local", bin_name = "concord-bench local")]
pub struct LocalOptions {
    /// Keys in the store and in the map.
    #[arg(long, default_value_t = 100_000, value_parser = positive)]
    pub keys: usize,
    /// Gets of each reader in one round.
    #[arg(long, default_value_t = 500_000, value_parser = positive)]
    pub gets: usize,
    /// Rounds. The table shows their medians.
    #[arg(long, default_value_t = 9, value_parser = positive)]
    pub rounds: usize,
}

fn positive(text: &str) -> Result<usize, std::num::ParseIntError> {
    text.parse().map(std::num::NonZeroUsize::get)
}

/// Runs the measurement and returns its table. The future must stay on one thread, as in `block_on`.
///
/// # Errors
///
/// If an operation fails or an answer is wrong.
pub async fn measure(options: &LocalOptions) -> Result<String, String> {
    let db = loaded(options.keys).await?;
    let mut map = BTreeMap::new();
    for key in (0..options.keys).map(key_of) {
        map.insert(key.to_vec(), value_of(&key));
    }
    let (mut random, mut rounds) = (Random::new(1), Vec::new());
    for _ in 0..options.rounds {
        let keys: Vec<_> = (0..options.gets)
            .map(|_| key_of(random.below(options.keys)))
            .collect();
        rounds.push(round(&db, &map, &keys).await?);
    }
    db.shutdown().await.map_err(|error| error.to_string())?;
    Ok(table(&rounds))
}

/// Opens a temporary node with the first `count` keys of [`key_of`].
async fn loaded(count: usize) -> Result<Concord, String> {
    let opened = Concord::open(Config::temporary()).await;
    let db = opened.map_err(|error| error.to_string())?;
    for first in (0..count).step_by(ITEMS) {
        let keys = (first..count.min(first + ITEMS)).map(key_of);
        let written = db.put_many(keys.map(|key| (key, value_of(&key)))).await;
        written.map_err(|error| error.to_string())?;
    }
    Ok(db)
}

/// Returns the nanoseconds of one get of each reader.
async fn round(
    db: &Concord,
    map: &BTreeMap<Vec<u8>, Vec<u8>>,
    keys: &[[u8; 32]],
) -> Result<[f64; READERS.len()], String> {
    let mut last = thread_time();
    let mut lap = || {
        let began = std::mem::replace(&mut last, thread_time());
        last.saturating_sub(began).as_nanos() as f64 / keys.len() as f64
    };
    for key in keys {
        let found = db.get(key).eventual().await.map_err(|error| error.to_string())?;
        check(key, black_box(&found).as_ref().map(|entry| entry.bytes()))?;
    }
    let embedded = lap();
    for key in keys {
        let found = map.get(key.as_slice()).cloned();
        check(key, black_box(&found).as_deref())?;
    }
    let cloned = lap();
    for key in keys {
        let found = map.get(key.as_slice());
        check(key, black_box(&found).map(Vec::as_slice))?;
    }
    Ok([embedded, cloned, lap()])
}

/// A value repeats its key, so that the check needs no second lookup.
fn value_of(key: &[u8; 32]) -> Vec<u8> {
    key.iter().copied().cycle().take(VALUE_BYTES).collect()
}

fn check(key: &[u8; 32], value: Option<&[u8]>) -> Result<(), String> {
    let value = value.and_then(|value| <&[u8; VALUE_BYTES]>::try_from(value).ok());
    match value.map(|value| value.as_chunks::<32>()) {
        Some((whole, rest)) if whole.iter().all(|part| part == key) && key.starts_with(rest) => Ok(()),
        Some(_) | None => Err(format!("the value of {} is wrong", key.escape_ascii())),
    }
}

fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

fn table(rounds: &[[f64; READERS.len()]]) -> String {
    let mut text =
        "| reader | ns for a get | rate to the map that clones | in single rounds |\n| --- | --- | --- | --- |\n"
            .to_owned();
    for (reader, name) in READERS.iter().enumerate() {
        let times = rounds.iter().filter_map(|round| round.get(reader).copied());
        let ratios = times
            .clone()
            .zip(rounds)
            .map(|(own, [_, cloned, _])| cloned / own);
        let least = ratios.clone().fold(f64::INFINITY, f64::min);
        let most = ratios.clone().fold(0.0, f64::max);
        let (time, ratio) = (median(times.collect()), median(ratios.collect()));
        // A string takes all text.
        _ = writeln!(
            text,
            "| {name} | {time:.0} | {ratio:.2} | {least:.2} to {most:.2} |"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_rejects_every_wrong_byte_and_length() {
        let key = key_of(1);
        let value = value_of(&key);
        assert_eq!(check(&key, Some(&value)), Ok(()));
        assert!(check(&key, None).is_err());
        for at in 0..VALUE_BYTES {
            let mut wrong = value.clone();
            *wrong.get_mut(at).unwrap() ^= 1;
            assert!(check(&key, Some(&wrong)).is_err() && check(&key, value.get(..at)).is_err());
        }
    }

    #[tokio::test]
    async fn a_short_run_has_a_row_for_each_reader() {
        let options = LocalOptions::parse_from(["local", "--keys=600", "--gets=1000", "--rounds=2"]);
        let table = measure(&options).await.unwrap();
        assert!(READERS.iter().all(|name| table.contains(name)), "{table}");
    }
}
