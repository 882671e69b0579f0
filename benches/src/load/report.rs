//! The figures, for people and for programs.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::engine::Outcome;
use super::options::Options;

/// One measurement.
#[derive(Debug)]
pub struct Row {
    /// Callers at once.
    pub callers: usize,
    /// What it found.
    pub outcome: Outcome,
}

/// All measurements of a run.
#[derive(Debug)]
pub struct Report {
    /// What was asked for.
    pub options: Options,
    /// One for each number of callers.
    pub rows: Vec<Row>,
}

const QUANTILES: [(&str, f64); 5] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99_9", 0.999),
    ("p99_99", 0.9999),
];

#[expect(
    clippy::cast_precision_loss,
    reason = "figures for people: 53 bits are plenty"
)]
fn float(count: u64) -> f64 {
    count as f64
}

/// A figure with so many decimals, or a dash if there is none.
fn figure(value: Option<f64>, decimals: usize) -> String {
    value.map_or("-".to_owned(), |value| format!("{value:.decimals$}"))
}

impl Row {
    /// Whether every operation succeeded, and there was one. Otherwise there are no figures: a store that fails is not
    /// fast.
    pub fn is_clean(&self) -> bool {
        self.error_count() == 0 && self.outcome.operations > 0
    }

    /// Checked successes a second. `None` if an operation failed.
    pub fn operations_per_second(&self) -> Option<f64> {
        self.is_clean()
            .then(|| float(self.outcome.operations) / self.outcome.seconds)
    }

    /// Microseconds that this share of the operations took at most. `None` if an operation failed.
    pub fn micros(&self, quantile: f64) -> Option<f64> {
        self.is_clean()
            .then(|| float(self.outcome.latency.value_at_quantile(quantile)) / 1_000.0)
    }

    /// Processor time of this process for each checked success.
    fn cpu_micros_each(&self) -> Option<f64> {
        let seconds = self.outcome.cpu_seconds.filter(|_| self.is_clean())?;
        Some(seconds * 1e6 / float(self.outcome.operations))
    }

    /// Microseconds of processor time of the servers for each checked success.
    pub fn server_micros_each(&self) -> Option<f64> {
        let server = self.outcome.server.filter(|_| self.is_clean())?;
        Some(server.seconds * 1e6 / float(self.outcome.operations))
    }

    /// Context switches of the servers for each checked success.
    pub fn server_switches_each(&self) -> Option<f64> {
        let server = self.outcome.server.filter(|_| self.is_clean())?;
        Some(server.switches / float(self.outcome.operations))
    }

    fn error_count(&self) -> u64 {
        self.outcome.errors.values().sum()
    }

    fn to_json(&self) -> Value {
        let mut latency = json!(null);
        if self.is_clean() {
            latency = json!({
                "min": float(self.outcome.latency.min()) / 1_000.0,
                "mean": self.outcome.latency.mean() / 1_000.0,
                "max": float(self.outcome.latency.max()) / 1_000.0,
            });
        }
        if let Some(fields) = latency.as_object_mut() {
            fields.extend(QUANTILES.map(|(name, quantile)| (name.to_owned(), json!(self.micros(quantile)))));
        }
        json!({
            "callers": self.callers,
            "seconds": self.outcome.seconds,
            "operations": self.outcome.operations,
            "operations_per_second": self.operations_per_second(),
            "cpu_us_each": self.cpu_micros_each(),
            "server_cpu_us_each": self.server_micros_each(),
            "server_switches_each": self.server_switches_each(),
            "not_started": self.outcome.not_started,
            "latency_us": latency,
            "errors": self.outcome.errors,
        })
    }
}

impl Report {
    /// Whether every operation succeeded, and there was one.
    pub fn is_clean(&self) -> bool {
        self.rows.iter().all(Row::is_clean)
    }

    /// For programs.
    pub fn to_json(&self) -> Value {
        let options = &self.options;
        json!({
            "driver": options.driver.name(),
            "nodes": if options.endpoints.is_empty() { options.nodes } else { options.endpoints.len() },
            "reads_in_100": options.reads_in_100(),
            "read_consistency": options.read_consistency.name(),
            "keys": options.keys,
            "key_bytes": super::keys::KEY_BYTES,
            "value_bytes": options.value_bytes,
            "loop": if options.rate.is_some() { "open" } else { "closed" },
            "rate": options.rate,
            "rows": self.rows.iter().map(Row::to_json).collect::<Vec<_>>(),
        })
    }

    /// For people.
    pub fn to_table(&self) -> String {
        let options = &self.options;
        let mut out = format!(
            "{} · {:?} ({} % reads, {}) · {} keys of {} B, values of {} B · {}\n",
            options.driver.name(),
            options.workload,
            options.reads_in_100(),
            options.read_consistency.name(),
            options.keys,
            super::keys::KEY_BYTES,
            options.value_bytes,
            options
                .rate
                .map_or("closed loop".to_owned(), |rate| format!("open loop, {rate}/s")),
        );
        out.push_str(" callers        ops/s      p50 us      p90 us      p99 us    p99.9 us      max us  cpu us/op   errors  not started\n");
        for row in &self.rows {
            let _ = writeln!(
                out,
                "{:>8} {:>12} {:>11} {:>11} {:>11} {:>11} {:>11} {:>10} {:>8} {:>12}",
                row.callers,
                figure(row.operations_per_second(), 0),
                figure(row.micros(0.5), 1),
                figure(row.micros(0.9), 1),
                figure(row.micros(0.99), 1),
                figure(row.micros(0.999), 1),
                figure(row.micros(1.0), 1),
                figure(row.cpu_micros_each(), 2),
                row.error_count(),
                row.outcome.not_started,
            );
        }
        for row in &self.rows {
            if let Some((micros, switches)) = row.server_micros_each().zip(row.server_switches_each()) {
                let callers = row.callers;
                let _ = writeln!(
                    out,
                    "{callers} callers: the servers use {micros:.2} us and {switches:.2} context switches for each"
                );
            }
            for (error, count) in &row.outcome.errors {
                let _ = writeln!(out, "{} callers: {count} times: {error}", row.callers);
            }
        }
        out
    }
}
