//! Compares an archive with the log of a node: which history the node may continue, and where a new one branches off.

use std::fmt;

use concord_core::ids::{LogIndex, NodeId};

use super::name::{Fact, Note};
use super::{Archive, Catalog, Link, Mark, Part, Series, SeriesId};
use crate::consensus::committed_entry::CommittedEntry;
use crate::storage_error::StorageError;

/// How many entries without a batch are passed in the search for a link.
const BLANK_ENTRIES_MAX: usize = 64;

type Read = dyn Fn(LogIndex, LogIndex) -> Option<(Vec<CommittedEntry>, LogIndex)> + Send;

/// The applied entries that a node still has in its log.
pub struct OwnLog {
    pub(crate) purged: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) read: Box<Read>,
}

/// The result of comparing a part with the log.
#[derive(Default)]
struct Agreement {
    /// The last entry that both have, before any difference.
    common: Option<LogIndex>,
    differs: bool,
}

impl fmt::Debug for OwnLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnLog({}..={})", self.purged, self.applied)
    }
}

impl OwnLog {
    /// Returns the last entry with a batch up to this one, if the log has it.
    pub fn link_at(&self, upto: LogIndex) -> Option<Link> {
        for after in (self.purged.get()..upto.get()).rev().take(BLANK_ENTRIES_MAX) {
            let (entries, _) = (self.read)(LogIndex::new(after), LogIndex::new(after + 1))?;
            if let Some(entry) = entries.last() {
                return Some(Link::to(entry));
            }
        }
        None
    }

    fn links(&self, mut after: LogIndex, upto: LogIndex) -> Option<Vec<Link>> {
        let mut links = Vec::new();
        while after < upto {
            let (entries, last) = (self.read)(after, upto)?;
            links.extend(entries.iter().map(Link::to));
            after = last;
        }
        Some(links)
    }

    /// Returns the parts that can be compared with the log, newest first.
    fn comparable<'a>(&self, series: &'a Series) -> impl Iterator<Item = &'a Part> + use<'a> {
        let (parts, applied) = (series.parts_after(self.purged).iter(), self.applied);
        parts.rev().filter(move |part| part.after <= applied)
    }
}

impl Archive {
    /// Returns whether the newest entries that a series and the log both have are equal. `None` if there are none.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Version`] or [`StorageError::Io`].
    pub fn matches(&self, series: &Series, log: &OwnLog) -> Result<Option<bool>, StorageError> {
        for part in log.comparable(series) {
            let found = self.compare(part, log)?;
            if found.differs || found.common.is_some() {
                return Ok(Some(!found.differs));
            }
        }
        Ok(None)
    }

    /// Returns the series that a node continues, and its end. The node must have applied all entries that were
    /// committed when the catalog was listed. `known` is the history that it has written so far.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Version`] or [`StorageError::Io`].
    pub fn own_end(
        &self,
        catalog: &Catalog,
        log: &OwnLog,
        known: Option<u64>,
    ) -> Result<Option<(SeriesId, Mark)>, StorageError> {
        let mut tips: Vec<_> = catalog.tips().collect();
        tips.sort_unstable_by_key(|series| (series.end.index, series.id));
        for (rank, series) in tips.into_iter().rev().enumerate() {
            // After a long outage the log has nothing to compare.
            let is_likely = rank == 0 || known == Some(series.id.history);
            if series.end.index <= log.applied
                && self.matches(series, log)?.unwrap_or(is_likely)
                && self.fork(series)?.is_none()
            {
                return Ok(Some((series.id, series.end)));
            }
        }
        Ok(None)
    }

    /// Begins a history after the newest file that is wholly of this log. Returns its series and its end, or `None` if
    /// the archive and the log have nothing in common.
    ///
    /// # Errors
    ///
    /// Those of [`Archive::begin_history`].
    pub fn branch_off(
        &self,
        writer: NodeId,
        history: u64,
        log: &OwnLog,
    ) -> Result<Option<(SeriesId, Mark)>, StorageError> {
        let mut best = None;
        for series in self
            .catalog()?
            .series()
            .iter()
            .filter(|series| series.id.history < history)
        {
            best = best.max(self.last_shared(series, log)?);
        }
        let Some((mark, next)) = best else {
            return Ok(None);
        };
        // The next part begins with entries of this log, and may end with others. The log may have purged the first.
        let mut entries = self.read_part(&next)?.entries;
        entries.retain(|entry| mark.index < entry.index && entry.index <= log.purged);
        let series = self.begin_history(writer, history, mark)?;
        let fact = Fact::Parent(next.series.history);
        self.write_note(writer, &Note { series, mark, fact })?;
        let end = Mark {
            index: log.purged.max(mark.index),
            ..mark
        };
        if end != mark {
            self.write_part(writer, series, mark.index, (end, false), &entries)?;
        }
        Ok(Some((series, end)))
    }

    /// Writes the empty part with which a history begins.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`], also if another writer has taken the number.
    pub fn begin_history(&self, writer: NodeId, history: u64, mark: Mark) -> Result<SeriesId, StorageError> {
        let id = SeriesId {
            history,
            origin: mark.index,
        };
        let part = self.write_part(writer, id, mark.index, (mark, false), &[])?;
        let is_rival = |series: &Series| series.id.history == history && series.id != id;
        if self.catalog()?.series().iter().any(is_rival) {
            self.remove(&part)?;
            let taken = std::io::ErrorKind::AlreadyExists.into();
            return Err(StorageError::io("begin a history in", &self.location(), 0, taken));
        }
        Ok(id)
    }

    /// Returns the end of the last file of a series that has only entries of the log, and the part after it.
    fn last_shared(&self, series: &Series, log: &OwnLog) -> Result<Option<(Mark, Part)>, StorageError> {
        if log.comparable(series).next().is_none() {
            return Ok(None);
        }
        let fork = self.fork(series)?.unwrap_or(series.end.index);
        for part in log.comparable(series).filter(|part| part.after <= fork) {
            let Some(common) = self.compare(part, log)?.common else {
                continue;
            };
            let parts = series
                .parts
                .iter()
                .take_while(|earlier| *earlier != part)
                .map(|part| part.end);
            let ends = parts.chain(series.bases.iter().map(|base| base.mark));
            if let Some(end) = ends
                .filter(|end| (part.after..=common).contains(&end.index))
                .max()
            {
                return Ok(Some((end, *part)));
            }
        }
        Ok(None)
    }

    fn compare(&self, part: &Part, log: &OwnLog) -> Result<Agreement, StorageError> {
        let Some(outline) = self.outline(part)? else {
            return Ok(Agreement::default());
        };
        let (after, upto) = (outline.after.max(log.purged), part.end.index.min(log.applied));
        let archived = outline.between(after, upto);
        Ok(log.links(after, upto).map_or_else(Agreement::default, |own| {
            let equal = own
                .iter()
                .zip(archived)
                .take_while(|(own, archived)| own == archived);
            Agreement {
                common: equal.last().map(|(own, _)| own.index),
                differs: own != archived,
            }
        }))
    }
}
