//! Keeps the number of files of an archive small: merges parts, and removes drafts.

use std::collections::BTreeSet;
use std::fmt::Display;

use concord_core::ids::NodeId;

use super::part::PART_BYTES;
use super::read_ahead::ReadAhead;
use super::{Archive, Catalog, Link, Part, Series, is_gone};
use crate::backups::backup::concurrently;
use crate::storage::small_file::TEMPORARY;
use crate::storage_error::StorageError;

/// Larger parts are not merged, so that a merged part stays within [`PART_BYTES`].
const MERGED_BYTES: u64 = PART_BYTES as u64 / 2;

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
        let (mut found, mut unlinked) = (Vec::new(), Vec::new());
        if self.fork(series)?.is_some() {
            return Ok(found);
        }
        let mut ahead = ReadAhead::default();
        let mut read = |part: &Part, all: &[Part], damaged: &mut BTreeSet<Part>| match ahead.read(
            self,
            part,
            all.iter().skip_while(|other| *other != part).skip(1),
        ) {
            Ok(content) => Ok(Some(content)),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error @ StorageError::Corrupt { .. }) => {
                found.extend(damaged.insert(*part).then_some(error));
                Ok(None)
            }
            Err(error) => Err(error),
        };
        let mut wholes: Vec<Part> = series.contained.iter().map(|(_, whole)| *whole).collect();
        wholes.dedup();
        wholes.retain(|whole| !damaged.contains(whole));
        let mut intact = BTreeSet::new();
        for whole in &wholes {
            intact.extend(read(whole, &wholes, damaged)?.map(|_| *whole));
        }
        let contained = series
            .contained
            .iter()
            .filter(|(_, whole)| intact.contains(whole));
        self.remove_all(&contained.map(|(part, _)| *part).collect::<Vec<_>>())?;
        'groups: for group in groups(series, damaged) {
            let [first, .., last] = group.as_slice() else {
                continue;
            };
            let (mut entries, mut is_exact, mut reached) = (Vec::new(), false, first.after);
            let (mut previous, mut link) = (None, None);
            for part in &group {
                let Some(content) = read(part, &group, damaged)? else {
                    continue 'groups;
                };
                if Link::conflict(link, content.link_at(reached)) {
                    unlinked.extend(damaged.insert(*part).then(|| self.unlinked(part)));
                    continue 'groups;
                }
                if part == first {
                    previous = content.previous;
                }
                link = content.link_at(part.end.index);
                entries.extend(content.entries.into_iter().filter(|entry| entry.index > reached));
                (is_exact, reached) = (content.is_exact, part.end.index);
            }
            self.write_linked(
                writer,
                series.id,
                (first.after, previous),
                (last.end, is_exact),
                &entries,
            )?;
            self.remove_all(&group)?;
        }
        found.append(&mut unlinked);
        Ok(found)
    }

    /// Removes the incomplete files of a node. The node must not write meanwhile.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn remove_drafts(&self, catalog: &Catalog, writer: NodeId) -> Result<(), StorageError> {
        let own = format!("n{writer}{TEMPORARY}");
        let mut drafts = catalog.drafts.iter().filter(|(name, _)| name.ends_with(&own));
        drafts.try_for_each(|(name, _)| self.remove(name))
    }

    fn remove_all(&self, parts: &[Part]) -> Result<(), StorageError> {
        let mut batches = parts.chunks(self.target.opened_at_once().max(1));
        batches.try_for_each(|parts| {
            concurrently(&*self.target, parts, |part| self.remove(part))
                .into_iter()
                .collect()
        })
    }

    /// Removes a file, unless another node has done so.
    pub(super) fn remove(&self, name: &impl Display) -> Result<(), StorageError> {
        match self.target.remove(&self.file(name)) {
            Err(error) if is_gone(&error) => Ok(()),
            removed => removed,
        }
    }
}

/// Groups consecutive parts. A part joins those after it when they have half of its size, so an entry is written again
/// only a logarithmic number of times. No group spans a base or the start of another history, where files are divided.
fn groups(series: &Series, damaged: &BTreeSet<Part>) -> Vec<Vec<Part>> {
    let mut groups: Vec<(u64, Vec<Part>)> = Vec::new();
    for part in series.parts.iter().filter(|part| !damaged.contains(part)) {
        let (mut bytes, mut group, mut after) = (part.bytes, vec![*part], part.after);
        while let Some((earlier_bytes, mut earlier)) = groups.pop_if(|(earlier_bytes, earlier)| {
            let is_adjacent = earlier.last().is_some_and(|last| last.end.index >= after);
            is_adjacent
                && !series.branches.contains(&after)
                && series.bases.iter().all(|base| base.mark.index != after)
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
