//! The table of all metric families.

mod consensus;
mod data;
mod node;
mod queues;
mod requests;
mod samples;
mod services;

use std::sync::LazyLock;

use concord_raft::stats::HistogramCounts;

use super::reading::Reading;

/// A metric family: the series that share a name.
#[derive(Clone, Debug)]
pub struct Family {
    /// The name, without the prefix `concord_` and, for a counter, without the suffix `_total`.
    pub name: &'static str,
    /// The type of the metric.
    pub kind: Kind,
    /// The labels of the series, in order.
    pub labels: &'static [&'static str],
    /// The help text.
    pub about: &'static str,
    read: fn(&Reading, &mut Vec<Sample>),
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number that only grows until the node restarts.
    Counter,
    /// A number that can grow and shrink.
    Gauge,
    /// A distribution of values.
    Histogram,
}

/// The value of one series at the time of a scrape.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) labels: Vec<String>,
    pub(super) value: Figure,
}

/// The value of a series.
#[derive(Debug)]
pub(super) enum Figure {
    Number(f64),
    /// A histogram, and the factor for its bounds and its sum.
    Counts(HistogramCounts, f64),
}

/// Returns all metric families, in the order in which they are served.
pub fn families() -> &'static [Family] {
    static ALL: LazyLock<Vec<Family>> = LazyLock::new(|| {
        [
            consensus::FAMILIES,
            requests::FAMILIES,
            data::FAMILIES,
            node::FAMILIES,
            queues::FAMILIES,
            services::FAMILIES,
        ]
        .concat()
    });
    &ALL
}

impl Family {
    /// Returns the name that is served and that queries use, such as `concord_keys` or `concord_reads_total`.
    #[must_use]
    pub fn full_name(&self) -> String {
        let suffix = if self.kind == Kind::Counter { "_total" } else { "" };
        format!("concord_{}{suffix}", self.name)
    }

    pub(super) fn read(&self, from: &Reading) -> Vec<Sample> {
        let mut out = Vec::new();
        (self.read)(from, &mut out);
        out
    }
}
