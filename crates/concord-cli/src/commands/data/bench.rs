//! `concord bench`: measures the speed of a cluster from this machine.
//!
//! ```text
//!   grant a lease ──> write every key once ──> run the callers ──> revoke the lease: deletes all keys
//!                                                └ read or write ──> check the answer ──> record its latency
//! ```
//!
//! Each caller sends one request at a time. If the cluster stalls, it therefore receives fewer requests. The
//! results show the speed for this number of callers, but not the effect of a stall on clients that send at a
//! constant rate. For that, use the load generator in `benches`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use concord_core::plural::counted;
use concord_kv::lease::LeaseId;
use concord_kv::write::Written;
use concord_kv::{Concord, Error};
use concord_query::duration;
use futures::future::join_all;
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::args::BenchArgs;
use crate::error::CliError;
use crate::os::Signals;
use crate::session::Session;

/// How long the keys remain after the run, if the command cannot delete them.
const GRACE: Duration = Duration::from_mins(5);
/// The maximum size of the data that is written before the measurement.
const DATA_BYTES_MAX: u64 = 1 << 30;
/// The pause of a caller after a failure.
const PAUSE: Duration = Duration::from_millis(50);
/// Latencies are recorded in microseconds with three digits, up to one hour.
const LATENCY_MAX_US: u64 = 3_600_000_000;
const DIGITS: u8 = 3;

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p99_9", 0.999)];

/// `concord bench`
pub(crate) async fn bench(session: &mut Session, args: &BenchArgs) -> Result<(), CliError> {
    let value_bytes = u64::try_from(args.value_bytes).unwrap_or(u64::MAX);
    if args.keys.saturating_mul(value_bytes) > DATA_BYTES_MAX {
        let message = format!(
            "{} keys of {value_bytes} bytes are more than 1 GiB: use fewer keys or smaller values",
            args.keys
        );
        return Err(CliError::Usage(message));
    }
    let mut signals = Signals::new()?;
    // The keys are attached to a lease, which deletes them even if this command cannot.
    let ttl = args.duration.saturating_add(GRACE);
    let lease = session.db.lease_grant(ttl).await?.id;
    let stop = Cell::new(false);
    let found = RefCell::default();
    let load = Load {
        db: &session.db,
        args,
        lease,
        stop: &stop,
        found: &found,
    };
    let measured = {
        let measured = load.run();
        tokio::pin!(measured);
        tokio::select! {
            biased;
            // A result that is ready is used, even if a signal arrives at the same time.
            measured = &mut measured => measured,
            _ = signals.next() => {
                stop.set(true);
                // After a second signal, the keys remain until the lease expires.
                tokio::select! {
                    biased;
                    // As above.
                    measured = &mut measured => measured,
                    _ = signals.next() => return Err(CliError::Exited(130)),
                }
            }
        }
    };
    let revoked = session.db.lease_revoke(lease).await;
    measured?;
    let found = found.into_inner();
    print(session, args, &found)?;
    session.out.flush()?;
    if let Err(error) = revoked {
        let message = format!(
            "cannot delete the keys under {}{lease}/ now, their lease deletes them within {}: {error}",
            args.prefix,
            duration::format(ttl)
        );
        return Err(CliError::Request {
            code: "failed",
            message,
        });
    }
    found.check()
}

/// The load that every caller generates.
#[derive(Clone, Copy)]
struct Load<'a> {
    db: &'a Concord,
    args: &'a BenchArgs,
    lease: LeaseId,
    stop: &'a Cell<bool>,
    found: &'a RefCell<Found>,
}

impl Load<'_> {
    async fn run(self) -> Result<(), CliError> {
        let callers = u64::try_from(self.args.callers).unwrap_or(u64::MAX);
        let filled = join_all((0..callers).map(|caller| self.fill(caller, callers))).await;
        filled.into_iter().collect::<Result<(), _>>()?;
        let began = Instant::now();
        join_all((0..callers).map(|caller| self.ask(caller, began))).await;
        self.found.borrow_mut().took = began.elapsed();
        Ok(())
    }

    /// Writes this caller's share of the keys.
    async fn fill(self, caller: u64, callers: u64) -> Result<(), CliError> {
        let mut number = caller;
        while number < self.args.keys && !self.stop.get() {
            self.write(number).await?;
            number = number.saturating_add(callers);
        }
        Ok(())
    }

    /// Runs one operation after another until the time is over.
    async fn ask(self, caller: u64, began: Instant) {
        let mut latest = 0;
        let mut random = caller;
        for turn in caller.. {
            let is_over = began.elapsed() >= self.args.duration;
            if is_over || self.stop.get() {
                break;
            }
            random = next(random);
            let number = random % self.args.keys;
            let is_read = is_read(turn, self.args.reads);
            let asked = Instant::now();
            let outcome = if is_read {
                self.read(number).await
            } else {
                self.written(number, &mut latest).await
            };
            let has_failed = outcome.is_err();
            self.found.borrow_mut().add(is_read, asked.elapsed(), outcome);
            if has_failed {
                // Limits the load on a cluster that has failed.
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Writes a key. Checks that the revision is greater than that of the caller's previous write.
    async fn written(self, number: u64, latest: &mut u64) -> Result<(), CliError> {
        let revision = self.write(number).await?.revision.get();
        if revision <= std::mem::replace(latest, revision) {
            return Err(CliError::request(
                "garbled_answer",
                "a write has returned no later revision",
            ));
        }
        Ok(())
    }

    /// Reads a key and checks its value.
    async fn read(self, number: u64) -> Result<(), CliError> {
        let found = self
            .db
            .get(self.key(number))
            .consistency(self.args.consistency.into())
            .await?;
        if found
            .as_ref()
            .is_none_or(|entry| entry.bytes() != self.value(number))
        {
            return Err(CliError::request(
                "garbled_answer",
                "a read has not returned the value that was written",
            ));
        }
        Ok(())
    }

    async fn write(self, number: u64) -> Result<Written, Error> {
        self.db
            .put(self.key(number), self.value(number))
            .lease(self.lease)
            .await
    }

    fn key(self, number: u64) -> String {
        format!("{}{}/{number}", self.args.prefix, self.lease)
    }

    /// Returns a value that is unique to the key, if it is long enough.
    fn value(self, number: u64) -> Bytes {
        let mut value = number.to_string().into_bytes();
        value.resize(self.args.value_bytes, b'.');
        value.into()
    }
}

/// Returns whether this turn is a read: `percent` of any hundred consecutive turns are.
const fn is_read(turn: u64, percent: u64) -> bool {
    (turn % 100) * percent / 100 != (turn % 100 + 1) * percent / 100
}

/// Returns the next number of a pseudorandom sequence. Source: Steele, Lea, Flood, "Fast splittable
/// pseudorandom number generators", 2014 (SplitMix64).
const fn next(state: u64) -> u64 {
    let mut z = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The results of all operations.
#[derive(Debug, Default)]
struct Found {
    took: Duration,
    writes: Operations,
    reads: Operations,
    /// The number of failures by error code.
    errors: BTreeMap<String, u64>,
    /// The message of the first failure.
    example: Option<String>,
}

/// The results of one kind of operation.
#[derive(Debug)]
struct Operations {
    latency_us: Histogram<u64>,
    failed: u64,
}

impl Default for Operations {
    fn default() -> Self {
        Self {
            latency_us: Histogram::new_with_max(LATENCY_MAX_US, DIGITS).expect("three digits fit any range"),
            failed: 0,
        }
    }
}

impl Operations {
    #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
    fn per_second(&self, took: Duration) -> f64 {
        self.latency_us.len() as f64 / took.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    fn row(&self, what: String, took: Duration) -> Vec<String> {
        let micros = |micros: u64| format!("{}.{:03} ms", micros / 1_000, micros % 1_000);
        let mut row = vec![
            what,
            self.latency_us.len().to_string(),
            format!("{:.0}", self.per_second(took)),
        ];
        row.extend(QUANTILES.map(|(_, quantile)| micros(self.latency_us.value_at_quantile(quantile))));
        row.push(micros(self.latency_us.max()));
        row.push(self.failed.to_string());
        row
    }

    fn json(&self, took: Duration) -> Value {
        let mut latency: serde_json::Map<String, Value> = QUANTILES
            .iter()
            .map(|(name, quantile)| {
                (
                    (*name).to_owned(),
                    json!(self.latency_us.value_at_quantile(*quantile)),
                )
            })
            .collect();
        latency.insert("mean".to_owned(), json!(self.latency_us.mean()));
        latency.insert("max".to_owned(), json!(self.latency_us.max()));
        json!({
            "operations": self.latency_us.len(),
            "per_second": self.per_second(took),
            "failed": self.failed,
            "latency_us": latency,
        })
    }
}

impl Found {
    fn add(&mut self, is_read: bool, took: Duration, outcome: Result<(), CliError>) {
        let of = if is_read {
            &mut self.reads
        } else {
            &mut self.writes
        };
        match outcome {
            Ok(()) => {
                let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                of.latency_us.saturating_record(micros);
            }
            Err(error) => {
                of.failed += 1;
                *self.errors.entry(error.code().to_owned()).or_default() += 1;
                self.example.get_or_insert_with(|| error.to_string());
            }
        }
    }

    /// Returns an error if any operation failed.
    fn check(&self) -> Result<(), CliError> {
        let failed = self.writes.failed + self.reads.failed;
        if failed == 0 {
            return Ok(());
        }
        let all = self.writes.latency_us.len() + self.reads.latency_us.len() + failed;
        let example = self.example.as_deref().unwrap_or_default();
        Err(CliError::Request {
            code: "failed",
            message: format!("{failed} of {all} operations failed, for example: {example}"),
        })
    }
}

fn print(session: &mut Session, args: &BenchArgs, found: &Found) -> Result<(), CliError> {
    let took = found.took;
    if session.out.is_json() {
        return session.out.json(&json!({
            "callers": args.callers,
            "keys": args.keys,
            "value_bytes": args.value_bytes,
            "consistency": args.consistency.name(),
            "seconds": took.as_secs_f64(),
            "writes": found.writes.json(took),
            "reads": found.reads.json(took),
            "errors": found.errors,
        }));
    }
    session.out.line(format!(
        "{}, {} of {}, {:.1} s",
        counted(args.callers, "caller"),
        counted(args.keys, "key"),
        counted(args.value_bytes, "byte"),
        took.as_secs_f64()
    ))?;
    let head = [
        "OPERATION",
        "COUNT",
        "PER SECOND",
        "P50",
        "P95",
        "P99",
        "P99.9",
        "MAX",
        "FAILED",
    ];
    let rows = [
        found.writes.row("write".to_owned(), took),
        found
            .reads
            .row(format!("read ({})", args.consistency.name()), took),
    ];
    session.out.table(&head, rows)?;
    for (code, count) in &found.errors {
        session.out.line(format!("failed with {code}: {count}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_of_any_hundred_turns_are_reads() {
        for percent in [0, 1, 33, 50, 99, 100] {
            for from in [0, 7, 64] {
                let reads = (from..from + 100).filter(|turn| is_read(*turn, percent)).count();
                assert_eq!(u64::try_from(reads).unwrap(), percent);
            }
        }
    }

    #[test]
    fn a_run_with_a_failure_is_no_success_and_says_why() {
        let mut found = Found::default();
        let took = Duration::from_millis(3);
        for is_read in [true, true, false] {
            found.add(is_read, took, Ok(()));
        }
        assert!(found.check().is_ok());
        for message in ["too slow", "slower"] {
            let message = message.to_owned();
            found.add(
                false,
                took,
                Err(CliError::Request {
                    code: "timeout",
                    message,
                }),
            );
        }
        assert_eq!(found.errors, BTreeMap::from([("timeout".to_owned(), 2)]));
        assert_eq!((found.reads.latency_us.len(), found.reads.failed), (2, 0));
        assert_eq!((found.writes.latency_us.len(), found.writes.failed), (1, 2));
        let error = found.check().unwrap_err();
        assert_eq!(error.code(), "failed");
        let (text, _) = error.report(false);
        assert!(
            text.contains("2 of 5 operations failed") && text.contains("too slow"),
            "{text}"
        );
        let json = found.reads.json(Duration::from_secs(2));
        assert_eq!(json["per_second"], 1.0);
        assert_eq!(json["latency_us"]["p50"].as_u64(), Some(3_001), "to three digits");
    }
}
