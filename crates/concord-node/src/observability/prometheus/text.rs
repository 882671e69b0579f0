//! Formats metrics as text for Prometheus.

use std::fmt;

use concord_raft::stats::HistogramCounts;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::families::{Family, Figure, Kind, Sample, families};
use super::reading::Reading;
use crate::error::{Error, ErrorKind};

/// The two text formats of Prometheus. They differ in the names of counters and in the end marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// The older Prometheus text format, for clients that request `text/plain`.
    Plain,
}

impl Format {
    /// Returns the format that an `Accept` header prefers. This is OpenMetrics unless the header prefers
    /// `text/plain`.
    pub fn accepted(accept: &str) -> Self {
        let quality_of = |kind: &str| {
            let ranges = accept.split(',').map(|range| range.split(';').map(str::trim));
            let matching = ranges.filter_map(|mut parts| {
                let is_kind = parts.next()?.eq_ignore_ascii_case(kind);
                let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
                is_kind.then(|| quality.unwrap_or(1.0_f64))
            });
            matching.fold(0.0, f64::max)
        };
        if quality_of("text/plain") > quality_of("application/openmetrics-text") {
            Self::Plain
        } else {
            Self::OpenMetrics
        }
    }

    /// Returns the content type of the format.
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Plain => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// Returns the metrics of a node as text. Blocks while it searches the tenants.
///
/// # Errors
///
/// Never in practice, because every sample can be written.
pub(super) fn render(mut reading: Reading, format: Format) -> Result<String, Error> {
    reading.look_through();
    let samples = families()
        .iter()
        .map(|family| (family, family.read(&reading)))
        .collect();
    let mut registry = Registry::with_prefix("concord");
    registry.register_collector(Box::new(Samples(samples)));
    let mut out = String::new();
    text::encode(&mut out, &registry)
        .map_err(|_| Error::new(ErrorKind::Unsupported, "the metrics cannot be written as text"))?;
    Ok(match format {
        Format::OpenMetrics => out,
        Format::Plain => plain(&out),
    })
}

/// Converts OpenMetrics text to the older format, in which the description of a counter uses the name of its series,
/// and which has no end marker.
fn plain(text: &str) -> String {
    let is_counter = |name: &str| {
        let counters = families().iter().filter(|family| family.kind == Kind::Counter);
        let mut names = counters.map(|family| family.name);
        name.strip_prefix("concord_")
            .is_some_and(|name| names.any(|counter| counter == name))
    };
    let mut out = String::with_capacity(text.len());
    for line in text.lines().filter(|line| *line != "# EOF") {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some(what), Some(name), Some(rest)) if is_counter(name) => {
                out.extend(["# ", what, " ", name, "_total ", rest]);
            }
            _ => out.push_str(line),
        }
        out.push('\n');
    }
    out
}

/// The samples of a scrape.
#[derive(Debug)]
struct Samples(Vec<(&'static Family, Vec<Sample>)>);

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (family, samples) in &self.0 {
            let kind = match family.kind {
                Kind::Counter => MetricType::Counter,
                Kind::Gauge => MetricType::Gauge,
                Kind::Histogram => MetricType::Histogram,
            };
            let mut encoder = encoder.encode_descriptor(family.name, family.about, None, kind)?;
            for sample in samples {
                let labels: Vec<(&str, &str)> = family
                    .labels
                    .iter()
                    .copied()
                    .zip(sample.labels.iter().map(String::as_str))
                    .collect();
                if labels.is_empty() {
                    write(&mut encoder, family.kind, &sample.value)?;
                } else {
                    let labels = labels.as_slice();
                    write(&mut encoder.encode_family(&labels)?, family.kind, &sample.value)?;
                }
            }
        }
        Ok(())
    }
}

fn write(encoder: &mut MetricEncoder<'_>, kind: Kind, value: &Figure) -> fmt::Result {
    match (value, kind) {
        (Figure::Number(value), Kind::Counter) => encoder.encode_counter::<NoLabelSet, _, f64>(value, None),
        (Figure::Number(value), _) => encoder.encode_gauge(value),
        (Figure::Counts(counts, unit), _) => {
            let buckets = buckets(counts, *unit);
            let sum = *unit * sum_of(counts);
            encoder.encode_histogram::<NoLabelSet>(sum, counts.count(), &buckets, None)
        }
    }
}

fn sum_of(counts: &HistogramCounts) -> f64 {
    counts.sum() as f64
}

/// Returns the buckets with their upper bounds. An empty histogram has its buckets too, so that a series does not
/// start with a jump.
fn buckets(counts: &HistogramCounts, unit: f64) -> Vec<(f64, u64)> {
    counts
        .buckets()
        .map(|(bound, count)| match bound {
            Some(bound) => (bound as f64 * unit, count),
            None => (f64::INFINITY, count),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_form_is_for_those_who_ask_for_it() {
        for (accept, format) in [
            ("", Format::OpenMetrics),
            ("*/*", Format::OpenMetrics),
            ("text/plain", Format::Plain),
            ("text/plain; version=0.0.4", Format::Plain),
            (
                "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2",
                Format::OpenMetrics,
            ),
            (
                "application/openmetrics-text; q=0.1, text/plain; q=0.3",
                Format::Plain,
            ),
            ("text/html, application/json", Format::OpenMetrics),
        ] {
            assert_eq!(Format::accepted(accept), format, "{accept}");
        }
    }

    #[test]
    fn the_older_form_describes_counters_by_the_names_of_their_series() {
        let text = "# HELP concord_reads Reads.\n# TYPE concord_reads counter\nconcord_reads_total{a=\"# b\"} 1\n\
                    # TYPE concord_keys gauge\nconcord_keys 2\n# EOF\n";
        let expected = "# HELP concord_reads_total Reads.\n# TYPE concord_reads_total counter\nconcord_reads_total{a=\"# b\"} 1\n\
                        # TYPE concord_keys gauge\nconcord_keys 2\n";
        assert_eq!(plain(text), expected);
    }
}
