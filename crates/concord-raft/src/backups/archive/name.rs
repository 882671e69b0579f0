//! The names of the files of an archive. A name says all that is needed to choose the file, and names sort by series
//! and last entry.

use concord_core::calendar::text_ms;
use std::fmt;

use concord_core::ids::{LogIndex, Revision, Timestamp};
use concord_core::machine::Machine;

use super::Witness;
use crate::consensus::interface::Published;

const BASE: &str = ".backup";
const PART: &str = ".changes";
/// How the names of the files of the index begin.
pub(super) const INDEX: &str = "0000-";

/// Names a series: entries without a gap, with their bases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId {
    /// Counts from 1. A cluster begins a history when the archive has entries that are not in its log.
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

/// A file whose name states a fact about a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) series: SeriesId,
    pub(super) mark: Mark,
    pub(super) fact: Fact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    /// The history shares the entries up to here with this earlier one.
    Parent(u64),
    /// See [`Witness`].
    State { checksum: u64, is_proven: bool },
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

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stem = stem(self.series, self.mark);
        match self.fact {
            Fact::Parent(history) => write!(f, "{stem}-h{history}.parent"),
            Fact::State { checksum, is_proven } => {
                write!(
                    f,
                    "{stem}-c{checksum}.{}",
                    if is_proven { "proven" } else { "state" }
                )
            }
        }
    }
}

/// The fields of a name that were not read yet.
struct Fields<'a>(std::str::Split<'a, char>);

impl<'a> Fields<'a> {
    /// Reads the fields that all names have.
    fn of(name: &'a str) -> Option<(SeriesId, Mark, Self)> {
        let mut fields = Self(name.rsplit_once('.')?.0.split('-'));
        let series = SeriesId {
            history: fields.number("")?,
            origin: LogIndex::new(fields.number("")?),
        };
        let mark = Mark {
            index: LogIndex::new(fields.number("")?),
            revision: Revision::new(fields.number("r")?),
            at: Timestamp::new(fields.number("t")?),
        };
        (series.history.max(mark.index.get()) <= crate::limits::NUMBER_MAX).then_some((series, mark, fields))
    }

    fn number(&mut self, prefix: &str) -> Option<u64> {
        self.0.next()?.strip_prefix(prefix)?.parse().ok()
    }
}

impl Note {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (series, mark, mut fields) = Fields::of(name)?;
        let fact = match name.rsplit_once('.')?.1 {
            "parent" => Fact::Parent(fields.number("h").filter(|parent| *parent < series.history)?),
            ending => Fact::State {
                checksum: fields.number("c")?,
                is_proven: ending == "proven",
            },
        };
        Some(Self { series, mark, fact }).filter(|note| note.to_string() == name)
    }

    pub(super) const fn parent(&self) -> Option<(u64, Mark)> {
        match self.fact {
            Fact::Parent(history) => Some((history, self.mark)),
            Fact::State { .. } => None,
        }
    }

    pub(super) const fn witness(&self) -> Option<Witness> {
        match self.fact {
            Fact::Parent(_) => None,
            Fact::State { checksum, is_proven } => Some(Witness {
                mark: self.mark,
                checksum,
                is_proven,
            }),
        }
    }
}

/// Returns the position in the name of a base, a part or a note.
pub(super) fn mark_of(name: &str) -> Option<Mark> {
    File::parse(name)
        .map(|file| file.end())
        .or_else(|| Some(Note::parse(name)?.mark))
}

impl File {
    /// Parses a name. Accepts only the spelling that this module writes.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (series, mark, mut fields) = Fields::of(name)?;
        let base = Base { series, mark };
        if base.to_string() == name {
            return Some(Self::Base(base));
        }
        let part = Part {
            series,
            after: LogIndex::new(fields.number("a")?),
            end: mark,
            bytes: fields.number("b")?,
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
