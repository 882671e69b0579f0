//! Keeps an archive small and checks it: merges parts, removes old files, and verifies all of them.

use std::collections::BTreeSet;
use std::fmt::Display;

use concord_core::ids::{NodeId, Timestamp};

use super::part::PART_BYTES;
use super::{ATTEMPTS, Archive, Catalog, Part, Series, is_gone};
use crate::small_file::TEMPORARY;
use crate::storage_error::StorageError;

/// Larger parts are not merged, so that a merged part stays within [`PART_BYTES`].
const MERGED_BYTES: u64 = PART_BYTES as u64 / 2;

/// The result of reading all files of an archive.
#[derive(Debug)]
pub struct Verified {
    /// The files that were read.
    pub catalog: Catalog,
    /// The damage, one error for each file.
    pub damaged: Vec<StorageError>,
}

impl Archive {
    /// Merges the small parts of a series, except those in `damaged`, so that the number of files grows with the bytes
    /// and not with the time. Returns the damage that it has found, and adds those parts to `damaged`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`]. The archive still has all its entries.
    pub fn merge(
        &self,
        writer: NodeId,
        series: &Series,
        damaged: &mut BTreeSet<Part>,
    ) -> Result<Vec<StorageError>, StorageError> {
        let mut found = Vec::new();
        let mut read = |part: &Part, damaged: &mut BTreeSet<Part>| match self.read_part(part) {
            Ok(content) => Ok(Some(content)),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error @ StorageError::Corrupt { .. }) => {
                found.extend(damaged.insert(*part).then_some(error));
                Ok(None)
            }
            Err(error) => Err(error),
        };
        for within in series.contained.chunk_by(|one, next| one.1 == next.1) {
            if let Some((_, whole)) = within.first().filter(|(_, whole)| !damaged.contains(whole))
                && read(whole, damaged)?.is_some()
            {
                within.iter().try_for_each(|(part, _)| self.remove(part))?;
            }
        }
        'groups: for group in groups(&series.parts, damaged) {
            let [first, .., last] = group.as_slice() else {
                continue;
            };
            let (mut entries, mut is_exact, mut reached) = (Vec::new(), false, first.after);
            for part in &group {
                let Some(content) = read(part, damaged)? else {
                    continue 'groups;
                };
                entries.extend(content.entries.into_iter().filter(|entry| entry.index > reached));
                (is_exact, reached) = (content.is_exact, part.end.index);
            }
            self.write_part(writer, series.id, first.after, (last.end, is_exact), &entries)?;
            group.iter().try_for_each(|part| self.remove(part))?;
        }
        Ok(found)
    }

    /// Removes the files that no state since `oldest` needs: those before the newest base that is not later. It reads
    /// this base first.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] if this base is damaged, or [`StorageError::Io`].
    pub fn expire(&self, catalog: &Catalog, oldest: Timestamp) -> Result<(), StorageError> {
        let drafts = catalog.drafts.iter().filter(|(_, end)| end.at < oldest);
        drafts.into_iter().try_for_each(|(name, _)| self.remove(name))?;
        let bases = || catalog.series().iter().flat_map(|series| &series.bases);
        // After an error of a clock, a later base can have an earlier time. Nothing before it is too old then.
        let Some(kept) = bases().take_while(|base| base.mark.at <= oldest).last() else {
            return Ok(());
        };
        // Bases go first, so that an interruption leaves none whose parts are missing.
        let mut names: Vec<String> = bases()
            .take_while(|base| *base != kept)
            .map(ToString::to_string)
            .collect();
        for series in catalog.series() {
            let parts = series
                .parts
                .iter()
                .chain(series.contained.iter().map(|(part, _)| part));
            let old = parts.filter(|part| (part.series, part.end.index) < (kept.series, kept.mark.index));
            names.extend(old.map(ToString::to_string));
        }
        if !names.is_empty() {
            self.open_base(kept)?.verify(|_| {})?;
        }
        names.iter().try_for_each(|name| self.remove(name))
    }

    /// Removes the incomplete files of a node. The node must not write meanwhile.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn remove_drafts(&self, catalog: &Catalog, writer: NodeId) -> Result<(), StorageError> {
        let own = format!(".n{writer}{TEMPORARY}");
        let mut drafts = catalog.drafts.iter().filter(|(name, _)| name.ends_with(&own));
        drafts.try_for_each(|(name, _)| self.remove(name))
    }

    /// Reads all files and checks every byte, also while nodes write.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Version`] or [`StorageError::Io`].
    pub fn verify(&self) -> Result<Verified, StorageError> {
        let (mut read, mut damaged, mut attempts) = (BTreeSet::new(), Vec::new(), 0);
        loop {
            let (catalog, mut gone) = (self.catalog()?, None);
            let mut check = |name: String, check: &dyn Fn() -> Result<(), StorageError>| {
                if read.insert(name) {
                    match check() {
                        Err(error) if is_gone(&error) => gone = Some(error),
                        Err(error @ StorageError::Corrupt { .. }) => damaged.push(error),
                        checked => return checked,
                    }
                }
                Ok(())
            };
            for series in catalog.series() {
                for base in &series.bases {
                    check(base.to_string(), &|| {
                        self.open_base(base)?.verify(|_| {}).map(drop)
                    })?;
                }
                for part in series
                    .parts
                    .iter()
                    .chain(series.contained.iter().map(|(part, _)| part))
                {
                    check(part.to_string(), &|| self.read_part(part).map(drop))?;
                }
            }
            match gone {
                None => return Ok(Verified { catalog, damaged }),
                Some(error) if attempts == ATTEMPTS => return Err(error),
                Some(_) => attempts += 1,
            }
        }
    }

    /// Removes a file, unless another node has done so.
    fn remove(&self, name: &impl Display) -> Result<(), StorageError> {
        match self.target.remove(&self.file(name)) {
            Err(error) if is_gone(&error) => Ok(()),
            removed => removed,
        }
    }
}

/// Groups consecutive parts. A part joins those after it when they have half of its size, so an entry is written again
/// only a logarithmic number of times.
fn groups(parts: &[Part], damaged: &BTreeSet<Part>) -> Vec<Vec<Part>> {
    let mut groups: Vec<(u64, Vec<Part>)> = Vec::new();
    for part in parts.iter().filter(|part| !damaged.contains(part)) {
        let (mut bytes, mut group, mut after) = (part.bytes, vec![*part], part.after);
        while let Some((earlier_bytes, mut earlier)) = groups.pop_if(|(earlier_bytes, earlier)| {
            let is_adjacent = earlier.last().is_some_and(|last| last.end.index >= after);
            is_adjacent
                && bytes.max(*earlier_bytes) < MERGED_BYTES
                && *earlier_bytes <= bytes.max(1 << 10) * 2
        }) {
            after = earlier.first().map_or(after, |first| first.after);
            earlier.append(&mut group);
            (bytes, group) = (bytes + earlier_bytes, earlier);
        }
        groups.push((bytes, group));
    }
    groups.into_iter().map(|(_, group)| group).collect()
}
