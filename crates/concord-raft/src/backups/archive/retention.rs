//! Measures an archive, and removes its old files: by age, and to stay within a size.

use concord_core::ids::Timestamp;

use super::name::{File, INDEX};
use super::{Archive, Base, Catalog, Series};
use crate::storage_error::StorageError;

/// The stored size of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The size of all its files.
    pub bytes: u64,
    /// The size of its newest base.
    pub base_bytes: u64,
    /// The size of the parts after that base.
    pub tail_bytes: u64,
}

impl Archive {
    /// Returns the free space of its disk, if it has one.
    pub fn free_bytes(&self) -> Option<u64> {
        self.target.free_bytes()
    }

    /// Measures a history.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn usage(&self, history: u64) -> Result<Usage, StorageError> {
        let mut sizes = self.target.sizes_in_folder(&self.folder())?;
        sizes.sort_unstable();
        let (mut usage, mut newest) = (Usage::default(), None);
        for (name, bytes) in sizes {
            let number = name.strip_prefix(INDEX).and_then(|rest| rest.strip_prefix('h'));
            let number = number.unwrap_or(&name).split('-').next();
            if number.and_then(|number| number.parse().ok()) != Some(history) {
                continue;
            }
            usage.bytes = usage.bytes.saturating_add(bytes);
            match File::parse(&name) {
                Some(File::Base(base)) => {
                    (usage.base_bytes, usage.tail_bytes, newest) = (bytes, 0, Some(base.mark.index))
                }
                Some(File::Part(part)) if Some(part.end.index) > newest => {
                    usage.tail_bytes = usage.tail_bytes.saturating_add(bytes);
                }
                Some(File::Part(_)) | None => {}
            }
        }
        Ok(usage)
    }

    /// Removes the files that no state since `oldest` needs: those of the catalog's history before the newest base that
    /// is not later. It reads this base first. Other histories stay, because one of them may be the original.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] if this base is damaged, or [`StorageError::Io`].
    pub fn expire(&self, catalog: &Catalog, oldest: Timestamp) -> Result<(), StorageError> {
        let drafts = catalog.drafts.iter().filter(|(_, end)| end.at < oldest);
        drafts.into_iter().try_for_each(|(name, _)| self.remove(name))?;
        // After an error of a clock, a later base can have an earlier time. Nothing before it is too old then.
        let Some(kept) = bases(catalog).take_while(|base| base.mark.at <= oldest).last() else {
            return Ok(());
        };
        // The part that ends with the base stays, so that a node has entries to compare with its log.
        self.remove_before(catalog, kept, kept.mark.index.get())
    }

    /// Removes the oldest bases of a history with their parts, until it has at most `bytes_max` bytes or only one
    /// intact base. Returns the size that remains.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn trim(&self, history: u64, bytes_max: u64) -> Result<Usage, StorageError> {
        let mut usage = self.usage(history)?;
        let mut passed = None;
        while usage.bytes > bytes_max {
            let catalog = self.catalog()?.of_history(history);
            let Some(kept) = bases(&catalog).find(|base| Some(**base) > passed).copied() else {
                break;
            };
            passed = Some(kept);
            match self.remove_before(&catalog, &kept, kept.mark.index.get() + 1) {
                Ok(()) => usage = self.usage(history)?,
                Err(StorageError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(usage)
    }

    fn remove_before(&self, catalog: &Catalog, kept: &Base, parts_before: u64) -> Result<(), StorageError> {
        let is_old = |series: super::SeriesId, end: super::Mark, before: u64| {
            series.history == kept.series.history && (series, end.index.get()) < (kept.series, before)
        };
        let (all, before) = (catalog.series(), kept.mark.index.get());
        // Bases go before parts, so that an interruption leaves none whose parts are missing.
        let notes = catalog
            .notes
            .iter()
            .filter(|note| is_old(note.series, note.mark, before));
        let mut names: Vec<String> = notes.map(ToString::to_string).collect();
        let bases = all.iter().flat_map(|series| &series.bases);
        names.extend(
            bases
                .filter(|base| is_old(base.series, base.mark, before))
                .map(ToString::to_string),
        );
        let parts = all.iter().flat_map(Series::all_parts);
        names.extend(
            parts
                .filter(|part| is_old(part.series, part.end, parts_before))
                .map(ToString::to_string),
        );
        if !names.is_empty() {
            self.open_base(kept)?.verify(|_| {})?;
        }
        // The very first base has the history from before it, and so has the index.
        let is_first = self::bases(catalog).next() == Some(kept);
        self.remove_index(catalog, &|file| {
            !is_first && file.history == kept.series.history && file.to.begun_revision() <= kept.mark.revision
        })?;
        names.iter().try_for_each(|name| self.remove(name))
    }
}

/// Returns the bases that the catalog's history has itself, oldest first.
fn bases(catalog: &Catalog) -> impl Iterator<Item = &Base> {
    let own = catalog
        .series()
        .iter()
        .filter(|series| series.id.history == catalog.history());
    own.flat_map(|series| &series.bases)
}
