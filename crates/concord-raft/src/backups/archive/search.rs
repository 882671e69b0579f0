//! Searches the last entries of an archive, without a replay. Holds one part in memory, and a few small ones.

use concord_core::ids::LogIndex;

use super::read_ahead::ReadAhead;
use super::{ATTEMPTS, Archive, Catalog, Mark, is_gone};
use crate::consensus::committed_entry::CommittedEntry;
use crate::storage_error::StorageError;

/// What a search meets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Logged<'a> {
    Entry(&'a CommittedEntry),
    /// The entries up to this one are in no part, for example because only a base has their result.
    MissingUpto(LogIndex),
}

impl Archive {
    /// Returns the history that ends last. `None`: none has a base.
    pub(crate) fn newest_history(&self, catalog: &Catalog) -> Result<Option<Catalog>, StorageError> {
        let catalogs = self.histories(catalog)?.into_iter().map(|(_, catalog)| catalog);
        Ok(catalogs.max_by_key(|catalog| catalog.newest().map(|end| (end.at, end.index))))
    }

    /// Returns the end of the newest history, and whether anything after an entry matches. `None`: no history has a base.
    pub(crate) fn search_after(
        &self,
        after: LogIndex,
        matches: impl Fn(Logged<'_>) -> bool,
    ) -> Result<Option<(Mark, bool)>, StorageError> {
        let mut attempts = 1;
        loop {
            match self.search_once(after, &matches) {
                Err(error) if is_gone(&error) && attempts < ATTEMPTS => attempts += 1,
                found => return found,
            }
        }
    }

    fn search_once(
        &self,
        after: LogIndex,
        matches: &impl Fn(Logged<'_>) -> bool,
    ) -> Result<Option<(Mark, bool)>, StorageError> {
        let Some(catalog) = self.newest_history(&self.catalog()?)? else {
            return Ok(None);
        };
        let Some(end) = catalog.newest() else {
            return Ok(None);
        };
        let mut parts = catalog
            .lineage()
            .iter()
            .flat_map(|series| series.parts_after(after));
        let (mut reached, mut ahead) = (after, ReadAhead::default());
        while let Some(part) = parts.next() {
            self.check_open().map_err(|_| StorageError::Closed)?;
            if part.after > reached && matches(Logged::MissingUpto(part.after)) {
                return Ok(Some((end, true)));
            }
            let content = ahead.read(self, part, parts.clone())?;
            let mut entries = content.entries.iter().filter(|entry| entry.index > reached);
            if entries.any(|entry| matches(Logged::Entry(entry))) {
                return Ok(Some((end, true)));
            }
            reached = reached.max(part.end.index);
        }
        Ok(Some((
            end,
            end.index > reached && matches(Logged::MissingUpto(end.index)),
        )))
    }
}
