//! The names of the files of an archive. A name says all that is needed to choose the file, and names sort by series
//! and last entry.

use concord_core::calendar::text_ms;
use std::fmt;

use concord_core::ids::{LogIndex, Revision, Timestamp};
use concord_core::machine::Machine;

use crate::consensus::Published;

const BASE: &str = ".backup";
const PART: &str = ".changes";

/// Names a series: entries without a gap, with their bases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId {
    /// Counts from 1. Increases when the cluster has lost entries that the archive has, and uses their revisions again.
    pub history: u64,
    /// The last entry before the series.
    pub origin: LogIndex,
}

/// A position in the log, with the revision and the replicated time after its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The entry.
    pub index: LogIndex,
    /// The revision.
    pub revision: Revision,
    /// The replicated time.
    pub at: Timestamp,
}

/// A backup on which entries are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Base {
    /// Its series.
    pub series: SeriesId,
    /// The position of its state.
    pub mark: Mark,
}

/// A file with consecutive entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// Its series.
    pub series: SeriesId,
    /// The last entry before it.
    pub after: LogIndex,
    /// Its last entry. While a node catches up, revision and time are lower bounds.
    pub end: Mark,
    /// The size of its batches before compression.
    pub bytes: u64,
}

pub(super) enum File {
    Base(Base),
    Part(Part),
}

impl Mark {
    /// Returns the position of a view.
    pub fn of<M: Machine>(published: &Published<M::View>) -> Self {
        Self {
            index: published.applied,
            revision: M::revision_of(&published.view),
            at: M::clock_of(&published.view),
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} ({})", self.revision, text_ms(self.at))
    }
}

/// Returns how the names of the files begin that end with this entry.
pub(super) fn prefix(series: SeriesId, last: LogIndex) -> String {
    format!(
        "{:04}-{:015}-{:015}",
        series.history,
        series.origin.get(),
        last.get()
    )
}

fn stem(series: SeriesId, mark: Mark) -> String {
    format!(
        "{}-r{}-t{}",
        prefix(series, mark.index),
        mark.revision,
        mark.at.get()
    )
}

impl fmt::Display for Base {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{BASE}", stem(self.series, self.mark))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-a{}-b{}{PART}",
            stem(self.series, self.end),
            self.after,
            self.bytes
        )
    }
}

impl File {
    /// Parses a name. Accepts only the spelling that this module writes.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.rsplit_once('.')?.0.split('-');
        let mut number = |prefix: &str| fields.next()?.strip_prefix(prefix)?.parse::<u64>().ok();
        let series = SeriesId {
            history: number("")?,
            origin: LogIndex::new(number("")?),
        };
        let mark = Mark {
            index: LogIndex::new(number("")?),
            revision: Revision::new(number("r")?),
            at: Timestamp::new(number("t")?),
        };
        if series.history.max(mark.index.get()) > crate::limits::NUMBER_MAX {
            return None;
        }
        let base = Base { series, mark };
        if base.to_string() == name {
            return Some(Self::Base(base));
        }
        let part = Part {
            series,
            after: LogIndex::new(number("a")?),
            end: mark,
            bytes: number("b")?,
        };
        (part.to_string() == name && part.after <= mark.index).then_some(Self::Part(part))
    }

    pub(super) const fn series(&self) -> SeriesId {
        match self {
            Self::Base(Base { series, .. }) | Self::Part(Part { series, .. }) => *series,
        }
    }

    pub(super) const fn end(&self) -> Mark {
        match self {
            Self::Base(base) => base.mark,
            Self::Part(part) => part.end,
        }
    }
}
